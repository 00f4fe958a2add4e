"""`balsadm k8s undo`: restore deleted objects from a saved copy, an earlier revision or a backup."""

from __future__ import annotations

import os
from collections.abc import Sequence
from itertools import groupby

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.kubernetes.k8s import (
    common_directory,
    named,
    needs,
    opened,
    root_of,
)
from balsad.balsadm.cli.kubernetes.k8s_delete import (
    choose,
    report_conflicts,
)
from balsad.balsadm.history import FileState, State
from balsad.balsadm.history.copies import read_copy
from balsad.balsadm.history.object_layout import ObjectLayout
from balsad.balsadm.history.objects import (
    VERSIONS_SEARCHED,
    is_being_deleted,
)
from balsad.balsadm.history.points import with_stored
from balsad.balsadm.history.rollback import write_singly
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.k8s_objects import ParentKind, find_parent_kind
from balsad.balsadm.operations.k8s_restore_checks import check_restored
from balsad.balsadm.operations.k8s_undo import plan_pages


def undo(context: Context) -> None:
    """Restore what `k8s delete` removed, by its ID, or an earlier version of any deleted object."""
    if len(context.args) == 1:
        copy = read_copy(os.environ, context.args[0])
        require_one_cluster(context)
        context.output.result["copy"] = context.args[0]
        _restore_objects(
            context, copy, list(context.session.call(copy.keys(b""))), str(copy.facts.get("root", root_of(context)))
        )
        return
    when = context.flags.text("at") or _before_deletion(context)
    if not when:
        raise Problem("undo-when", code=USAGE, kind=quote(context.args[0]), name=quote(context.args[1]))
    require_one_cluster(context)
    with opened(context, when, context.args[0], with_contents=True) as old:
        chosen = choose(context, old)
        _restore_objects(context, old, [obj.key for obj in chosen.all], root_of(context))


def _before_deletion(context: Context) -> str:
    """The revision before the last deletion of a namespace began; empty for another kind, and if none is found."""
    kind, name = named(context)
    if find_parent_kind(kind) is not ParentKind.NAMESPACE or context.given("at"):
        return ""
    key = f"{root_of(context)}/{ParentKind.NAMESPACE}/{name}".encode()
    with opened(context, "", kind) as now:
        versions = context.session.call(now.history(key, VERSIONS_SEARCHED))
        versions = with_stored(context.sources, key, versions, now.revision, VERSIONS_SEARCHED)
    for is_deleted, group in groupby(versions, lambda version: not version.kv or is_being_deleted(version.kv.value)):
        *_, first = group
        if is_deleted and (first.kv is None or first.kv.version > 1):
            revision = first.revision - 1
            context.output.say("k8s.undo-point", name=name, revision=revision)
            return str(revision)
    return ""


def _restore_objects(context: Context, old: State, keys: Sequence[bytes], root: str) -> None:
    """Restore missing objects; those that were changed or recreated meanwhile are left unchanged."""
    if isinstance(old, FileState):
        old.verify()
    if not keys:
        context.output.say("restore.nothing")
        return
    prefix, without_lease = common_directory(keys), context.flags.on("without-lease")
    restorable, skipped = [], []
    missing: set[bytes] = set()
    leased_count = 0
    with needs(prefix):
        for plan, steps in plan_pages(context.session, old, sorted(keys), without_lease=without_lease):
            written = {step.key for step in steps}
            restorable += sorted(written)
            skipped += [step.key for step in plan.changed if step.key not in written]
            missing.update(step.key for step in plan.missing)
            leased_count += len(plan.leased)
    context.output.result.update(missing=len(missing), leased=leased_count)
    report_conflicts(context, "there-again", skipped)
    if leased_count:
        context.output.find("leased-keys", count=leased_count, remedy="--without-lease")
    if not restorable:
        context.output.say("restore.nothing")
        return
    layout = ObjectLayout((root,))
    context.output.report(*check_restored(context.session, old, layout, restorable))
    context.confirm([context.text("restore.step-put", count=len(restorable))])
    left = set(restorable)
    # A copy that does not record its root may have been saved with another one.
    elsewhere = [key for key in restorable if layout.directory(key) is None]
    groups = [elsewhere, *layout.write_order(restorable, missing)]
    with needs(prefix, writes=True):
        for _, steps in plan_pages(context.session, old, *groups, without_lease=without_lease):
            conflicts = context.session.call(write_singly(context.session.client, steps))
            left -= {step.key for step in steps}.difference(conflicts)
    report_conflicts(context, "there-again", sorted(left))
    context.output.say("k8s.undone", count=len(restorable) - len(left))
