"""`balsadm k8s delete|undo`: delete objects that the API server cannot remove directly from etcd, and restore them.

Deleting a namespace deletes its contents; deleting a CustomResourceDefinition deletes all objects of its kind.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.base.problem import PARTLY, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.k8s import common_directory, everything, find, named, needs, needs_kind, opened, root_of
from balsad.balsadm.cli.names import shown
from balsad.balsadm.history import FileState, LiveState, State, differences
from balsad.balsadm.history.copies import keep_copy, read_copy
from balsad.balsadm.history.objects import Object, below, in_directory, is_kind
from balsad.balsadm.history.rollback import KeyWrite, live_leases, plan_rollback, write_steps
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.k8s import (
    How,
    UnreadableValueError,
    decode,
    decode_metadata,
    finalizers_of,
    find_stored,
    read_stored,
    without_finalizers,
)
from balsad.client import delete_request, put_request
from balsad.client.messages import DeleteRangeRequest, KeyValue, PutRequest

_SHOWN: Final = 20
_TRIES: Final = 20
"""Number of tries for objects whose status is written at the same time."""
_NAMESPACE: Final = "Namespace"
_NAMESPACES: Final = "namespaces"
_HOLDERS: Final = {
    _NAMESPACES: _NAMESPACE,
    "apiextensions.k8s.io/customresourcedefinitions": "CustomResourceDefinition",
}
"""Kinds whose objects have others below them, by their directory."""
_CLEANUP: Final = "customresourcecleanup.apiextensions.k8s.io"
"""Kubernetes itself removes this finalizer from a definition that has no objects left."""


@dataclass(frozen=True, slots=True)
class Chosen:
    """The named object and everything that is deleted with it; a namespace comes after its contents."""

    about: Object
    directory: str
    """A directory of `_HOLDERS`, or "" for an object with nothing below it."""
    inside: Sequence[Object]
    kvs: Mapping[bytes, KeyValue]

    @property
    def all(self) -> list[Object]:
        return [obj for obj in (*self.inside, self.about) if obj.key in self.kvs]


def delete(context: Context) -> None:
    """Delete one object, and the contents of a namespace. Deleted objects are saved for `k8s undo`."""
    context.session.check_cluster()
    with needs_kind(context, _read_kind(named(context)[0])) as about:
        state = context.session.call(LiveState.at(context.session.client, about))
    chosen = _choose(context, state)
    _show(context, chosen)
    finalizers_only = context.flags.on("finalizers-only")
    everything = [chosen.kvs[obj.key] for obj in chosen.all]
    touched = [kv for kv in everything if _has_foreign_finalizers(kv)] if finalizers_only else everything
    unreadable_count = sum(1 for kv in everything if not _is_readable(kv))
    if finalizers_only and unreadable_count:
        context.output.find("closed-values", severity="info", count=unreadable_count)
    if not touched:
        is_terminating = chosen.directory and "deletionTimestamp" in _read_metadata(chosen.kvs.get(chosen.about.key))
        context.output.say("k8s.own-finalizer" if is_terminating else "k8s.no-finalizers")
        return
    change = _free if finalizers_only else lambda kv: delete_request(kv.key)
    deleted = {kv.key for kv in touched if isinstance(change(kv), DeleteRangeRequest)}
    plan = [context.text("k8s.step-copy", count=len(touched))]
    if len(deleted) < len(touched):
        plan.append(context.text("k8s.step-finalizers", count=len(touched) - len(deleted)))
    if deleted:
        plan.append(context.text("k8s.step-waited" if finalizers_only else "k8s.step-delete", count=len(deleted)))
    context.confirm(plan)

    facts = {"cluster": context.session.connection.title, "revision": state.revision, "about": shown(chosen.about.key)}
    copy, path = keep_copy(os.environ, datetime.now(UTC), facts, touched)
    context.output.result.update(copy=copy, path=path)
    with needs(common_directory([kv.key for kv in touched]), writes=True):
        conflicts = _write(context, touched, change)
    _report_conflicts(context, "changed-meanwhile", sorted(conflicts))
    if finalizers_only:
        context.output.result["freed"] = len(touched) - len(conflicts)
        context.output.say("k8s.freed", count=len(touched) - len(conflicts))
    context.output.result["deleted"] = len(deleted - conflicts)
    if deleted:
        context.output.say("k8s.deleted", count=len(deleted - conflicts))
    context.output.say("rollback.undo", command=context.session.for_this_cluster(f"balsadm k8s undo {copy}"))
    if not finalizers_only and chosen.directory:
        _report_new_objects(context, chosen)


def _holder(kind: str) -> str:
    """The directory of a kind whose objects have others below them, else ""."""
    return next((directory for directory, holder in _HOLDERS.items() if is_kind(kind, holder, directory)), "")


def _read_kind(kind: str) -> str:
    """The kind that has to be read to find an object with what is below it: "" means all, as for a namespace."""
    return "" if _holder(kind) == _NAMESPACES else kind


def _choose(context: Context, state: State) -> Chosen:
    kind, name = named(context)
    directory = _holder(kind)
    inside = _inside(context, state, directory, name)
    try:
        about = find(context, state, kind, name)[0]
    except Problem as problem:
        if problem.id != "k8s-no-object" or not inside or directory != _NAMESPACES:
            raise
        # Objects may outlive their namespace if a controller created them during its deletion.
        about = Object(f"{root_of(context)}/{directory}/{name}".encode(), _NAMESPACE, "", name)
    return Chosen(about, directory, inside, context.session.call(state.load([obj.key for obj in (*inside, about)])))


def _inside(context: Context, state: State, directory: str, name: str) -> list[Object]:
    """The objects in a namespace, or those of a definition, PLURAL.GROUP."""
    root = root_of(context)
    if directory == _NAMESPACES:
        return everything(context, state, name)
    plural, _, group = name.partition(".")
    if not directory or not group:
        return []
    with needs(below(root, group, plural)):
        return context.session.call(in_directory(state, f"{group}/{plural}", root=root))


def _report_new_objects(context: Context, chosen: Chosen) -> None:
    """Report the objects that were created in a namespace during its deletion."""
    state = context.session.call(LiveState.at(context.session.client, below(root_of(context))))
    known = {obj.key for obj in chosen.inside}
    remaining = _inside(context, state, chosen.directory, chosen.about.name)
    _report_conflicts(context, "made-meanwhile", [obj.key for obj in remaining if obj.key not in known])


def _write(
    context: Context, kvs: Sequence[KeyValue], change: Callable[[KeyValue], PutRequest | DeleteRangeRequest]
) -> set[bytes]:
    """Change the objects; returns the keys that another user changed meanwhile, and that were left alone.

    A status update does not count: Kubernetes keeps rewriting the status of a stuck namespace.
    """
    seen = {kv.key: kv for kv in kvs}
    left, changed = list(kvs), set[bytes]()
    for _ in range(_TRIES):
        conflicts = context.session.call(
            write_steps(context.session.client, [KeyWrite(kv.key, kv.mod_revision, change(kv)) for kv in left])
        )
        if not conflicts:
            return changed
        state = context.session.call(LiveState.at(context.session.client, conflicts[0]))
        now = context.session.call(state.load(conflicts))
        left = [kv for kv in now.values() if _is_same_but_status(seen[kv.key], kv)]
        # A missing object was deleted by Kubernetes.
        changed |= now.keys() - {kv.key for kv in left}
    return changed | {kv.key for kv in left}


def _is_same_but_status(old: KeyValue, new: KeyValue) -> bool:
    try:
        return {**decode(old.value), "status": None} == {**decode(new.value), "status": None}
    except UnreadableValueError:
        return False


def _free(kv: KeyValue) -> PutRequest | DeleteRangeRequest:
    """Like the API server, delete an object that was only waiting for its last finalizer."""
    return (
        delete_request(kv.key)
        if _waits_only_for_finalizers(kv)
        else put_request(kv.key, _freed(kv.value), lease=kv.lease)
    )


def _freed(value: bytes) -> bytes:
    """An object without the finalizers that only its own controllers remove."""
    return without_finalizers(value, and_spec=False)


def _waits_only_for_finalizers(kv: KeyValue) -> bool:
    """Whether an object is being deleted and only its finalizers keep it: no kubelet, no contents."""
    metadata = _read_metadata(kv)
    is_over = bool(metadata.get("deletionTimestamp")) and not metadata.get("deletionGracePeriodSeconds")
    stored = read_stored(kv.value)
    return is_over and (stored.api_version, stored.kind) != ("v1", _NAMESPACE)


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


def _show(context: Context, chosen: Chosen) -> None:
    about = chosen.about
    context.output.result.update(kind=about.kind, namespace=about.namespace, name=about.name, inside=len(chosen.inside))
    since = _read_metadata(chosen.kvs.get(about.key)).get("deletionTimestamp")
    if since:
        context.output.say("k8s.terminating", kind=about.kind, name=about.name, since=since)
        context.output.result["waits_for"] = obstacles = _obstacles(chosen.kvs[about.key])
        for message in obstacles:
            context.output.say("k8s.obstacle", message=message)
    if chosen.directory:
        text_id = "k8s.inside" if chosen.directory == _NAMESPACES else "k8s.defined"
        context.output.say(text_id, name=about.name, count=len(chosen.inside))
    holders = {key: names for key, kv in chosen.kvs.items() if (names := _finalizers(kv))}
    waits = {key: context.text("k8s.waits", finalizers=", ".join(names)) for key, names in holders.items()}
    rows = [
        (obj.kind, obj.name, waits.get(obj.key, "")) for obj in sorted(chosen.all, key=lambda obj: obj.key not in waits)
    ]
    context.output.table(("kind", "name", "state"), rows[:_SHOWN])
    if len(rows) > _SHOWN:
        context.output.say("restore.more", count=len(rows) - _SHOWN)
    context.output.say("k8s.kubectl-first")


def _obstacles(kv: KeyValue) -> list[str]:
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


def _read_metadata(kv: KeyValue | None) -> dict[str, Any]:
    try:
        return decode_metadata(kv.value) if kv else {}
    except UnreadableValueError:
        return {}


def _report_conflicts(context: Context, finding: str, keys: Sequence[bytes]) -> None:
    reported = context.output.result.get("changed_meanwhile")
    context.output.result["changed_meanwhile"] = [*(reported if isinstance(reported, list) else ()), *keys]
    listed_keys = keys if context.output.format == "json" else keys[:_SHOWN]
    for key in listed_keys:
        context.output.find(finding, about=shown(key))
        context.output.code = PARTLY
    if len(keys) > len(listed_keys):
        context.output.say("restore.more", count=len(keys) - len(listed_keys))


# ---- undo


def undo(context: Context) -> None:
    """Restore what `k8s delete` removed, by its ID, or an earlier version of any deleted object."""
    if len(context.args) == 1:
        copy = read_copy(os.environ, context.args[0])
        context.session.check_cluster()
        context.output.result["copy"] = context.args[0]
        _restore_objects(context, copy, list(context.session.call(copy.keys(b""))), str(copy.facts.get("about")))
        return
    when = context.flags.text("at")
    if not when:
        raise Problem("undo-when", code=USAGE, kind=quote(context.args[0]), name=quote(context.args[1]))
    context.session.check_cluster()
    with opened(context, when, _read_kind(context.args[0])) as old:
        chosen = _choose(context, old)
        _restore_objects(context, old, [obj.key for obj in chosen.all], shown(chosen.about.key))


def _restore_objects(context: Context, old: State, keys: Sequence[bytes], about: str) -> None:
    """Restore missing objects; those that were changed or recreated meanwhile are left unchanged."""
    if isinstance(old, FileState):
        old.verify()
    prefix = common_directory(keys)
    leases = context.session.call(live_leases(context.session.client))
    with needs(prefix):
        now = context.session.call(LiveState.at(context.session.client, keys[0]))
        changes = differences(old, now, sorted(keys))
        plan = context.session.call(
            plan_rollback(changes, without_lease=context.flags.on("without-lease"), leases=leases)
        )
    context.output.result.update(missing=len(plan.missing), leased=len(plan.leased))
    lost = _only_terminating(context, now, plan.changed)
    _report_conflicts(context, "there-again", [step.key for step in plan.changed if step not in lost])
    if plan.leased:
        context.output.find("leased-keys", count=len(plan.leased), remedy="--without-lease")
    # A namespace comes before what is in it.
    steps = sorted([*plan.missing, *lost], key=lambda step: shown(step.key) != about)
    if not steps:
        context.output.say("restore.nothing")
        return
    terminating_count = sum(1 for step in steps if _read_metadata(_object(step)).get("deletionTimestamp"))
    if terminating_count:
        context.output.find("goes-again", severity="info", count=terminating_count)
    context.confirm([context.text("restore.step-put", count=len(steps))])
    with needs(prefix, writes=True):
        conflicts = context.session.call(write_steps(context.session.client, steps))
    _report_conflicts(context, "there-again", conflicts)
    context.output.say("k8s.undone", count=len(steps) - len(conflicts))


def _only_terminating(context: Context, now: LiveState, changed: Sequence[KeyWrite]) -> list[KeyWrite]:
    """The changed objects that only lost their finalizers, or are being deleted and were not then."""
    kvs = context.session.call(now.load([step.key for step in changed]))
    steps = []
    for step in changed:
        old, new = _object(step), kvs[step.key]
        is_terminating = "deletionTimestamp" in _read_metadata(new) and "deletionTimestamp" not in _read_metadata(old)
        if is_terminating or _is_freed(old.value, new.value):
            steps.append(step)
    return steps


def _is_freed(old: bytes, new: bytes) -> bool:
    try:
        return new == _freed(old)
    except UnreadableValueError:
        return False


def _object(step: KeyWrite) -> KeyValue:
    assert isinstance(step.request, PutRequest), "undo deletes nothing"
    return KeyValue(key=step.key, value=step.request.value)
