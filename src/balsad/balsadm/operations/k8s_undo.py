"""Plans of `k8s undo`: which of the old objects are written again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history import LiveState, State, differences
from balsad.balsadm.history.rollback import KeyWrite, Plan, live_leases, plan_rollback
from balsad.balsadm.k8s import UnreadableValueError
from balsad.balsadm.operations.k8s_objects import load_pages, read_metadata, without_foreign_finalizers
from balsad.client.messages import KeyValue, PutRequest


def plan_pages(
    session: ClusterSession, old: State, *groups: Sequence[bytes], without_lease: bool
) -> Iterator[tuple[Plan, list[KeyWrite]]]:
    """For each page of old objects: how it differs from the cluster, and the writes that may restore it."""
    leases = session.call(live_leases(session.client))
    for page in load_pages(session, old, *groups):
        now = session.call(LiveState.at(session.client, page[0].key))
        changes = differences(old, now, [kv.key for kv in page])
        plan = session.call(plan_rollback(changes, without_lease=without_lease, leases=leases))
        yield plan, [*plan.missing, *_only_terminating(session, now, plan.changed)]


def _only_terminating(session: ClusterSession, now: LiveState, changed: Sequence[KeyWrite]) -> list[KeyWrite]:
    """The changed objects that only lost their finalizers, or are being deleted and were not then."""
    kvs = session.call(now.load([step.key for step in changed]))
    steps = []
    for step in changed:
        old, new = restored_object(step), kvs[step.key]
        is_terminating = "deletionTimestamp" in read_metadata(new) and "deletionTimestamp" not in read_metadata(old)
        if is_terminating or _is_freed(old.value, new.value):
            steps.append(step)
    return steps


def _is_freed(old: bytes, new: bytes) -> bool:
    try:
        return new == without_foreign_finalizers(old)
    except UnreadableValueError:
        return False


def restored_object(step: KeyWrite) -> KeyValue:
    assert isinstance(step.request, PutRequest), "undo deletes nothing"
    return KeyValue(key=step.key, value=step.request.value)
