"""What all commands that write old keys do before the question, and after the writes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import PARTLY
from balsad.balsadm.base.redaction import redact_passwords
from balsad.balsadm.cli.keys.write_reports import Source, objects_report, outcome_report
from balsad.balsadm.cli.names import shown
from balsad.balsadm.history import LiveState, State
from balsad.balsadm.history.object_layout import VOLUMES, ObjectLayout
from balsad.balsadm.history.object_plan import ObjectPlan
from balsad.balsadm.history.object_writer import Outcome
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.write_quota import require_room
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.texts import Note


def source_at(context: Context, point: str, *restore_args: str) -> Source:
    return Source(point, restore_args, context.given("timeline", "target", "target-option", "identity"))


def source_of_restore(context: Context) -> Source:
    """The source that the command line of `restore` selects."""
    at = context.given("at")
    return source_at(context, context.args[0] if context.args and not at else "", *context.args, *at)


def check_quota(context: Context, old: State, sizes: Sequence[int]) -> None:
    """Raises Problem."""
    needs_history, is_dry_run = isinstance(old, LiveState), context.flags.on("dry-run")
    show_findings(context, require_room(context.session, sizes, needs_history=needs_history, is_dry_run=is_dry_run))


def show_findings(context: Context, findings: Sequence[Finding]) -> None:
    """Add findings to the cost of the plan."""
    context.output.record(*findings)
    context.output.show(Report(cost=list(map(context.output.as_typed, findings))))


def show_with_commands(context: Context, report: Report) -> None:
    """Show a report, and add its commands to the JSON object."""
    output = context.output
    output.show(report)
    commands = [step.command for step in report.next_steps if isinstance(step, NextStep) and step.command]
    recorded = output.result.setdefault("commands", [])
    assert isinstance(recorded, list)
    recorded += [redact_passwords(output.advice(command)) for command in commands]


def show_objects(context: Context, plan: ObjectPlan, source: Source) -> None:
    """Name the objects that are left out."""
    show_with_commands(context, objects_report(plan, source))
    context.output.result["owners_unchecked"] = plan.unchecked_count
    _record_stranded(context, plan.layout, plan.stranded)
    for key, claim in plan.claim_owners.items():
        context.output.record(Finding(id="owns-claim", about=shown(key), remedy="", facts={"claim": shown(claim)}))


def show_outcome(
    context: Context, layout: ObjectLayout, outcome: Outcome, done: Note, changed_finding: str = "changed-meanwhile"
) -> None:
    """Print the result, and set the exit code."""
    output = context.output
    output.show(outcome_report(layout, outcome, done))
    record_changed(context, changed_finding, sorted(outcome.changed))
    _record_stranded(context, layout, outcome.stranded)
    if outcome.stranded:
        output.code = PARTLY
    for key in outcome.vanished:
        output.record(Finding(id="object-vanished", severity="error", about=shown(key), remedy=""))


def record_changed(context: Context, finding: str, keys: Sequence[bytes]) -> None:
    """Add skipped keys to the JSON object, and set the exit code."""
    output = context.output
    recorded = output.result.setdefault("changed_meanwhile", [])
    assert isinstance(recorded, list)
    recorded += keys
    output.record(*(Finding(id=finding, about=shown(key), remedy="") for key in keys))
    if keys:
        output.code = PARTLY


def record_leased(context: Context, keys: Sequence[bytes]) -> None:
    context.output.result["leased"] = len(keys)
    if keys:
        context.output.record(Finding(id="leased-keys", remedy="--without-lease", facts={"count": len(keys)}))


def _record_stranded(context: Context, layout: ObjectLayout, stranded: Mapping[bytes, bytes]) -> None:
    for key, lacking in stranded.items():
        if layout.directory(key) == VOLUMES:
            name, claim = layout.place(key)[1], "/".join(layout.place(lacking))
            finding = Finding(id="volume-unclaimed", about=name, remedy="", facts={"claim": claim})
        else:
            finding = Finding(id="object-left-out", about=shown(key), remedy="", facts={"lacks": shown(lacking)})
        context.output.record(finding)
