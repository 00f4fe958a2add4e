"""`balsadm rollback`, and `restore --prefix`: restore keys of the running cluster to an earlier state."""

from __future__ import annotations

from contextlib import ExitStack

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.write_reports import SourceArguments, rollback_report
from balsad.balsadm.cli.keys.writing import plan_old_keys, show_checks, showing_result, source_of_state
from balsad.balsadm.cli.names import check_is_key, name_of, refuse_empty, shown
from balsad.balsadm.history.kubernetes.objects import before_deletion, is_being_deleted
from balsad.balsadm.history.live import TXN_OPS, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.verified_state import verified
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.old_keys import OldKeys
from balsad.balsadm.operations.rollback import Rollback, Undone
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
    refuse_empty(context, "to", "until", "timeline")
    txn_ops = context.flags.number("max-txn-ops")
    if txn_ops < 1:
        raise Problem("max-txn-ops", code=USAGE, count=txn_ops)
    require_one_cluster(context)
    session, until_point = context.session, context.flags.text("until")
    with ExitStack() as files:
        # The result describes the point that is opened last.
        until = files.enter_context(open_point(context.sources, until_point, name)) if until_point else None
        old = files.enter_context(open_point(context.sources, when, name))
        undone = Undone.DELETIONS if context.flags.on("deleted-only") else Undone.ALL
        if context.flags.on("undelete"):
            undone = Undone.EACH_DELETION
        source = session.call(verified(old))
        end = None if until is None else session.call(verified(until))
        selection = Rollback(session.client, source, name, is_prefix=is_prefix, undone=undone, until=end)
        if not is_prefix:
            check_is_key(context, name, old, session.call(LiveState.at(session.client, name)))
            selection.is_termination_explained = _advise_earlier_version(context, name, old)
        context.output.report(*selection.hints)
        put_back(context, selection, source_of_state(context, when, old), txn_ops)


def _advise_earlier_version(context: Context, name: bytes, old: State) -> bool:
    """If an object was terminating then, advise the version from before that. Returns whether there is one."""
    kv = context.session.call(old.load([name])).get(name)
    if kv is None or not is_being_deleted(kv.value):
        return False
    version = context.session.call(before_deletion(old, name))
    if version is None:
        return False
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
    return True


def put_back(context: Context, selection: Rollback, source: SourceArguments, txn_ops: int = TXN_OPS) -> None:
    """Show what differs from an old state, ask, and write it. Raises Done, Problem."""
    session, output, old = context.session, context.output, selection.old
    keys = plan_old_keys(context, selection, txn_ops)
    is_same = not (keys.count or keys.left_out or selection.newer or selection.written_since)
    if is_same and selection.is_prefix and not session.call(old.keys(selection.prefix)):
        raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(selection.prefix) or "-")

    added_count = len(keys.deleted) + len(selection.newer)
    output.result.update(path=selection.prefix, missing=len(keys.missing), changed=len(keys.changed), added=added_count)
    output.show(
        rollback_report(
            keys.objects.layout,
            missing=keys.missing,
            changed=keys.changed,
            deleted=keys.deleted,
            kept=selection.newer,
            written_since=selection.written_since,
        )
    )
    if context.flag("until"):
        output.result["written_since"] = selection.written_since
    show_checks(context, keys, source)
    if keys.objects.is_partial:
        output.code = PARTLY
    if not keys.count:
        output.show(Report(result=[Note("keys.none" if keys.left_out else "restore.nothing", {})]))
        return
    context.confirm(_plan_lines(context, keys))
    with showing_result(context, keys, lambda count: Note("rollback.done", {"count": count})):
        session.call(keys.write())


def _plan_lines(context: Context, keys: OldKeys) -> list[str]:
    lines = []
    if put_count := len(keys.missing) + len(keys.changed):
        lines.append(context.text("restore.step-put", count=put_count))
    if keys.deleted:
        lines.append(context.text("restore.step-delete", count=len(keys.deleted)))
    if keys.transaction_count > 1:
        lines[-1] += context.text("rollback.parts")
    return lines
