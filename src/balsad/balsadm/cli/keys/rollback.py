"""`balsadm rollback`, and `restore --prefix`: restore keys of the running cluster to an earlier state."""

from __future__ import annotations

import re
from typing import Final

from balsad.balsadm.base.problem import PARTLY, USAGE, Problem
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.cli.names import check_is_key, name_of, refuse_empty, shown
from balsad.balsadm.history import FileState, LiveState, State, differences
from balsad.balsadm.history.objects import ROOT, before_deletion, is_being_deleted
from balsad.balsadm.history.rollback import TXN_OPS, Plan, batches, live_leases, plan_rollback, write_steps
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.invocation.write_target import require_one_cluster

_SHOWN: Final = 20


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
                remedy = command_line("balsadm", "k8s", "undo", "namespace", namespace[1])
                context.output.find("namespace-key-only", severity="info", about=namespace[1], remedy=remedy)
        put_back(context, old, name if is_prefix else [name], delete_added=True, txn_ops=txn_ops)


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
    remedy = f"balsadm rollback {quote(name)} --to {quote(when)}"
    context.output.find("was-going", about=shown(name), remedy=remedy)


def put_back(
    context: Context, old: State, keys: bytes | list[bytes], *, delete_added: bool, txn_ops: int = TXN_OPS
) -> None:
    """Show what differs from an old state, ask, and write it. Raises Done, Problem."""
    if isinstance(old, FileState):
        old.verify()
    name = keys if isinstance(keys, bytes) else keys[0]
    now = context.session.call(LiveState.at(context.session.client, name))
    leases = context.session.call(live_leases(context.session.client))
    changes = differences(old, now, keys)
    plan = context.session.call(plan_rollback(changes, without_lease=context.flags.on("without-lease"), leases=leases))
    _show(context, plan, name, delete_added)
    steps = plan.steps if delete_added else plan.puts
    context.output.result["changed_meanwhile"] = []
    if not steps:
        if isinstance(keys, bytes) and not plan.deletes and not context.session.call(old.keys(keys)):
            raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(keys) or "-")
        context.output.say("restore.nothing")
        return
    context.confirm(_plan_lines(context, plan, delete_added, sum(1 for _ in batches(steps, txn_ops))))
    conflicts = context.session.call(write_steps(context.session.client, steps, txn_ops))
    context.output.result["changed_meanwhile"] = conflicts
    for key in conflicts:
        context.output.find("changed-meanwhile", about=shown(key))
    if conflicts:
        context.output.code = PARTLY
    elif plan.leased:
        context.output.say("rollback.done-but-leased", prefix=shown(name) or "-", count=len(plan.leased))
    else:
        context.output.say("restore.done", prefix=shown(name) or "-")
    flag = " --prefix" if isinstance(keys, bytes) and not name.endswith(b"/") else ""
    undo = f"balsadm rollback {quote(name)}{flag} --to {now.revision}"
    context.output.say("rollback.undo", command=context.session.for_this_cluster(undo))


def _show(context: Context, plan: Plan, name: bytes, delete_added: bool) -> None:
    counts = {"missing": len(plan.missing), "changed": len(plan.changed), "added": len(plan.deletes)}
    context.output.result.update(counts, leased=len(plan.leased), path=name)
    context.output.say("restore.difference", prefix=shown(name) or "-", **counts)
    added = "deleted" if delete_added else "added"
    names = [(step.key, "missing") for step in plan.missing] + [(step.key, "changed") for step in plan.changed]
    names += [(step.key, added) for step in plan.deletes]
    context.output.table(
        ("key", "state"), [(shown(key), context.text(f"restore.is-{how}")) for key, how in names[:_SHOWN]]
    )
    if len(names) > _SHOWN:
        context.output.say("restore.more", count=len(names) - _SHOWN)
    if plan.leased:
        context.output.find("leased-keys", count=len(plan.leased), remedy="--without-lease")


def _plan_lines(context: Context, plan: Plan, delete_added: bool, parts: int) -> list[str]:
    steps = []
    if plan.puts:
        steps.append(context.text("restore.step-put", count=len(plan.puts)))
    if plan.deletes and delete_added:
        steps.append(context.text("restore.step-delete", count=len(plan.deletes)))
    if parts > 1:
        steps[-1] += context.text("rollback.parts", count=parts)
    return steps
