"""Decides how an interrupted rebuild continues. Members may have run on their old data meanwhile, and accepted writes.

    it was interrupted                       on resuming
    before the members were stopped          STAGE checks the files that it has sent again
    later, with a snapshot as the source     nothing is repeated; the data gate asks before more writes are lost
    before any data was replaced             STOP to MAKE are repeated if a member runs, or has more than the copy
    while data was being replaced            it is refused if a member with old data serves, or has more than the copy
    after all data was replaced              nothing is repeated: the new cluster may have acknowledged writes

Work files that are lost are made again from the survivor's data. Without that, the rebuild can only be abandoned.

operation.py describes the steps. *The copy* is what FETCH has read of the source member's data dir.

All functions raise Problem.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.journal import Journal, OutdatedError
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.hosts.data_origin import RECORD_NAME
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.staging import LocalCopyDamaged
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.steps import COMMAND_LINE, Operation, StepState, facts_of
from balsad.balsadm.operations.engine.verification import require_silent
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.sources.interface import RebuildSource, is_json
from balsad.balsadm.operations.rebuild.sources.survivor_logs import choose_survivor
from balsad.balsadm.operations.rebuild.steps.joining import require_voters_present, voter_hosts
from balsad.balsadm.survey.member_files.data_position import DataPosition

_NEWEST: Final = "newest_member"
"""The journal fact with the member that has acknowledged writes after the source was copied."""
_FROM_STOP: Final = (RebuildStep.MAKE, RebuildStep.APPLY, RebuildStep.FETCH, RebuildStep.STOP)
"""The steps that are repeated to stop the members and make the new data again."""


def steps_to_repeat(operation: Operation[ClusterPlan], source: RebuildSource[Any]) -> Sequence[RebuildStep]:
    """Return the finished steps whose results are outdated, the last one first."""
    plan, done = operation.plan, operation.journal.done
    require_silent(operation.cluster, plan.gone)  # a member that was declared lost may have come back
    if RebuildStep.PLACE not in done and (lost := source.find_lost_file()):
        _discard_new_data(operation, source, lost)
        return [step for step in _FROM_STOP if step in done]
    if RebuildStep.PLACE in done:
        require_voters_present(voter_hosts(plan))
    if RebuildStep.PLACE in done and plan.later_hosts and RebuildStep.JOIN not in done:
        _restore_record(plan, operation.journal)
    if RebuildStep.STOP not in done:
        return (RebuildStep.STAGE,) if RebuildStep.STAGE in done else ()
    if not source.can_change or RebuildStep.PLACE in done:
        return ()
    if RebuildStep.FETCH in done and RebuildStep.MAKE not in done and not plan.has_new_db:
        return _FROM_STOP  # no checksum shows whether the copy is whole

    with_old_data = [host for host in plan.hosts if not supervisor_of(host).is_moved_aside(plan.stamp)]
    has_copy = RebuildStep.FETCH in done
    newer = source.newer_logs(with_old_data) if has_copy else []
    is_partly_replaced = len(with_old_data) < len(plan.hosts)
    if is_partly_replaced:
        _require_unused(operation, with_old_data, newer)
    if source.is_outdated_by_interruption(with_old_data):
        return _FROM_STOP
    if not is_partly_replaced and (newer or any(map(_is_running, with_old_data))):
        return _FROM_STOP
    return ()


def _discard_new_data(operation: Operation[ClusterPlan], source: RebuildSource[Any], lost: str) -> None:
    """Have FETCH make the new data again. Refuses if it cannot, or if a host has the present data."""
    plan, journal = operation.plan, operation.journal
    if not source.can_change:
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
    chooses_source = bool(plan.survivor) and not plan.is_survivor_named  # the command had no --from
    if chooses_source and RebuildStep.PLACE in journal.begun and COMMAND_LINE in journal.facts:
        source = journal.facts.get(_NEWEST, plan.survivor)
        return operation.command_line.with_arguments(f"--from={source}")
    return operation.command_line


def _restore_record(plan: ClusterPlan, journal: Journal) -> None:
    """Copy the record that the joining members get from the first member's data, if the local one is lost."""
    if not is_json(path := journal.path(RECORD_NAME)):
        first = plan.host_of(plan.first_member)
        replace_file(path, (read_file(machine_of(first), f"{first.data_dir}/member/{RECORD_NAME}") or "").encode())
