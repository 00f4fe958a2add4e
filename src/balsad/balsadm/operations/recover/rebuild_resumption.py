"""Decides how an interrupted rebuild continues. Members may have run on their old data meanwhile, and accepted writes.

    it was interrupted                       on resuming
    before the members were stopped          STAGE checks the files that it has sent again
    later, with a snapshot as the source     nothing is repeated; the data gate asks before more writes are lost
    before any data was replaced             STOP to MAKE are repeated if a member runs, or has more than the copy
    while data was being replaced            it is refused if a member with old data serves, or has more than the copy
    after all data was replaced              nothing is repeated: the new cluster may have acknowledged writes

A patch fits only one state of the survivor's db file, so it is made again until that member's data has been replaced.
Work files that are lost are made again from the survivor's data. Without that, the rebuild can only be abandoned.

`NewCluster` calls it on resuming. Its steps are STAGE (send the new db), STOP, FETCH (make *the copy* of the source
member's data dir), APPLY and MAKE (turn that into new data), PLACE (replace the old data), JOIN, and COMPARE.

All functions raise Problem.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.journal import OutdatedError
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.staging import LocalCopyDamaged
from balsad.balsadm.operations.engine.steps import COMMAND_LINE, Operation, StepState, facts_of
from balsad.balsadm.operations.engine.verification import require_silent
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.rebuild_files import find_lost_file, restore_record
from balsad.balsadm.operations.recover.survivor_copy import newer_logs
from balsad.balsadm.operations.recover.survivors import choose_survivor
from balsad.balsadm.operations.recover.voter_watch import require_voters_present, voter_hosts
from balsad.balsadm.survey.member_files.positions import DataPosition

_NEWEST: Final = "newest_member"
"""The journal fact with the member that has acknowledged writes after the source was copied."""
_FROM_STOP: Final = (RebuildStep.MAKE, RebuildStep.APPLY, RebuildStep.FETCH, RebuildStep.STOP)


def steps_to_repeat(operation: Operation[ClusterPlan]) -> Sequence[RebuildStep]:
    """Return the finished steps whose results are outdated, the last one first."""
    plan, done = operation.plan, operation.journal.done
    require_silent(operation.cluster, plan.gone)  # a member that was declared lost may have come back
    if RebuildStep.PLACE not in done and (lost := find_lost_file(plan, operation.journal)):
        _discard_new_data(operation, lost)
        return [step for step in _FROM_STOP if step in done]
    if RebuildStep.PLACE in done:
        require_voters_present(voter_hosts(plan))
    if RebuildStep.PLACE in done and plan.later_hosts and RebuildStep.JOIN not in done:
        restore_record(plan, operation.journal)
    if RebuildStep.STOP not in done:
        return (RebuildStep.STAGE,) if RebuildStep.STAGE in done else ()
    if not plan.is_from_survivor or RebuildStep.PLACE in done:
        return ()
    if RebuildStep.FETCH in done and RebuildStep.MAKE not in done and not plan.has_new_db:
        return _FROM_STOP  # no checksum shows whether the copy is whole

    with_old_data = [host for host in plan.hosts if not supervisor_of(host).is_moved_aside(plan.stamp)]
    has_copy = RebuildStep.FETCH in done
    newer = newer_logs(plan, operation.journal, operation.cluster, with_old_data) if has_copy else []
    is_partly_replaced = len(with_old_data) < len(plan.hosts)
    if is_partly_replaced:
        _require_unused(operation, with_old_data, newer)
    needs_patch = plan.is_patched and plan.host_of(plan.survivor) in with_old_data
    if needs_patch or (not is_partly_replaced and (newer or any(map(_is_running, with_old_data)))):
        return _FROM_STOP
    return ()


def _discard_new_data(operation: Operation[ClusterPlan], lost: str) -> None:
    """Have FETCH make the new data again. Refuses if it cannot, or if a host has the present data."""
    plan, journal = operation.plan, operation.journal
    if not plan.is_from_survivor:
        raise LocalCopyDamaged("local-copy-damaged", path=lost)
    with_old_data = [host for host in plan.hosts if not supervisor_of(host).is_moved_aside(plan.stamp)]
    if any(host not in with_old_data for host in (plan.host_of(plan.survivor), *plan.founding_hosts)):
        raise LocalCopyDamaged("local-copy-damaged", path=lost)
    journal.facts = journal.facts | facts_of(plan.without_new_db())


def _is_running(host: MemberHost) -> bool:
    return bool(supervisor_of(host).pid())


def _require_unused(
    operation: Operation[ClusterPlan], hosts: Sequence[MemberHost], newer: Sequence[DataPosition]
) -> None:
    """Refuse if the old data on these hosts serves, or has `newer` logs. Only a new rebuild can keep those writes."""
    names = [host.name for host in hosts]
    require_silent(operation.cluster, [member for member in operation.plan.old_members if member.name in names])
    if newer:
        # `command_to_start_over` names this member as the next source.
        operation.journal.write(RebuildStep.PLACE, StepState.BEGUN, **{_NEWEST: choose_survivor(newer).name})
        raise OutdatedError("copy-outdated", members=", ".join(log.name for log in newer))


def command_to_start_over(operation: Operation[ClusterPlan]) -> NextCommand:
    """Return the command for an abandoned rebuild. It names the source if data has been replaced.

    By then, the source's host may already have the new data, with a new cluster ID. Without --from, the next rebuild
    would prefer a member that still has the old ID, although its log is older.
    """
    plan, journal = operation.plan, operation.journal
    chooses_source = plan.is_from_survivor and not plan.is_survivor_named  # the command had no --from
    if chooses_source and RebuildStep.PLACE in journal.begun and COMMAND_LINE in journal.facts:
        source = journal.facts.get(_NEWEST, plan.survivor)
        return operation.command_line.with_arguments(f"--from={source}")
    return operation.command_line
