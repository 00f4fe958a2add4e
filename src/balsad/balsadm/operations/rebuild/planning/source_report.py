"""What the planner of a rebuild prints about the surviving member whose data it keeps, and about better repairs.

A request *is diagnosed* if bare `balsadm recover` has chosen the rebuild, and not the operator with a subcommand.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.protection.health import stored_revision
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.planning.request import RebuildRequest
from balsad.balsadm.output.report import Detail, NextStep, Table
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.table.actions import RestoreCopy
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True)
class ChosenSurvivor:
    """The member whose data restores, among the others."""

    log: DataPosition
    all_logs: Sequence[DataPosition]
    """The logs of all members, also the unreadable ones."""
    damage: Mapping[str, str]
    """By name: why members with an equally good log were rejected."""

    @property
    def intact_logs(self) -> list[DataPosition]:
        return [log for log in self.all_logs if log.has_log and log.name not in self.damage]


@dataclass(frozen=True)
class SourceReport:
    session: ClusterSession
    output: Reporter
    request: RebuildRequest

    def describe(self, source: ChosenSurvivor) -> None:
        """Say whose data is kept. In an outage, also warn if the backups have more."""
        report_logs(self.output, source, shows_table=self.output.shows_details or bool(source.damage))
        member = source.log.name
        self.output.add_plan(
            Note("rebuild.from-member", {"member": member}), Detail(Note("rebuild.kept", {"member": member}))
        )
        if self.request.action.needs_outage:
            self._mention_newer_backups(source.log)

    @cached_property
    def _saved_revision(self) -> int:
        """The highest revision in the backups; 0 without any."""
        if self.session.connection.cluster is None:  # the cluster file names the backup target
            return 0
        try:
            return stored_revision(BackupSettings(self.session, {}), with_queue=True)
        except Problem:  # `read_past` has already reported the unreadable target
            return 0

    def is_behind_backups(self, log: DataPosition) -> bool:
        return log.has_known_revision and log.revision < self._saved_revision

    def _mention_newer_backups(self, log: DataPosition) -> None:
        """Warn if the backups have a higher revision than the survivor."""
        if self.is_behind_backups(log):
            saved = self._saved_revision
            remedy = RestoreCopy("latest", self.request.action.gone).line
            self.output.find("backups-have-more", about=log.name, remedy=remedy, revision=log.revision, saved=saved)

    def may_advise_start(self, plan: ClusterPlan, source: ChosenSurvivor) -> bool:
        """Whether it is worth a survey to learn if starting the stopped members would make the rebuild unnecessary."""
        if not self.request.action.needs_outage or plan.relocation.changes:
            return False  # the operator wants more than a quorum: other data, or other addresses
        if self.request.is_diagnosed:
            return False  # the diagnosis would have chosen a start
        # A survey takes seconds, which the usual outage, with one survivor of several, should not wait for.
        is_only_survivor = len(source.intact_logs) == 1 and len(source.log.voters) > 1
        return not is_only_survivor

    def advise_start(self, source: ChosenSurvivor) -> None:
        names = ", ".join(log.name for log in source.intact_logs)
        self.output.add_cost(NextStep.of("quorum.startable", RECOVER, members=names))


def report_logs(output: Reporter, source: ChosenSurvivor, *, shows_table: bool) -> None:
    """Add the end of each member's log to the JSON result, and optionally print them."""
    output.result["survivors"] = [
        {"name": log.name, "cluster_id": f"{log.cluster_id:x}", "term": log.term, "index": log.index}
        for log in source.intact_logs
    ]
    if shows_table:
        rows = [_table_row(output, log, source) for log in source.all_logs]
        table = Table(rows, ("member", "cluster", "log", "written", "state"))
        output.add_situation(Note("rebuild.survivors", {}), table)


def _table_row(output: Reporter, log: DataPosition, source: ChosenSurvivor) -> tuple[str, ...]:
    if reason := source.damage.get(log.name, log.reason):
        return log.name, "-", "-", "-", output.text("rebuild.unreadable", reason=reason)
    written = format_local_time(log.written) if log.written else "-"
    state = output.text("rebuild.taken") if log.name == source.log.name else ""
    return log.name, f"{log.cluster_id:x}", f"{log.term}:{log.index}", written, state
