"""Frees the space of a full or fragmented database."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from functools import cache
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.members import cluster_health
from balsad.balsadm.doctor.repair_checks import report_removed_pods
from balsad.balsadm.history.kubernetes.moments import revision_at
from balsad.balsadm.history.kubernetes.objects import ROOT
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.invocation.space_advice import advise_on_compaction, advising_if_stopped, report_contents
from balsad.balsadm.operations.space.disk import check_disks, compacted_bytes
from balsad.balsadm.operations.space.operation import BACKUP, FreeSpace, save_history
from balsad.balsadm.operations.space.plan import SpaceGoal, SpacePlan, plan_space, voters_to_defragment
from balsad.balsadm.output.report import Report
from balsad.balsadm.survey.table.actions import RecoverSpace
from balsad.balsadm.texts import Note

_ALL: Final = "all"
"""As --keep: no history is dropped."""


def recover_space(launcher: Launcher, action: RecoverSpace) -> None:
    context = launcher.context
    runner, output = launcher.start(), context.output
    with advising_if_stopped(context.session, output):
        context.session.check_cluster(context.session.cluster_id())
    cluster = connect(context.session)
    shows_table = launcher.survey is None or output.is_verbose  # the diagnosis has said that the database is full

    @cache  # the second plan compacts at the confirmed revision
    def history() -> tuple[str, int, int]:
        """Save a snapshot. Returns its member, the revision to compact at, and the size after that compaction."""
        path = journal.path(BACKUP)
        source = save_history(cluster, path)
        found = report_contents(context.session, output, path, source, shows_table=shows_table)
        revision = _revision_before(context, action.keep) if action.keep else source.revision
        return source.name, revision, compacted_bytes(path, found, revision)

    def make_plan() -> SpacePlan:
        cluster.has_quorum()  # waits for an election
        members = cluster.probe()
        plan, is_full = plan_space(members), cluster_health(members).has_alarm("NOSPACE")
        if plan.left_out:
            output.show(Report(cost=[Note("space.left-out", {"members": ", ".join(plan.left_out)})]))
        if shows_table:
            state = Note("space.full" if is_full else "space.not-full", {"name": context.session.connection.label})
            output.show(Report(situation=[state]))
        if action.keep != _ALL:
            source, revision, copy_bytes = history()
            plan = replace(plan, source=source, backup=journal.path(BACKUP), revision=revision, copy_bytes=copy_bytes)
        elif is_full:
            advise_on_compaction(context.session, output, cluster.leader(), has_read_keys=False)
        voters = voters_to_defragment(members, plan)
        return replace(plan, hosts=check_disks(context.session, output, voters, plan.copy_bytes))

    with runner.prepared() as journal:
        runner.carry_out(cluster, journal, FreeSpace, make_plan, SpaceGoal(keeps_history=action.keep == _ALL))
    report_removed_pods(context)


def _revision_before(context: Context, duration: str) -> int:
    """Return the revision of that long ago. Raises Problem if the keys have no times that show it."""
    at = parse_past_time(duration, datetime.now(UTC))
    revision = context.session.call(revision_at(context.session.client, at, ROOT.rstrip("/")))
    if not revision:
        raise Problem("no-clock", code=USAGE, name=context.session.connection.label)
    return revision
