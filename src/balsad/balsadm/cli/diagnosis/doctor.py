"""`balsadm doctor [CHECK...]`: present and impending problems of a cluster, each with its remedy.

`examine` reads the facts and runs the checks; this module prints its `Examination`. A *finding* is the result of one
check. The *situation* is what `balsadm recover` would conclude from the same facts, and the *way out* is the command
that repairs it. An `Unread` is a source of facts that could not be read.

The usual message of some problems advises running `doctor`. Here, they use the text `survey.ID` instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import FAILED, USAGE, NoResponse, Problem, Unreachable, unknown
from balsad.balsadm.cli.diagnosis.health_report import (
    fault_headline,
    findings_report,
    quoted_lines,
    redundancy_steps,
    state_headline,
    with_exit_lines,
)
from balsad.balsadm.doctor.checks import CHECKS, HOSTS, RESOURCES, with_way_out_first
from balsad.balsadm.doctor.health import Examination, examine
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import Faults, Headline, Indented, NextStep, Report
from balsad.balsadm.survey.readings.cluster import Facts, Unread
from balsad.balsadm.survey.table.situation import RECOVER, Situation, SituationId
from balsad.balsadm.texts import Note, Texts


def run(context: Context) -> None:
    """Run the named checks, or all. Only a run of all checks also names the situation and its repair."""
    from balsad.balsadm.survey.situations import situations

    ids, output, connection = context.args, context.output, context.session.connection
    for check_id in ids:
        if check_id not in CHECKS:
            raise unknown("unknown-check", check_id, CHECKS)
    context.announce_cluster()
    # The operator has selected no cluster, and none was detected: say which one is used by default.
    if not connection.is_named and connection.detected is None:
        output.say("doctor.local" if connection.cluster is None else "doctor.default", name=connection.title)
    inspects_hosts = bool(ids) or not context.flags.on("skip-hosts")
    try:
        report = _examine_twice(context, inspects_hosts=inspects_hosts)
    except Problem as problem:
        # A usage error, or a problem without a text `survey.ID`, is printed as by any other command.
        if f"survey.{problem.id}" not in context.text or problem.code == USAGE:
            raise
        output.record_failure(problem)  # sets the exit code and the JSON result, and prints nothing
        output.note(f"survey.{problem.id}", **problem.facts)
        output.suggest([RECOVER.with_arguments("--dry-run")])
        return
    situation = Situation(SituationId.UNEXPLAINED) if ids else situations(report.facts)[0]
    if not ids:
        output.result["situation"] = situation.id.value
        report = replace(report, findings=with_way_out_first(report.findings, situation))
    not_checked = _unchecked(ids or list(CHECKS), report, inspects_hosts=inspects_hosts)
    output.result.update(checks=list(ids or CHECKS), not_checked=not_checked)
    _show_examination(context, report, situation)
    _conclude(context, report, not_checked)


def _unchecked(ids: Sequence[str], report: Examination, *, inspects_hosts: bool) -> list[str]:
    """The checks whose facts could not be read; all of them if no member was found."""
    unread = {source.source for source in report.facts.unread}
    if not inspects_hosts:
        unread.add(HOSTS)
    return [id for id in ids if not report.members or unread.intersection(CHECKS[id].needs)]


def _show_examination(context: Context, report: Examination, situation: Situation) -> None:
    """Print the findings, what could not be read and possible losses, and add them to the JSON result."""
    ids, output, connection = context.args, context.output, context.session.connection
    output.result["members"] = names = [member.name for member in report.facts.members]
    if names and connection.detected is not None:
        output.say_detail("doctor.members", members=", ".join(names))
    output.result["unread"] = [
        {"source": unread.source, "about": unread.about, "reason": unread.reason} for unread in report.facts.unread
    ]
    output.record(*report.findings)
    output.result["diagnoses"] = [asdict(diagnosis) for diagnosis in report.facts.diagnoses]
    state = state_headline(connection.label, report.facts, report.members)
    # A brief run of all checks that finds an error with a repair leaves out other advice, to end with that repair.
    only_repair = not (ids or output.shows_details) and needs_repair(report.findings)
    output.show(doctor_report(context.text, state, report.facts, report.findings, situation, only_repair=only_repair))
    say_unread(output, report.facts, report.facts.unread, only_repair=only_repair)
    if report.facts.are_copies_read:
        from balsad.balsadm.cli.diagnosis.possible_losses import note_possible_losses, note_replaced_data

        note_possible_losses(output, report.facts.copies)
        note_replaced_data(output, report.facts)


def _conclude(context: Context, report: Examination, not_checked: Sequence[str]) -> None:
    """Set the exit code, and print the closing line unless a warning or an error was found."""
    ids, output, connection = context.args, context.output, context.session.connection
    if report.failure is not None:
        report_failure(output, report, report.findings)
    elif any(own.severity != "info" for finding in report.findings for own in (finding, *finding.symptoms)):
        output.code = FAILED
    elif not_checked:
        passed = len(ids or CHECKS) - len(not_checked)
        output.say("doctor.incomplete", name=connection.label, count=passed, unchecked=len(not_checked))
        output.code = FAILED if ids else 0  # a check that was asked for by name has not been observed to hold
    else:
        output.say("doctor.passed" if ids else "doctor.well", name=connection.label, count=len(ids or CHECKS))


def _examine_twice(context: Context, *, inspects_hosts: bool) -> Examination:
    """Run the checks, and again if one times out: a member has then died, and the second survey finds out why."""
    run_checks = partial(
        examine, context, context.args, inspects_hosts=inspects_hosts, root=context.flag("root") or "/"
    )
    with suppress(NoResponse):
        return run_checks()
    return run_checks()


def needs_repair(findings: Sequence[Finding]) -> bool:
    """Whether one of the findings is an error for which the survey has a repair command."""
    return any(finding.severity == "error" and _names_repair(finding) for finding in findings)


def _names_repair(finding: Finding) -> bool:
    """Whether the finding describes a situation of the survey, and has the command that repairs it."""
    return "situation" in finding.facts and bool(finding.remedy)


def doctor_report(
    texts: Texts,
    state: Headline,
    facts: Facts,
    findings: Sequence[Finding],
    situation: Situation,
    *,
    only_repair: bool = False,
) -> Report:
    """The findings, below the verdict if one of them is an error.

    `state` is the cluster's state in one line. `only_repair` leaves out the remedies of the warnings, so that the
    output ends with the repair.
    """
    from balsad.balsadm.survey.logs.member_log import describe_diagnoses  # late: `status` imports this module

    found = findings_report(texts, findings, situation.copies)
    lines = with_exit_lines(found.situation, facts, findings)
    if situation.copies and facts.are_copies_read:
        from balsad.balsadm.cli.diagnosis.copy_report import describe_copies  # late: `status` imports this module

        lines += describe_copies(facts.copies, situation.copies)
    # These steps bring back single Kubernetes objects from the first competing copy.
    objects = situation.objects.next_steps(situation.members[0]) if situation.objects else ()
    has_way_out = any(map(_names_repair, findings))
    if facts.members and (has_way_out or any(finding.severity == "error" for finding in findings)):
        lines.insert(0, fault_headline(texts, state, situation.id))
    # Add what the members' hosts show, if that is a log line, an error or a stopped process.
    diagnoses = [member for member in facts.diagnoses if member.log_line or member.error or not member.running]
    steps = [*objects, *found.next_steps]
    for item in describe_diagnoses(diagnoses, has_way_out=has_way_out, known=quoted_lines(findings)):
        if isinstance(item, Indented) and isinstance(item.item, NextStep):  # the way out comes before a log's advice
            steps.append(item.item)
        elif item not in lines:
            lines.append(item)

    later = found.later_steps
    # List the warnings in one block, without their remedies.
    if only_repair and (warnings := [step for step in later if isinstance(step, Finding)]):
        parts = [part for warning in warnings for part in (warning, *warning.symptoms)]
        lines += [Note("doctor.can-wait", {}), Indented(Faults(parts))]
        later = [step for step in later if not isinstance(step, Finding)]
    return Report(situation=lines, next_steps=steps, later_steps=[*later, *redundancy_steps(facts)])


def say_unread(output: Output, facts: Facts, unread: Sequence[Unread], *, only_repair: bool = False) -> None:
    """Say what was not checked, in one line for each source and reason.

    The line about an optional check comes among the later steps. With `only_repair`, it is a brief note instead.
    """
    # By source and reason: the members, paths or URLs that were not read.
    subjects: dict[tuple[str, str], list[str]] = {}
    unread_hosts = {item.about for item in unread if item.source == HOSTS}
    for item in dict.fromkeys(unread):
        if item.is_replaced_data:
            continue  # the data from before a restore by hand was not found, which `note_replaced_data` reports
        if item.source == RESOURCES and item.about in unread_hosts:
            continue  # the line about its host says why
        subjects.setdefault((item.source, item.reason), []).append(item.about)
    # A source is optional if it has not failed, but was skipped or is not configured. Its reason then ends with the
    # command that enables it.
    optional = {
        (item.source, item.reason) for item in unread if item.source in ("backups", "hashes") and not item.is_fault
    }
    for (source, reason), names in subjects.items():
        # `join` would turn an `UnnamedCluster`, which messages show as "the cluster", into a plain string.
        about = names[0] if len(names) == 1 else ", ".join(names)
        fields = {"source": output.text(f"source.{source}"), "about": about, "reason": reason}
        if source == "copies":
            output.note("copy.skipped", name=about, reason=reason)
        elif (source, reason) in optional and only_repair:
            output.show(Report(situation=[Note("doctor.unread-brief", fields)]))
        elif (source, reason) in optional and output.format != "json":
            output.show(Report(later_steps=[NextStep(Note("doctor.unread", fields))]))
        else:
            output.note("doctor.unread", **fields)
    if any(failure.needs_login for failure in facts.unknown_hashes.values()):
        output.note("doctor.hashes-need-user")


def report_failure(output: Output, report: Examination, findings: Sequence[Finding]) -> None:
    """Report that no endpoint responded; in JSON, as a symptom of the finding that explains the outage."""
    failure = report.failure
    assert failure is not None
    text_id = (
        "survey.rejected" if isinstance(failure, Unreachable) and failure.code == USAGE else f"survey.{failure.id}"
    )
    if text_id not in output.text:
        output.fail(failure)
    else:  # the problem's usual message would advise `doctor`
        output.record_failure(failure)
        output.note(text_id, **failure.facts)
        if report.facts.refused_access is not None:
            ATTENDANCE.note_refusals()  # prints the hosts that have refused ssh or sudo
        elif not report.members and failure.code != USAGE:
            reason = report.facts.local_obstacle  # why the member on this machine cannot start, if that is known
            output.note("situation.not-startable" if reason else "situation.not-found", reason=reason)
    for finding in findings:
        if any(part.id == "no-leader" for part in (finding, *finding.symptoms)):
            # The last finding of the JSON output is the failure that was recorded above.
            output.findings[-1]["cause"] = {"id": finding.id, "about": finding.about}
