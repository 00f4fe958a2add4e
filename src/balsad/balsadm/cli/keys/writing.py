"""How the commands that write old keys plan them, and show the plan and the result. operations/old_keys.py decides."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import PARTLY, Problem
from balsad.balsadm.base.redaction import redact_passwords
from balsad.balsadm.cli.keys.write_reports import (
    SourceArguments,
    cut_off_report,
    leases_report,
    objects_report,
    outcome_report,
    undo_step,
    unnoticed_report,
)
from balsad.balsadm.cli.names import shown
from balsad.balsadm.cluster.cluster_client import connect, read_quota_bytes
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.live import TXN_OPS, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.elections import open_elections
from balsad.balsadm.operations.old_keys import OldKeys, Selection, WriteOptions, stranded_findings
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.texts import Note


def _source_at(context: Context, point: str, *restore_args: str) -> SourceArguments:
    """How to select `point` in another command, with the backup flags that this command was given."""
    return SourceArguments(point, restore_args, context.given("timeline", "target", "target-option", "identity"))


def source_of_state(context: Context, point: str, old: State) -> SourceArguments:
    """How to select `old`, which `point` has given. A point such as `25s` would mean a later revision by then."""
    return _source_at(context, str(old.revision) if isinstance(old, LiveState) else point)


def source_of_restore(context: Context) -> SourceArguments:
    """The source that the command line of `restore` selects."""
    at = context.given("at")
    return _source_at(context, context.args[0] if context.args and not at else "", *context.args, *at)


def plan_old_keys(context: Context, selection: Selection, txn_ops: int = TXN_OPS) -> OldKeys:
    """Raises Problem."""
    session, flags = context.session, context.flags

    async def read_quota(member: MemberStatus) -> int | None:
        return read_quota_bytes(session.connection, member)

    options = WriteOptions(
        without_lease=flags.on("without-lease"),
        restores_leases=flags.on("restore-leases"),
        is_dry_run=flags.on("dry-run"),
        txn_ops=txn_ops,
    )
    return session.call(OldKeys.plan(session.client, selection, options, read_quota))


def show_checks(context: Context, keys: OldKeys, source: SourceArguments) -> None:
    """Add to the plan what the checks have left out, and what they warn of."""
    output = context.output
    output.result.update(leased=keys.leased_count, owners_unchecked=keys.objects.unchecked_count, written=0)
    output.result.setdefault("changed_meanwhile", [])
    output.record(*keys.left_out)
    output.show(leases_report(keys.objects.layout, keys.expired, sorted(keys.leases.held), sorted(keys.leases.run_out)))
    if kept := keys.leases.patroni_kept:
        output.show(Report(cost=[Note("finding.patroni-kept", {"count": len(kept), "keys": name_keys(kept)})]))
    if keys.unnoticed:
        # With a key that has a new holder, the flag would take that too.
        retry = None if keys.leases.held else context.repeated("--restore-leases")
        show_with_commands(context, unnoticed_report(keys.unnoticed, retry))
    show_with_commands(context, objects_report(keys.objects, source))
    show_findings(context, keys.warnings)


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


@contextmanager
def showing_result(
    context: Context, keys: OldKeys, done: Callable[[int], Note], changed_finding: str = "changed-meanwhile"
) -> Iterator[None]:
    """Around `keys.write()`: print what it has done and how to undo that, and set the exit code, also if it fails.

    `done` describes a number of written keys.
    """
    try:
        with _stopping_on_signals(keys):
            yield
    except (Problem, KeyboardInterrupt) as error:
        if keys.outcome.may_have_written:
            _show_outcome(context, keys, None, changed_finding)
            if isinstance(error, Problem):
                error.code = PARTLY
        raise
    _show_outcome(context, keys, done(len(keys.outcome.written)), changed_finding)
    if keys.leases.closed:
        with context.output.findings_as("result"):
            context.output.report(*open_elections(connect(context.session), context.output))


@contextmanager
def _stopping_on_signals(keys: OldKeys) -> Iterator[None]:
    """The first Ctrl+C waits for the running transactions, so that the count is exact. The second does not."""

    def stop(*_: object) -> None:
        keys.stop()
        for number in numbers:
            signal.signal(number, signal.default_int_handler)

    is_main = threading.current_thread() is threading.main_thread()
    wanted = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP) if is_main else ()
    numbers = [number for number in wanted if signal.getsignal(number) in (signal.SIG_DFL, signal.default_int_handler)]
    with ExitStack() as handlers:
        for number in numbers:
            previous_handler = signal.signal(number, stop)
            handlers.callback(signal.signal, number, previous_handler)
        yield


def _show_outcome(context: Context, keys: OldKeys, done: Note | None, changed_finding: str) -> None:
    """`done` is None if the writes were cut off."""
    output, outcome, layout = context.output, keys.outcome, keys.objects.layout
    output.result["written"] = len(outcome.written)
    if done is None:
        output.result["unconfirmed"] = sorted(outcome.unconfirmed)
        output.show(cut_off_report(layout, outcome, keys.count))
    else:
        output.show(outcome_report(layout, outcome, done))
    record_changed(context, changed_finding, sorted(outcome.changed))
    output.record(*stranded_findings(layout, outcome.stranded))
    if outcome.stranded:
        output.code = PARTLY
    for key in outcome.vanished:
        output.record(Finding(id="object-vanished", severity="error", about=shown(key), remedy=""))
    if keys.may_be_cached:
        output.show(Report(next_steps=[NextStep(Note("clients.after-rollback", {}))]))
    if (undo := keys.undo) is not None:
        step = undo_step(undo, can_wait=bool(keys.objects.objects))  # it follows a restart of Kubernetes' controllers
        output.result["undo"] = redact_passwords(output.advice(step.command))
        show_with_commands(context, Report(next_steps=[step]))


def record_changed(context: Context, finding: str, keys: Sequence[bytes]) -> None:
    """Add skipped keys to the JSON object, and set the exit code."""
    output = context.output
    recorded = output.result.setdefault("changed_meanwhile", [])
    assert isinstance(recorded, list)
    recorded += keys
    output.record(*(Finding(id=finding, about=shown(key), remedy="") for key in keys))
    if keys:
        output.code = PARTLY
