"""`balsadm rollback`, and `restore --prefix`: restore keys of the running cluster to an earlier state."""

from __future__ import annotations

import re
from collections.abc import Sequence

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.write_reports import (
    Source,
    rollback_report,
    undo_step,
)
from balsad.balsadm.cli.keys.writing import (
    check_quota,
    record_leased,
    show_objects,
    show_outcome,
    show_with_commands,
    source_at,
)
from balsad.balsadm.cli.names import check_is_key, name_of, refuse_empty, shown
from balsad.balsadm.history import FileState, LiveState, State, differences
from balsad.balsadm.history.object_plan import ObjectPlan, plan_objects
from balsad.balsadm.history.object_writer import write_rollback
from balsad.balsadm.history.objects import ROOT, before_deletion, is_being_deleted
from balsad.balsadm.history.rollback import TXN_OPS, KeyWrite, Plan, batches, live_leases, plan_rollback
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note


def rollback(context: Context) -> None:
    """One key, or all below a prefix: a name that ends with a slash is a prefix."""
    name, is_prefix = name_of(context)
    when = context.flags.text("to")
    if not name and not context.flags.on("prefix"):
        raise Problem("empty-value", code=USAGE, name="KEY")
    if not when or when == "0":  # etcd reads revision 0 as the latest
        raise Problem("rollback-when", code=USAGE, key=shown(name), quoted=quote(name))
    refuse_empty(context, "to", "timeline")
    txn_ops = context.flags.number("max-txn-ops")
    if txn_ops < 1:
        raise Problem("max-txn-ops", code=USAGE, count=txn_ops)
    require_one_cluster(context)
    with open_point(context.sources, when, name) as old:
        if not is_prefix:
            check_is_key(context, name, old, context.session.call(LiveState.at(context.session.client, name)))
            _warn_if_terminating(context, name, old)
            if namespace := re.fullmatch(f"{ROOT}/namespaces/([^/]+)", shown(name)):
                remedy = balsadm("k8s undo", "namespace", namespace[1])
                context.output.find("namespace-key-only", severity="info", about=namespace[1], remedy=remedy)
        put_back(
            context, old, name if is_prefix else [name], source_at(context, when), delete_added=True, txn_ops=txn_ops
        )


def _warn_if_terminating(context: Context, name: bytes, old: State) -> None:
    """An object that was being deleted then would be deleted again; there may be a version from before that."""
    kv = context.session.call(old.load([name])).get(name)
    if kv is None or not is_being_deleted(kv.value):
        return
    version = context.session.call(before_deletion(old, name))
    if version is None:
        context.output.find("goes-again", severity="info", count=1)
        return
    when = str(version.revision)
    if not isinstance(old, LiveState):
        source = (
            f"backup:{str(context.output.result['backup']).partition('@')[0]}"
            if "backup" in context.output.result
            else context.flags.text("to").partition("@")[0]
        )
        when = f"{source}@{when}"
    remedy = balsadm("rollback", name, "--to", when)
    context.output.find("was-going", about=shown(name), remedy=remedy)


def put_back(
    context: Context,
    old: State,
    keys: bytes | list[bytes],
    source: Source,
    *,
    delete_added: bool,
    txn_ops: int = TXN_OPS,
) -> None:
    """Show what differs from an old state, ask, and write it. Raises Done, Problem."""
    if isinstance(old, FileState):
        old.verify()
    session, output = context.session, context.output
    name = keys if isinstance(keys, bytes) else keys[0]
    now = session.call(LiveState.at(session.client, name))
    leases = session.call(live_leases(session.client))
    changes = differences(old, now, keys)
    plan = session.call(plan_rollback(changes, without_lease=context.flags.on("without-lease"), leases=leases))
    wanted = plan.steps if delete_added else plan.puts
    if not plan.steps and isinstance(keys, bytes) and not session.call(old.keys(keys)):
        raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(keys) or "-")
    objects = session.call(plan_objects(session.client, old, wanted))
    steps = [step for step in wanted if not objects.leaves_out(step.key)]
    check_quota(context, old, [step.size for step in steps if not step.is_deletion])

    counts = {"missing": len(plan.missing), "changed": len(plan.changed), "added": len(plan.deletes)}
    output.result.update(counts, path=name, changed_meanwhile=[])
    output.show(_report(plan, objects, delete_added=delete_added))
    record_leased(context, plan.leased)
    show_objects(context, objects, source)
    if objects.is_partial:
        output.code = PARTLY
    if not steps:
        output.show(Report(result=[Note("keys.none" if wanted or plan.leased else "restore.nothing", {})]))
        return
    context.confirm(_plan_lines(context, steps, objects, txn_ops))

    outcome = session.call(write_rollback(session.client, steps, objects, txn_ops))
    show_outcome(context, objects.layout, outcome, Note("rollback.done", {"count": len(outcome.written)}))
    undo = undo_step(name, now.revision, needs_prefix_flag=isinstance(keys, bytes) and not name.endswith(b"/"))
    show_with_commands(context, Report(next_steps=[undo]))


def _report(plan: Plan, objects: ObjectPlan, *, delete_added: bool) -> Report:
    def keys_of(steps: Sequence[KeyWrite]) -> list[bytes]:
        return [step.key for step in steps if not objects.leaves_out(step.key)]

    return rollback_report(
        objects.layout,
        missing=keys_of(plan.missing),
        changed=keys_of(plan.changed),
        deleted=keys_of(plan.deletes) if delete_added else (),
        kept=() if delete_added else keys_of(plan.deletes),
        leased=plan.leased,
    )


def _plan_lines(context: Context, steps: Sequence[KeyWrite], objects: ObjectPlan, txn_ops: int) -> list[str]:
    lines = []
    deletion_count = sum(step.is_deletion for step in steps)
    if put_count := len(steps) - deletion_count:
        lines.append(context.text("restore.step-put", count=put_count))
    if deletion_count:
        lines.append(context.text("restore.step-delete", count=deletion_count))
    has_objects = any(objects.layout.directory(step.key) for step in steps)
    if len(next(batches(steps, 1 if has_objects else txn_ops))) < len(steps):
        lines[-1] += context.text("rollback.parts")
    return lines
