"""Plans and writes of `k8s delete`: which objects are deleted, and which only lose their finalizers.

A *parent* is a namespace or a CustomResourceDefinition (a *definition*): its deletion takes other objects with it. A
*foreign* finalizer is one that Kubernetes does not remove by itself, so it blocks a deletion for as long as its
controller is gone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import islice
from typing import Any, Final

from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS, PAGE_KEYS_MAX, PrefixScan, next_page_keys
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.kubernetes.objects import (
    Object,
    is_kind,
)
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.key_writer import KeyWrite, KeyWriter
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.finalizers import finalizers_of, without_finalizers
from balsad.balsadm.k8s.stored import How, find_stored, read_stored
from balsad.balsadm.k8s.values import decode, decode_metadata
from balsad.client import delete_request, put_request
from balsad.client.messages import DeleteRangeRequest, KeyValue, PutRequest

_TRIES: Final = 20
"""Number of tries for objects whose status is written at the same time."""
NAMESPACE: Final = "Namespace"
_CLEANUP: Final = "customresourcecleanup.apiextensions.k8s.io"
"""Kubernetes itself removes this finalizer from a definition that has no objects left."""


class ParentKind(StrEnum):
    """A kind whose objects take others with them when they are deleted. The value is its directory."""

    NAMESPACE = "namespaces"
    DEFINITION = "apiextensions.k8s.io/customresourcedefinitions"


_KIND_NAMES: Final = {ParentKind.NAMESPACE: NAMESPACE, ParentKind.DEFINITION: "CustomResourceDefinition"}


@dataclass(frozen=True, slots=True)
class Chosen:
    """The named object and everything that is deleted with it; a namespace comes after its contents."""

    about: Object
    """The object that the command names."""
    parent_kind: ParentKind | None
    inside: Sequence[Object]
    """The contents of that namespace, or the objects of that definition."""
    state: State

    @property
    def all(self) -> list[Object]:
        return [*self.inside, self.about]


@dataclass(slots=True)
class ObjectCensus:
    """What the plan needs to know of the chosen objects' values."""

    finalizers: dict[bytes, list[str]] = field(default_factory=dict)
    """Of each object that exists."""
    touched: list[bytes] = field(default_factory=list)
    """The keys of the objects that are deleted or lose their finalizers."""
    deleted_count: int = 0
    unreadable_count: int = 0


def scan_pages(session: ClusterSession, prefix: bytes, count: int) -> Iterator[list[KeyValue]]:
    """Read at most the confirmed `count` of objects: a client may create them faster than they are deleted."""
    scan = PrefixScan(session.client, prefix, CALL_S)
    while scan.has_more and count:
        page = list(session.call(scan.next_page())[:count])
        count -= len(page)
        yield page


def load_pages(session: ClusterSession, state: State, *groups: Sequence[bytes]) -> Iterator[list[KeyValue]]:
    """The values of the keys that exist. No page spans two groups."""
    for group in groups:
        keys, limit = iter(group), FIRST_PAGE_KEYS
        while part := list(islice(keys, limit)):
            page = list(session.call(state.load(part)).values())
            limit = next_page_keys(limit, page, PAGE_KEYS_MAX)
            if page:
                yield page


def survey_objects(session: ClusterSession, chosen: Chosen, finalizers_only: bool) -> ObjectCensus:
    """Read the chosen objects, and count what the command would do to them.

    With `finalizers_only`, it changes only the objects with foreign finalizers, and deletes only those of them that
    wait for nothing else. Otherwise it deletes all.
    """
    survey = ObjectCensus()
    for page in load_pages(session, chosen.state, [obj.key for obj in chosen.all]):
        for kv in page:
            survey.finalizers[kv.key] = _finalizers(kv)
            survey.unreadable_count += not _is_readable(kv)
            if not finalizers_only or _has_foreign_finalizers(kv):
                survey.touched.append(kv.key)
                if not finalizers_only or _waits_only_for_finalizers(kv):
                    survey.deleted_count += 1
    return survey


def find_parent_kind(kind: str) -> ParentKind | None:
    """Return the parent kind with this name, in any spelling that kubectl accepts; None for other kinds."""
    return next((parent for parent, name in _KIND_NAMES.items() if is_kind(kind, name, parent)), None)


def write_objects(
    session: ClusterSession, kvs: Sequence[KeyValue], change: Callable[[KeyValue], PutRequest | DeleteRangeRequest]
) -> set[bytes]:
    """Change the objects; returns the keys that another user changed meanwhile, and that were left alone.

    A status update does not count: Kubernetes keeps rewriting the status of a stuck namespace.
    """
    originals = {kv.key: kv for kv in kvs}
    pending, changed = list(kvs), set[bytes]()
    # Each write is guarded by its mod revision. A failed one is repeated if only the status has changed.
    for _ in range(_TRIES):
        steps = [KeyWrite(kv.key, kv.mod_revision, change(kv)) for kv in pending]
        conflicts = session.call(KeyWriter(session.client).write_singly(steps))
        if not conflicts:
            return changed
        state = session.call(LiveState.at(session.client, conflicts[0]))
        now = session.call(state.load(conflicts))
        pending = [kv for kv in now.values() if _is_same_but_status(originals[kv.key], kv)]
        # A missing object was deleted by Kubernetes.
        changed |= now.keys() - {kv.key for kv in pending}
    return changed | {kv.key for kv in pending}


def _is_same_but_status(old: KeyValue, new: KeyValue) -> bool:
    try:
        return {**decode(old.value), "status": None} == {**decode(new.value), "status": None}
    except UnreadableValueError:
        return False


def free_request(kv: KeyValue) -> PutRequest | DeleteRangeRequest:
    """Remove an object's finalizers. Like the API server, delete it if it was only waiting for them."""
    return (
        delete_request(kv.key)
        if _waits_only_for_finalizers(kv)
        else put_request(kv.key, without_foreign_finalizers(kv.value), lease=kv.lease)
    )


def without_foreign_finalizers(value: bytes) -> bytes:
    """An object without the finalizers that only its own controllers remove."""
    return without_finalizers(value, and_spec=False)


def _waits_only_for_finalizers(kv: KeyValue) -> bool:
    """Whether an object is being deleted and only its finalizers keep it: no kubelet, no contents."""
    metadata = read_metadata(kv)
    is_over = bool(metadata.get("deletionTimestamp")) and not metadata.get("deletionGracePeriodSeconds")
    stored = read_stored(kv.value)
    return is_over and (stored.api_version, stored.kind) != ("v1", NAMESPACE)


def _finalizers(kv: KeyValue, *, and_spec: bool = True) -> list[str]:
    """The finalizers of an object; none for one that cannot be read."""
    try:
        return finalizers_of(kv.value, and_spec=and_spec)
    except UnreadableValueError:
        return []


def _has_foreign_finalizers(kv: KeyValue) -> bool:
    """Whether finalizers hold an object that Kubernetes does not remove by itself."""
    return any(name != _CLEANUP for name in _finalizers(kv, and_spec=False))


def _is_readable(kv: KeyValue) -> bool:
    stored = find_stored(kv.value)
    return stored is not None and stored.how in (How.PROTOBUF, How.JSON)


def deletion_obstacles(kv: KeyValue) -> list[str]:
    """Why Kubernetes has not finished the deletion of a namespace or a definition, in its own words."""
    try:
        conditions = (decode(kv.value).get("status") or {}).get("conditions") or []
    except UnreadableValueError:
        return []
    return [
        str(condition.get("message"))
        for condition in conditions
        if condition.get("status") == "True" and str(condition.get("type")).startswith(("Namespace", "Terminating"))
    ]


def read_metadata(kv: KeyValue | None) -> dict[str, Any]:
    try:
        return decode_metadata(kv.value) if kv else {}
    except UnreadableValueError:
        return {}
