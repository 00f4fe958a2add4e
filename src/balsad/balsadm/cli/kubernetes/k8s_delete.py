"""`balsadm k8s delete`: delete objects directly from etcd, where the API server cannot remove them.

Deleting a namespace deletes its contents; deleting a CustomResourceDefinition deletes all objects of its kind.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, USAGE, ObjectMissing, Problem
from balsad.balsadm.cli.kubernetes.k8s import (
    common_directory,
    everything,
    explain_empty_result,
    find,
    named,
    needs,
    needs_kind,
    of_kind,
    root_of,
)
from balsad.balsadm.cli.names import refuse_empty, shown
from balsad.balsadm.history.kubernetes.kinds import KindSamples, custom_kinds, is_own
from balsad.balsadm.history.kubernetes.objects import (
    Object,
    below,
    directory_of,
    in_directory,
    kind_name,
    likely_directory,
)
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.copies import extend_copy, keep_copy
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.k8s_objects import (
    NAMESPACE,
    Chosen,
    ObjectCensus,
    ParentKind,
    deletion_obstacles,
    find_parent_kind,
    free_request,
    load_pages,
    read_metadata,
    scan_pages,
    survey_objects,
    write_objects,
)
from balsad.balsadm.output.report import NextStep, Report
from balsad.client import delete_request
from balsad.client.messages import DeleteRangeRequest, KeyValue

_SHOWN: Final = 20


def delete(context: Context) -> None:
    """Delete an object with its contents, or all objects of a kind. They are saved for `k8s undo`."""
    flags = context.flags
    if flags.on("all") != (len(context.args) == 1):
        raise Problem("arguments", code=USAGE, use="balsadm k8s delete KIND NAME|--all")
    if flags.on("all-namespaces") and (flags.text("namespace") or not flags.on("all")):
        raise Problem("k8s-all-namespaces", code=USAGE)
    require_one_cluster(context)
    if flags.on("all"):
        _delete_kind(context, context.args[0])
    else:
        _delete_named(context)


def _delete_named(context: Context) -> None:
    """Show, confirm and delete one object with its contents. With --finalizers-only, remove their finalizers."""
    with needs_kind(context, named(context)[0], with_contents=True) as about:
        state = context.session.call(LiveState.at(context.session.client, about))
    chosen, finalizers_only = choose(context, state), context.flags.on("finalizers-only")
    # `own` is the named object's value. `survey.touched` are the keys that are deleted or lose finalizers.
    own = context.session.call(state.load([chosen.about.key])).get(chosen.about.key)
    survey = survey_objects(context.session, chosen, finalizers_only)
    _show(context, chosen, own, survey)
    if finalizers_only and survey.unreadable_count:
        context.output.find("closed-values", severity="info", count=survey.unreadable_count)
    if not survey.touched:
        is_terminating = chosen.parent_kind and "deletionTimestamp" in read_metadata(own)
        context.output.say("k8s.own-finalizer" if is_terminating else "k8s.no-finalizers")
        return
    _confirm(context, len(survey.touched), survey.deleted_count)
    itself, inside = split_contents(survey.touched, shown(chosen.about.key))
    with needs(common_directory(survey.touched), writes=True):
        _copy_and_write(context, load_pages(context.session, state, inside, itself), state.revision, chosen.about.key)
    if not finalizers_only and chosen.parent_kind:
        _report_new_objects(context, chosen)


def _delete_kind(context: Context, kind: str) -> None:
    """Delete all objects of a kind. Only one page of them is in memory at a time."""
    session, output, namespace = context.session, context.output, context.flags.text("namespace")
    refuse_empty(context, "namespace")
    if not kind.strip():
        raise Problem("k8s-empty", code=USAGE)
    if find_parent_kind(kind) or context.flags.on("finalizers-only"):
        raise Problem("k8s-all-unsupported", code=USAGE)
    with needs_kind(context, kind) as about:
        revision = session.call(LiveState.at(session.client, about)).revision
    directory = _directory_of_kind(context, kind, revision)
    prefix, name = below(root_of(context), directory, namespace), kind_name(directory) or kind
    count = _count(context, prefix) if directory else 0
    output.result.update(kind=name, namespace=namespace, inside=count)
    if not count:
        output.result.update(deleted=0, remaining=0)
        explain_empty_result(context, LiveState(session.client, revision), namespace)
        return
    if not namespace and not context.flags.on("all-namespaces") and _is_namespaced(context, prefix):
        command = context.repeated("-A")
        raise Problem("k8s-which-namespace", code=USAGE, kind=name, command=command).suggest(command)
    output.say("k8s.all-in" if namespace else "k8s.all", kind=name, namespace=namespace, count=count)
    output.say("k8s.all-warning")
    _confirm(context, count, count)
    with needs(prefix, writes=True):
        _copy_and_write(context, scan_pages(context.session, prefix, count), revision, prefix)
    output.result["remaining"] = remaining = _count(context, prefix)
    if remaining:
        output.find("objects-remain", about=name, count=remaining)
        output.code = PARTLY
    output.say("k8s.then-space", command=output.advice(balsadm("recover space")))


def _directory_of_kind(context: Context, kind: str, revision: int) -> str:
    """The directory that holds the objects of a kind; empty for a custom kind without objects.

    As in kubectl, a built-in kind hides a custom one of the same name.
    """
    if is_own(kind):
        return likely_directory(kind)
    root = root_of(context)
    state = KindSamples(context.session.client, revision, root)
    samples = of_kind(context, state, kind, context.flags.text("namespace"))
    directories = {directory_of(obj.key.decode(errors="replace"), root)[0] for obj in samples}
    names = set(map(kind_name, directories))
    if "." not in kind:  # A kind that is already empty must not pass its name on to another one.
        names.update(context.session.call(custom_kinds(state, root)).get(kind.lower(), ()))
    if len(names) > 1:
        raise Problem("k8s-several-kinds", code=USAGE, kind=kind, kinds=", ".join(sorted(names)))
    return next(iter(directories), "")


def _is_namespaced(context: Context, prefix: bytes) -> bool:
    with needs(prefix):
        request = context.session.client.kv.get(prefix, prefix=True, keys_only=True, limit=1, timeout=CALL_S)
        keys = [kv.key.decode(errors="replace") for kv in context.session.call(request).kvs]
    return any(directory_of(key, root_of(context))[1] for key in keys)


def _count(context: Context, prefix: bytes) -> int:
    with needs(prefix):
        request = context.session.client.kv.get(prefix, prefix=True, count_only=True, timeout=CALL_S)
        return context.session.call(request).count


def split_contents(keys: Sequence[bytes], about: str) -> tuple[list[bytes], list[bytes]]:
    """The named object, and its contents."""
    return [key for key in keys if shown(key) == about], [key for key in keys if shown(key) != about]


def _confirm(context: Context, count: int, deleted_count: int) -> None:
    plan = [context.text("k8s.step-copy", count=count)]
    if deleted_count < count:
        plan.append(context.text("k8s.step-finalizers", count=count - deleted_count))
    if deleted_count:
        text_id = "k8s.step-waited" if context.flags.on("finalizers-only") else "k8s.step-delete"
        plan.append(context.text(text_id, count=deleted_count))
    context.confirm(plan)


def _copy_and_write(context: Context, pages: Iterable[Sequence[KeyValue]], revision: int, about: bytes) -> None:
    """Save the objects for `k8s undo`, and delete them or remove their finalizers.

    Each page is synced to the copy before any of its objects changes.
    """
    output, finalizers_only = context.output, context.flags.on("finalizers-only")
    change = free_request if finalizers_only else lambda kv: delete_request(kv.key)
    facts = {
        "cluster": context.session.connection.title,
        "revision": revision,
        "about": shown(about),
        "root": root_of(context),
    }
    copy, path = keep_copy(os.environ, datetime.now(UTC), facts)
    output.result.update(copy=copy, path=path)
    output.say("k8s.copy", copy=copy)
    output.console.flush()  # a signal may end the process before it prints the command for the undo
    conflicts, changed_count, deleted_count = set[bytes](), 0, 0
    try:
        with output.progress("k8s.progress") as meter:
            for page in pages:
                extend_copy(path, page)
                conflicts |= write_objects(context.session, page, change)
                changed = [kv for kv in page if kv.key not in conflicts]
                changed_count += len(changed)
                deleted_count += sum(isinstance(change(kv), DeleteRangeRequest) for kv in changed)
                meter.advance(sum(len(kv.value) for kv in page))
    except Problem as problem:
        if changed_count:
            problem.code = PARTLY
        raise
    finally:
        report_conflicts(context, "changed-meanwhile", sorted(conflicts))
        if finalizers_only:
            output.result["freed"] = changed_count
            output.say("k8s.freed", count=changed_count)
        output.result["deleted"] = deleted_count
        if deleted_count:
            output.say("k8s.deleted", count=deleted_count)
        output.show(Report(next_steps=[NextStep.of("rollback.undo", balsadm("k8s undo", copy))]))
        output.show_next_steps()


def choose(context: Context, state: State) -> Chosen:
    """The object that the command line names, with its contents. Raises Problem."""
    kind, name = named(context)
    parent_kind = find_parent_kind(kind)
    inside = _inside(context, state, parent_kind, name)
    try:
        about = find(context, state, kind, name)[0]
    except ObjectMissing:
        if not inside or parent_kind is not ParentKind.NAMESPACE:
            raise
        # Objects may outlive their namespace if a controller created them during its deletion.
        about = Object(f"{root_of(context)}/{parent_kind}/{name}".encode(), NAMESPACE, "", name)
    return Chosen(about, parent_kind, inside, state)


def _inside(context: Context, state: State, parent_kind: ParentKind | None, name: str) -> list[Object]:
    """The objects in a namespace, or those of a definition, PLURAL.GROUP."""
    root = root_of(context)
    if parent_kind is ParentKind.NAMESPACE:
        return everything(context, state, name)
    plural, _, group = name.partition(".")
    if parent_kind is None or not group:
        return []
    with needs(below(root, group, plural)):
        return context.session.call(in_directory(state, f"{group}/{plural}", root=root))


def _report_new_objects(context: Context, chosen: Chosen) -> None:
    """Report the objects that were created in a namespace during its deletion."""
    state = context.session.call(LiveState.at(context.session.client, below(root_of(context))))
    known = {obj.key for obj in chosen.inside}
    remaining = _inside(context, state, chosen.parent_kind, chosen.about.name)
    report_conflicts(context, "made-meanwhile", [obj.key for obj in remaining if obj.key not in known])


def _show(context: Context, chosen: Chosen, own: KeyValue | None, survey: ObjectCensus) -> None:
    """Print the object, what its deletion waits for, and its contents, those with finalizers first."""
    about = chosen.about
    context.output.result.update(kind=about.kind, namespace=about.namespace, name=about.name, inside=len(chosen.inside))
    since = read_metadata(own).get("deletionTimestamp")
    if own is not None and since:
        context.output.say("k8s.terminating", kind=about.kind, name=about.name, since=since)
        context.output.result["waits_for"] = obstacles = deletion_obstacles(own)
        for message in obstacles:
            context.output.say("k8s.obstacle", message=message)
    if chosen.parent_kind:
        text_id = "k8s.inside" if chosen.parent_kind is ParentKind.NAMESPACE else "k8s.defined"
        context.output.say(text_id, name=about.name, count=len(chosen.inside))
    holders = {key: names for key, names in survey.finalizers.items() if names}
    existing = [obj for obj in chosen.all if obj.key in survey.finalizers]
    waits = {key: context.text("k8s.waits", finalizers=", ".join(names)) for key, names in holders.items()}
    rows = [
        (obj.kind, obj.name, waits.get(obj.key, "")) for obj in sorted(existing, key=lambda obj: obj.key not in waits)
    ]
    context.output.table(("kind", "name", "state"), rows[:_SHOWN])
    if len(rows) > _SHOWN:
        context.output.say("restore.more", count=len(rows) - _SHOWN)
    context.output.say("k8s.kubectl-first")


def report_conflicts(context: Context, finding: str, keys: Sequence[bytes]) -> None:
    """Report keys that clients have changed or created meanwhile, and set the exit code to PARTLY if there are any."""
    reported = context.output.result.get("changed_meanwhile")
    context.output.result["changed_meanwhile"] = [*(reported if isinstance(reported, list) else ()), *keys]
    listed_keys = keys if context.output.format == "json" else keys[:_SHOWN]
    for key in listed_keys:
        context.output.find(finding, about=shown(key))
        context.output.code = PARTLY
    if len(keys) > len(listed_keys):
        context.output.say("restore.more", count=len(keys) - len(listed_keys))
