"""`balsadm doctor [CHECK...]`: present and impending problems of a cluster, each with its remedy."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import FAILED, Problem, unknown
from balsad.balsadm.doctor.checks import CHECKS
from balsad.balsadm.doctor.health import examine
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.printer import Output


def run(context: Context) -> None:
    ids, output, connection = context.args, context.output, context.session.connection
    for check_id in ids:
        if check_id not in CHECKS:
            raise unknown("unknown-check", check_id, CHECKS)
    if not connection.is_named:
        output.say("doctor.local" if connection.cluster is None else "doctor.default", name=connection.title)
    report = examine(
        context, ids, inspects_hosts=bool(ids) or not context.flags.on("skip-hosts"), root=context.flag("root") or "/"
    )
    output.result["checks"] = list(ids or CHECKS)
    output.result["unread"] = [
        {"source": unread.source, "about": unread.about, "reason": unread.reason} for unread in report.facts.unread
    ]
    output.report(*report.findings)
    output.result["diagnoses"] = [asdict(diagnosis) for diagnosis in report.facts.diagnoses]
    for diagnosis in report.facts.diagnoses:
        diagnosis.say(output)
    for unread in report.facts.unread:
        source = context.text(f"source.{unread.source}")
        output.note("doctor.unread", source=source, about=unread.about, reason=unread.reason)
    if report.failure is not None:
        report_failure(output, report.failure, report.findings)
    elif report.findings:
        output.code = FAILED
    else:
        is_complete = not ids and not report.facts.unread
        output.say("doctor.well" if is_complete else "doctor.passed", name=connection.title, count=len(ids or CHECKS))


def report_failure(output: Output, failure: Problem, findings: Sequence[Finding]) -> None:
    """Report that no endpoint responded; in JSON, as a symptom of the finding that explains the outage."""
    output.fail(failure)
    for finding in findings:
        if any(part.id == "no-leader" for part in (finding, *finding.symptoms)):
            output.findings[-1]["cause"] = {"id": finding.id, "about": finding.about}
