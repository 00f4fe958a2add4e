"""`balsadm k8s undo`: restore deleted objects from a saved copy, an earlier revision or a backup."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from itertools import groupby

from balsad.balsadm.base.problem import PARTLY, USAGE, NotPermitted, Problem
from balsad.balsadm.cli.keys.write_reports import (
    SourceArguments,
    dependents_report,
    existing_report,
    rollback_report,
)
from balsad.balsadm.cli.keys.writing import (
    plan_old_keys,
    record_changed,
    show_checks,
    show_with_commands,
    showing_result,
    source_of_state,
)
from balsad.balsadm.cli.kubernetes.k8s import (
    common_directory,
    named,
    needs,
    opened,
    root_of,
)
from balsad.balsadm.cli.kubernetes.k8s_delete import (
    choose,
)
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout
from balsad.balsadm.history.kubernetes.objects import (
    VERSIONS_SEARCHED,
    is_being_deleted,
)
from balsad.balsadm.history.opening.stored_versions import with_stored_versions
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.copies import read_copy
from balsad.balsadm.history.writing.verified_state import verified
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.k8s_objects import ParentKind, find_parent_kind
from balsad.balsadm.operations.k8s_undo import Undo, missing_claims, missing_dependents
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note


def undo(context: Context) -> None:
    """Restore what `k8s delete` removed, by its ID, or an earlier version of any deleted object."""
    if len(context.args) == 1:
        copy = read_copy(os.environ, context.args[0])
        require_one_cluster(context)
        context.output.result["copy"] = context.args[0]
        layout = ObjectLayout((str(copy.facts.get("root", root_of(context))),))
        _restore_objects(context, copy, list(context.session.call(copy.keys(b""))), layout, SourceArguments())
        return
    when = context.flags.text("at") or _before_deletion(context)
    if not when:
        raise Problem("undo-when", code=USAGE, command=context.repeated("--at", "file:SNAPSHOT"))
    require_one_cluster(context)
    with opened(context, when, context.args[0], with_contents=True) as old:
        chosen = choose(context, old)
        layout, keys = ObjectLayout((root_of(context),)), [obj.key for obj in chosen.all]
        with suppress(NotPermitted):  # the plan then says that it could not check the object
            keys += context.session.call(missing_claims(context.session.client, old, layout, chosen.about.key))
        source = source_of_state(context, when, old)
        if chosen.parent_kind is ParentKind.DEFINITION:
            with suppress(NotPermitted):
                owned = context.session.call(missing_dependents(context.session.client, old, layout, keys))
                show_with_commands(context, dependents_report(layout, owned, source))
        _restore_objects(context, old, keys, layout, source)


def _before_deletion(context: Context) -> str:
    """The revision before the last deletion of a namespace began; empty for another kind, and if none is found."""
    kind, name = named(context)
    if find_parent_kind(kind) is not ParentKind.NAMESPACE or context.given("at"):
        return ""
    key = f"{root_of(context)}/{ParentKind.NAMESPACE}/{name}".encode()
    with opened(context, "", kind) as now:
        versions = context.session.call(now.history(key, VERSIONS_SEARCHED))
        versions = with_stored_versions(context.sources, key, versions, now.revision, VERSIONS_SEARCHED)
    for is_deleted, group in groupby(versions, lambda version: not version.kv or is_being_deleted(version.kv.value)):
        *_, first = group  # The newest version comes first, so this is the oldest of the group.
        if is_deleted and (first.kv is None or first.kv.version > 1):
            revision = first.revision - 1
            context.output.say_detail("k8s.undo-point", name=name, revision=revision)
            return str(revision)
    return ""


def _restore_objects(
    context: Context, old: State, keys: Sequence[bytes], layout: ObjectLayout, source: SourceArguments
) -> None:
    """Restore missing objects; those that were changed or recreated meanwhile are left unchanged."""
    checked = context.session.call(verified(old))
    if not keys:
        context.output.say("restore.nothing")
        return
    output, prefix = context.output, common_directory(keys)
    selection = Undo(context.session.client, checked, keys, layout)
    with needs(prefix):
        # Each object gets a revision of its own, also in a copy that does not record its root.
        plan = plan_old_keys(context, selection, txn_ops=1)
    output.result["missing"] = len(plan.missing)
    output.show(rollback_report(layout, missing=plan.missing, changed=plan.changed))
    show_with_commands(context, existing_report(layout, selection.existing, source))
    record_changed(context, "there-again", selection.existing)
    has_namespace = any(layout.directory(key) == ParentKind.NAMESPACE for key in keys)
    show_checks(context, plan, SourceArguments() if has_namespace else source)  # the advice would be this command
    if plan.objects.is_partial:
        output.code = PARTLY
    if not plan.count:
        output.show(Report(result=[Note("keys.none" if output.code or plan.left_out else "restore.nothing", {})]))
        return
    context.confirm([context.text("restore.step-put", count=plan.count)])
    with (
        showing_result(context, plan, lambda count: Note("k8s.undone", {"count": count}), "there-again"),
        needs(prefix, writes=True),
    ):
        context.session.call(plan.write())
    if deleted := context.session.call(selection.deleted_since_plan()):
        again = context.repeated(*([f"--at={source.point}"] if source.point else []), without="at")
        with output.findings_as("result"):
            output.find("deletion-continued", remedy=again, count=len(deleted), keys=name_keys(deleted))
        output.code = PARTLY
