"""Plans and writes of `k8s undo`: which of the old objects are written again."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history import FileState, LiveState, State, differences
from balsad.balsadm.history.object_layout import STATEFULSETS, ObjectLayout
from balsad.balsadm.history.object_plan import ClaimIndex, ObjectPlanner
from balsad.balsadm.history.object_writer import ObjectWriter, Outcome
from balsad.balsadm.history.rollback import KeyWrite, Plan, live_leases, plan_rollback, write_singly
from balsad.balsadm.history.state import common_start
from balsad.balsadm.k8s import UnreadableValueError
from balsad.balsadm.k8s.links import read_links
from balsad.balsadm.operations.k8s_objects import load_pages, read_metadata, without_foreign_finalizers
from balsad.client import Client
from balsad.client.messages import KeyValue, PutRequest


class Undo:
    """Restores missing objects, and leaves those that were changed or recreated.

    Creating it makes the plan. All methods raise Problem.
    """

    def __init__(
        self, session: ClusterSession, old: State, keys: Sequence[bytes], layout: ObjectLayout, *, without_lease: bool
    ) -> None:
        self._session = session
        self._old = old
        self._without_lease = without_lease
        self._leases = session.call(live_leases(session.client))
        self.existing: list[bytes] = []
        self.leased: list[bytes] = []
        planner, sizes, missing = ObjectPlanner(session.client, old, layout), {}, set[bytes]()
        self._index(keys)
        for page in load_pages(session, old, sorted(keys)):
            plan, steps = session.call(self._plan_page([kv.key for kv in page]))
            planner.add(steps)
            sizes.update({step.key: step.size for step in steps})
            missing.update(step.key for step in plan.missing)
            self.existing += [step.key for step in plan.changed if step.key not in sizes]
            self.leased += plan.leased
        self.objects = session.call(planner.plan())
        self._index(keys)
        self.sizes = {key: size for key, size in sizes.items() if not self.objects.leaves_out(key)}
        """Of each key that is written."""
        self.missing = [key for key in self.sizes if key in missing]
        self.changed = [key for key in self.sizes if key not in missing]

    def write(self) -> Outcome:
        session, outcome = self._session, Outcome()
        # A copy that does not record its root may have been saved with another one.
        elsewhere = [key for key in self.sizes if key not in self.objects.objects]
        for page in load_pages(session, self._old, elsewhere):
            steps = session.call(self._load([kv.key for kv in page]))
            outcome.changed += {kv.key for kv in page}.difference(step.key for step in steps)
            outcome.record(steps, session.call(write_singly(session.client, steps)))
        writer = ObjectWriter(session.client, self.objects, outcome)
        session.call(writer.write(self._load))
        session.call(writer.verify())
        return outcome

    def _index(self, keys: Sequence[bytes]) -> None:
        """Let one pass over a file serve all pages."""
        if isinstance(self._old, FileState):
            self._session.call(self._old.keys(common_start(keys)))

    async def _load(self, keys: Sequence[bytes]) -> list[KeyWrite]:
        """It plans again, because Kubernetes keeps rewriting the status of a terminating namespace."""
        return (await self._plan_page(keys))[1]

    async def _plan_page(self, keys: Sequence[bytes]) -> tuple[Plan, list[KeyWrite]]:
        """How some old objects differ from the cluster, and the writes that may restore them."""
        now = await LiveState.at(self._session.client, keys[0])
        changes = differences(self._old, now, keys)
        plan = await plan_rollback(changes, without_lease=self._without_lease, leases=self._leases)
        return plan, [*plan.missing, *await _only_terminating(now, plan.changed)]


async def missing_claims(client: Client, old: State, layout: ObjectLayout, key: bytes) -> list[bytes]:
    """The claims that must return together with a StatefulSet; none for another object."""
    if layout.directory(key) != STATEFULSETS:
        return []
    links = read_links((await old.load([key]))[key].value)
    claims = await ClaimIndex(old, layout).claims_of(key, links)
    present = await (await LiveState.at(client, key)).load([key, *claims])
    return [] if key in present else [claim for claim in claims if claim not in present]


async def _only_terminating(now: LiveState, changed: Sequence[KeyWrite]) -> list[KeyWrite]:
    """The changed objects that only lost their finalizers, or are being deleted and were not then."""
    kvs = await now.load([step.key for step in changed])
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
