"""`balsadm restore COPY --merge`: add the keys that only a copy has to the running cluster.

A *copy* is a db file or a data directory whose history has branched off from the cluster's. `Merge` compares the two:
`comparison.theirs` is what only the copy has, and `comparison.common` is their last common revision. `OldKeys` then
checks the selected keys and writes them. To *settle* a copy is to record that it needs no further decision.
"""

from __future__ import annotations

from contextlib import closing

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cli.keys.write_reports import (
    after_merge_report,
    merge_report,
)
from balsad.balsadm.cli.keys.writing import (
    plan_old_keys,
    show_checks,
    show_findings,
    show_with_commands,
    showing_result,
    source_of_restore,
)
from balsad.balsadm.cli.names import shown
from balsad.balsadm.history.comparing.comparison import Side
from balsad.balsadm.history.comparing.key_groups import describe_keys
from balsad.balsadm.history.opening.data_dir import data_dir_of
from balsad.balsadm.history.opening.sources import OpenedSource
from balsad.balsadm.history.opening.v2_keys import read_v2
from balsad.balsadm.history.writing.verified_state import verified
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.merge import Merge
from balsad.balsadm.operations.old_keys import OldKeys
from balsad.balsadm.operations.settling import settle_merged
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note
from balsad.ctl.go_text import bytes_of


def merge_copy(context: Context, source: OpenedSource) -> None:
    """Show the plan, ask, and write it. Raises Done, Problem."""
    output, prefix = context.output, bytes_of(context.flags.text("prefix"))
    require_one_cluster(context)
    with closing(source.open_state()) as copy:
        checked = context.session.call(verified(copy))
        if prefix and not context.session.call(copy.keys(prefix)):
            raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(prefix))
        # If the copy shares no history with the cluster, the refusal advises this command instead.
        way_out = source_of_restore(context).restore_prefix(prefix).with_arguments("--dry-run")
        merge = Merge(context.session, checked, source.name, prefix, way_out)
        keys = plan_old_keys(context, merge)
        _show(context, merge, keys, source.name)
        # Keys of the v2 API are not merged, so a data directory's are only listed.
        if (data_dir := data_dir_of(source.path)) and (v2_keys := sorted(read_v2(data_dir).key_set().entries)):
            output.show(Report(cost=[Note("merge.list-v2", {"keys": describe_keys(v2_keys)})]))
        # Settle only if the whole copy is merged: no --prefix limits it, and no key is left out because it has
        # another lease holder now (`held`).
        # A copy that `is_contained` has no write that the cluster lacks, so there is nothing to settle.
        settles = not prefix and not keys.leases.held and not merge.comparison.theirs.is_contained
        steps = [context.text("merge.step-put", count=keys.count)] if keys.count else []
        if settles:
            steps.append(context.text("merge.step-settle", name=source.name))
        if not steps:
            output.show(Report(result=[Note("keys.none", {})]))
            return
        context.confirm(steps)
        _write(context, keys, source.name)
    # `has_gaps` means that a key was not written as planned, so the copy may still be needed.
    if settles and not keys.outcome.has_gaps:
        settle_merged(context, source.path, merge.copy_keys)


def _write(context: Context, keys: OldKeys, name: str) -> None:
    """Write the keys and report the result, also if the writing fails halfway."""
    with showing_result(context, keys, lambda count: Note("merge.done", {"count": count, "name": name})):
        try:
            context.session.call(keys.write())
        finally:
            context.output.result["merged"] = len(keys.outcome.written)
            context.output.show(after_merge_report(keys.objects.layout, keys.outcome))


def _show(context: Context, merge: Merge, keys: OldKeys, name: str) -> None:
    """Print the plan and its checks, and put the same into the JSON result."""
    output, copy, source = context.output, merge.comparison.theirs, source_of_restore(context)
    # Leave out what will not be written: Kubernetes objects that lack their owner or claim (`stranded`), those whose
    # replacement would lose a claim or volume (`claim_owners`), and keys that have another lease holder now (`held`).
    plan = merge.plan.without(
        {*keys.objects.stranded, *keys.objects.claim_owners, *keys.leases.held, *keys.leases.patroni_kept}
    )
    output.say_detail("merge.common", name=name, revision=merge.comparison.common)
    show_with_commands(context, merge_report(merge.layout, plan, source))
    show_checks(context, keys, source)
    output.result.update(missing=len(plan.missing), changed=len(plan.changed), leased=len(plan.leased))
    output.result.update(merged=0)
    output.result["merge"] = {
        "common_revision": merge.comparison.common,
        "missing": plan.missing,
        "changed": plan.changed,
        "estimated": plan.estimated,
        "conflicts": plan.conflicts,
        "undecided": plan.undecided,
        "absent": plan.absent,
        "deletions": plan.deletions,
        "leased": plan.leased,
        **_show_accounts(context, copy),
    }
    # If the cluster may be a later state of the copy, it may lack these keys because clients have deleted them.
    if plan.missing and copy.may_be_earlier_state:
        show_findings(context, [Finding(id="merge-maybe-deleted", remedy="", facts={"count": len(plan.missing)})])


def _show_accounts(context: Context, copy: Side) -> dict[str, list[str]]:
    """List the users and roles that only the copy has. Returns them as JSON fields; none if they are unknown."""
    if copy.users is None or copy.roles is None:
        context.output.show(Report(cost=[Note("merge.accounts-unknown", {})]))
        return {}
    accounts = {"users": sorted(copy.users), "roles": sorted(copy.roles)}
    for kind, names in accounts.items():
        if names:
            listed = ", ".join(shown(name.encode()) for name in names)
            context.output.show(Report(cost=[Note(f"merge.list-{kind}", {"names": listed})]))
    return accounts
