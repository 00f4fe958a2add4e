"""`balsadm doctor [CHECK...]`: present and impending problems of a cluster, each with its remedy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import FAILED, USAGE, unknown
from balsad.balsadm.cluster.members import cluster_health, cluster_status
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.doctor.checks import CHECKS, HOSTS, RESOURCES, with_way_out_first
from balsad.balsadm.doctor.health import Report, examine
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.survey.logs.member_log import say_diagnoses
from balsad.balsadm.survey.readings.cluster import Facts, Unread
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.member_condition import Answers, Condition

_STATE_COLORS: Final = {
    ClusterState.HEALTHY: Color.GOOD,
    ClusterState.SINGLE: Color.GOOD,
    ClusterState.DEGRADED: Color.WARNING,
    ClusterState.AT_RISK: Color.WARNING,
    ClusterState.PARTLY_VISIBLE: Color.WARNING,
}


def run(context: Context) -> None:
    ids, output, connection = context.args, context.output, context.session.connection
    for check_id in ids:
        if check_id not in CHECKS:
            raise unknown("unknown-check", check_id, CHECKS)
    context.announce_cluster()
    if not connection.is_named and connection.detected is None:
        output.say("doctor.local" if connection.cluster is None else "doctor.default", name=connection.title)
    inspects_hosts = bool(ids) or not context.flags.on("skip-hosts")
    report = examine(context, ids, inspects_hosts=inspects_hosts, root=context.flag("root") or "/")
    if not ids:
        situation = situations(report.facts)[0]
        output.result["situation"] = situation.id.value
        report = replace(report, findings=with_way_out_first(report.findings, situation))
    unread = {source.source for source in report.facts.unread} | (set() if inspects_hosts else {HOSTS})
    not_checked = [id for id in ids or CHECKS if not report.members or unread.intersection(CHECKS[id].needs)]
    output.result.update(checks=list(ids or CHECKS), not_checked=not_checked)
    output.result["members"] = names = [member.name for member in report.facts.members]
    if names and connection.detected is not None:
        output.say("doctor.members", members=", ".join(names))
    output.result["unread"] = [
        {"source": unread.source, "about": unread.about, "reason": unread.reason} for unread in report.facts.unread
    ]
    output.report(*report.findings)
    output.result["diagnoses"] = [asdict(diagnosis) for diagnosis in report.facts.diagnoses]
    shown = [own for own in report.facts.diagnoses if own.log_line or own.error or not own.running]
    say_diagnoses(output, shown, has_way_out=any("situation" in own.facts and own.remedy for own in report.findings))
    say_unread(output, report.facts, report.facts.unread)
    if report.facts.are_copies_read:
        from balsad.balsadm.cli.diagnosis.possible_losses import note_possible_losses

        note_possible_losses(output, report.facts.copies)
    say_redundancy(context, report)
    if report.failure is not None:
        report_failure(output, report, report.findings)
    elif any(finding.id != "flags-ignored" for finding in report.findings):  # packaged units have such defaults
        output.code = FAILED
    elif not_checked:
        passed = len(ids or CHECKS) - len(not_checked)
        output.say("doctor.incomplete", name=connection.label, count=passed, unchecked=len(not_checked))
        output.code = FAILED if ids else 0  # a check that was asked for by name has not been observed to hold
    else:
        output.say("doctor.passed" if ids else "doctor.well", name=connection.label, count=len(ids or CHECKS))


def say_unread(output: Output, facts: Facts, unread: Sequence[Unread]) -> None:
    """Say what was not checked, in one line for each source and reason."""
    subjects: dict[tuple[str, str], list[str]] = {}
    unread_hosts = {item.about for item in unread if item.source == HOSTS}
    for item in dict.fromkeys(unread):
        if item.source == RESOURCES and item.about in unread_hosts:
            continue  # the line about its host says why
        subjects.setdefault((item.source, item.reason), []).append(item.about)
    for (source, reason), names in subjects.items():
        about = ", ".join(names)
        if source == "copies":
            output.note("copy.skipped", name=about, reason=reason)
        else:
            output.note("doctor.unread", source=output.text(f"source.{source}"), about=about, reason=reason)
    if any(failure.needs_login for failure in facts.unknown_hashes.values()):
        output.note("doctor.hashes-need-user")


def say_state(context: Context, report: Report) -> None:
    """The verdict on the cluster, in one sentence."""
    health, summary = cluster_health(report.members), cluster_status(report.members)
    state = report.facts.state or health.state
    if state is ClusterState.NO_QUORUM and Case(report.facts, Answers()).have_quorum(Condition.NOT_LISTENING):
        state = ClusterState.UNKNOWN  # a firewall may reject only this machine
    context.output.say_in(
        _STATE_COLORS.get(state, Color.ERROR),
        f"status.{state}",
        name=context.session.connection.label,
        alive=health.healthy_voters,
        count=health.voters,
        may_fail=health.can_lose,
        leader=summary.leader or "-",
        alarms=", ".join(sorted({alarm for _, alarm in health.alarms})),
    )


def say_redundancy(context: Context, report: Report) -> None:
    """Two voters are less available than one. It is no finding, because a cluster may be that small on purpose."""
    members = report.facts.members
    if len(members) == len(report.facts.voters) == 2 and all(member.is_alive for member in members):
        command = context.output.advice("balsadm member add NAME --host HOST")
        context.output.say("doctor.two-voters", command=command)


def report_failure(output: Output, report: Report, findings: Sequence[Finding]) -> None:
    """Report that no endpoint responded; in JSON, as a symptom of the finding that explains the outage."""
    failure = report.failure
    assert failure is not None
    text_id = "survey.rejected" if failure.id == "unreachable" and failure.code == USAGE else f"survey.{failure.id}"
    if text_id not in output.text:
        output.fail(failure)
    else:  # the problem's own message sends other commands here
        output.record_failure(failure)
        output.note(text_id, **failure.facts)
        if report.facts.refused_access is not None:
            ATTENDANCE.note_refusals()
        elif not report.members and failure.code != USAGE:
            reason = report.facts.local_obstacle
            output.note("situation.not-startable" if reason else "situation.not-found", reason=reason)
    for finding in findings:
        if any(part.id == "no-leader" for part in (finding, *finding.symptoms)):
            output.findings[-1]["cause"] = {"id": finding.id, "about": finding.about}
