"""`balsadm restore COPY --merge`: add the keys that only a copy has to the running cluster."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Final

from balsad.balsadm.base.problem import PARTLY, USAGE, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cli.names import shown
from balsad.balsadm.history import FileState
from balsad.balsadm.history.comparison import Side
from balsad.balsadm.history.data_dir import data_dir_of
from balsad.balsadm.history.key_groups import describe_keys
from balsad.balsadm.history.sources import OpenedSource
from balsad.balsadm.history.v2_keys import read_v2
from balsad.balsadm.history.verifier import verify_source
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.merge import Merge
from balsad.balsadm.operations.settling import settle_merged
from balsad.ctl.go_text import bytes_of

_SHOWN: Final = 10


def merge_copy(context: Context, source: OpenedSource) -> None:
    """Show the plan, ask, and write it. Raises Done, Problem."""
    output, prefix = context.output, bytes_of(context.flags.text("prefix"))
    require_one_cluster(context)
    verify_source(source.path, source.name)
    with closing(FileState(source.path)) as copy:
        if prefix and not context.session.call(copy.keys(prefix)):
            raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(prefix))
        merge = _plan(context, copy, source.name, prefix)
        _show(context, merge, source.name)
        if data_dir := data_dir_of(source.path):
            _list(context, "v2", sorted(read_v2(data_dir).key_set().entries))
        settles = not prefix and not merge.comparison.theirs.is_contained
        steps = [context.text("merge.step-put", count=len(merge.plan.guards))] if merge.plan.guards else []
        if settles:
            steps.append(context.text("merge.step-settle", name=source.name))
        if not steps:
            output.say("restore.nothing")
            return
        context.confirm(steps)
        left = _write(context, merge)
    output.result["changed_meanwhile"] = left
    output.say("merge.done", count=merge.written_count, name=source.name)
    if left:
        _list(context, "meanwhile", left)
        output.say("merge.repeat")
        output.code = PARTLY
    elif settles:
        settle_merged(context, source.path, merge.copy_keys)


def _plan(context: Context, copy: FileState, name: str, prefix: bytes) -> Merge:
    try:
        return Merge(context.session, copy, name, prefix)
    except Problem as problem:
        if problem.id == "merge-unrelated":
            restore = ["balsadm", "restore", *context.args, *context.given("at", "timeline")]
            problem.suggest(command_line(*restore, f"--prefix={context.flag('prefix')}", "--dry-run"))
        raise


def _write(context: Context, merge: Merge) -> list[bytes]:
    try:
        return merge.write()
    except (Problem, KeyboardInterrupt) as error:
        context.output.say("merge.repeat")
        if isinstance(error, Problem):
            error.code = PARTLY  # a write without a response may have been applied
        raise
    finally:
        context.output.result["merged"] = merge.written_count


def _show(context: Context, merge: Merge, name: str) -> None:
    output, plan, copy = context.output, merge.plan, merge.comparison.theirs
    missing = [key for key, guard in plan.guards.items() if not guard]
    changed = [key for key, guard in plan.guards.items() if guard]
    lists = {
        "missing": missing,
        "changed": changed,
        "conflicts": plan.conflicts,
        "deletions": plan.deletions,
        "leased": plan.leased,
    }
    output.say("merge.common", name=name, revision=merge.comparison.common)
    for kind, keys in lists.items():
        _list(context, kind, keys)
    details = {"common_revision": merge.comparison.common, **lists, **_show_accounts(context, copy)}
    output.result.update(missing=len(missing), changed=len(changed), leased=len(plan.leased))
    output.result.update(merge=details, merged=0, changed_meanwhile=[])
    if missing and copy.may_be_earlier_state:
        output.find("merge-maybe-deleted", count=len(missing))
    output.report(*merge.findings)


def _show_accounts(context: Context, copy: Side) -> dict[str, list[str]]:
    """Returns the fields of the JSON result, which are absent if they are unknown."""
    if copy.users is None or copy.roles is None:
        context.output.say("merge.accounts-unknown")
        return {}
    accounts = {"users": sorted(copy.users), "roles": sorted(copy.roles)}
    for kind, names in accounts.items():
        if names:
            context.output.say(f"merge.list-{kind}", names=", ".join(shown(name.encode()) for name in names))
    return accounts


def _list(context: Context, kind: str, keys: Sequence[bytes]) -> None:
    if not keys:
        return
    context.output.say(f"merge.list-{kind}", keys=describe_keys(keys))
    for key in keys[:_SHOWN]:
        context.output.line(f"  {shown(key)}")
    if len(keys) > _SHOWN:
        context.output.say("merge.more", count=len(keys) - _SHOWN)
