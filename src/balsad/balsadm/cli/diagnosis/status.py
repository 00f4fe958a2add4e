"""`balsadm status`: the health of each member, space, alarms and backups; and `balsadm` without a command."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.cli.diagnosis.doctor import report_failure
from balsad.balsadm.cli.diagnosis.health_report import fault_headline, findings_report, state_headline
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, cluster_status
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.health import Examination, summarize
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.leftovers import of_journals
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.output.terminal import Color, Colored
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.table.situation import SituationId
from balsad.base.go.sizes import humanize_bytes

WATCH_S: Final = 2.0
_LEFTOVER_BYTES_MIN: Final = 1 << 30
_FRONT_FINDINGS_MAX: Final = 3
_HEALTH_COLORS: Final = {Health.HEALTHY: Color.GOOD, Health.UNREACHABLE: Color.WARNING}


def run(context: Context) -> None:
    """With --watch, repeat until interrupted, also while no member responds."""
    watches = context.flags.on("watch") and context.output.format != "json"
    context.announce_cluster()
    while True:
        report = summarize(context)
        _show(context, report)
        if not watches or (report.failure is not None and report.failure.code == USAGE):
            return
        context.output.console.flush()
        time.sleep(WATCH_S)
        context.output.console.write(b"\x1b[H\x1b[J")


def front(context: Context) -> None:
    """The status with the most urgent findings, or the first steps if no cluster is known or found."""
    output, connection = context.output, context.session.connection
    if connection.has_endpoints or connection.detected is not None:
        context.announce_cluster()
        _show(context, summarize(context, is_thorough=True), findings_max=_FRONT_FINDINGS_MAX)
    else:
        output.say("front.none")
    if not connection.has_endpoints:
        output.line()
        output.say("front.then")


def _show(context: Context, report: Examination, findings_max: int | None = None) -> None:
    output = context.output
    if report.members:
        _show_members(context, report)
        _show_space(context, report.facts.members)
    _show_leftovers(context)
    _show_backups(context, report)
    shown = report.findings[:findings_max]
    output.record(*shown)
    found = findings_report(context.text, shown)
    output.show(replace(found, situation=(), result=found.situation))
    if count := len(report.findings) - len(shown):
        output.show(Report(later_steps=[NextStep.of("doctor.more", balsadm("doctor"), count=count)]))
    if report.failure is not None:
        report_failure(output, report, shown)
    output.show_next_steps()


def _show_members(context: Context, report: Examination) -> None:
    output, members = context.output, report.members
    health, summary = cluster_health(members), cluster_status(members)
    state = report.facts.state or health.state
    alarms = sorted({alarm for _, alarm in health.alarms})
    output.result.update(
        state=state.value,
        members=list(map(_json, members, report.facts.members)),
        leader=summary.leader,
        may_fail=health.can_lose,
        revision=max((member.revision for member in members if member.is_alive), default=0),
        alarms=alarms,
    )
    headline = state_headline(context.session.connection.label, report.facts, members)
    if any(finding.id == "data-lost" and finding.severity == "error" for finding in report.findings):
        headline = fault_headline(context.text, headline, SituationId.WRITES_ELSEWHERE)
    output.show(Report(situation=[headline]))
    columns = ("member", "health", "role", "version", "db-size", "endpoint")
    output.table(
        columns, [_row(context, *pair) for pair in zip(members, report.facts.members, strict=True)], header=True
    )


def _show_space(context: Context, members: Sequence[Server]) -> None:
    """The quota usage of the fullest member."""
    if limited := [member for member in members if member.quota]:
        fullest = max(limited, key=lambda member: member.size / member.quota)
        share = 100 * fullest.size // fullest.quota
        context.output.say("status.space", share=share, quota=humanize_bytes(fullest.quota))


def _show_leftovers(context: Context) -> None:
    """The size of the files that finished repairs left on this machine."""
    try:
        leftovers = of_journals(state_dir(os.environ, "repairs"), context.session.connection.title)
        size = sum(leftover.size for leftover in leftovers)
    except (OSError, Problem):
        return  # a user who cannot read the journals has run no repair
    if size >= _LEFTOVER_BYTES_MIN or (size and context.output.is_verbose):
        clean = NextStep.of("status.leftovers", balsadm("recover clean"), can_wait=True, size=humanize_bytes(size))
        context.output.show(Report(next_steps=[clean]))


def _show_backups(context: Context, report: Examination) -> None:
    first, second = report.facts.backup_health, report.facts.copy_health
    if not (targets := [health for health in (first, second) if health is not None]):
        return
    from balsad.balsadm.cli.diagnosis.status_backups import backups_report, target_fields

    output, now = context.output, datetime.now(UTC)
    output.show(backups_report(targets, now, context.text))
    output.result["targets"] = fields = [target_fields(health, now, is_copy=health is second) for health in targets]
    if first is not None and "last_proven_backup" in fields[0]:
        output.result["last_proven_backup"] = fields[0]["last_proven_backup"]
    if first is not None and "changes" in fields[0]:
        output.result["changes"] = [fields[0]["changes"]]


def _json(member: MemberStatus, facts: Server) -> dict[str, object]:
    status = member.status
    fields: dict[str, object] = {
        "name": member.name,
        "id": facts.id,
        "endpoint": member.endpoint,
        "answers": status is not None,
        "health": _health(member, facts),
    }
    if status is None:
        return fields | {"error": member.error}
    fields |= {"role": member.role, "version": status.version, "size": status.dbSize, "in_use": status.dbSizeInUse}
    return fields | {"quota": facts.quota, "applied": status.raftAppliedIndex}


def _health(member: MemberStatus, facts: Server) -> str:
    if facts.host.waits_without_data:
        return "empty"
    return "crash-loop" if facts.crashes else member.health.value


def _row(context: Context, member: MemberStatus, facts: Server) -> tuple[str | Colored, ...]:
    health = Colored(context.text(f"health.{_health(member, facts)}"), _HEALTH_COLORS.get(member.health, Color.ERROR))
    if member.status is None or not member.is_alive:
        role = context.text("role.learner") if member.member.isLearner else "-"
        return member.name, health, role, "-", "-", member.endpoint
    size = humanize_bytes(member.status.dbSize)
    return member.name, health, context.text(f"role.{member.role}"), member.status.version, size, member.endpoint
