"""Resumes or abandons an interrupted operation."""

from __future__ import annotations

import os
from contextlib import suppress

from balsad.balsadm.base.journal import unfinished
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir, state_root
from balsad.balsadm.base.stored_command import decode_command
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.hosts.tls_move import forget_move
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.delegation import DelegatedContext
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.engine.abandon import locked_hosts
from balsad.balsadm.operations.engine.steps import COMMAND_LINE
from balsad.balsadm.output.report import Report
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.texts import Note


def resume_operation(launcher: Launcher) -> None:
    context = launcher.context
    runner, timeout = launcher.make_runner(), context.flag("timeout")
    if (journal := runner.interrupted) is not None:
        runner.resume(
            journal, timeout_s=parse_duration(timeout) if timeout else None, is_dry_run=context.flags.on("dry-run")
        )
    else:
        _report_none(context)


def abandon_operation(launcher: Launcher) -> None:
    context = launcher.context
    runner = launcher.make_runner()
    if (journal := runner.interrupted) is not None:
        commands = runner.abandon(journal)
        if isinstance(context, DelegatedContext):  # `recover` is already running
            commands = [command for command in commands if command != RECOVER]
        elif journal.facts.get("kind") == "secure":  # or `recover` would finish it from the hosts' records
            forget_move(locked_hosts(journal))
        context.output.suggest(commands)
    else:
        _report_none(context)


def interrupted_creation() -> NextCommand | None:
    """The command that resumes an interrupted `cluster create`, whose cluster may not be in the cluster file yet."""
    with suppress(OSError):  # the survey reports journals that cannot be read
        for journal in unfinished(os.path.join(state_root(os.environ), "repairs")):
            if journal.facts.get("kind") == "cluster-create" and not journal.is_held:
                return decode_command(journal.facts.get(COMMAND_LINE) or "")
    return None


def _report_none(context: Context) -> None:
    directory = state_dir(os.environ, "repairs")
    others = sorted({journal.cluster for journal in unfinished(directory)})
    if others:
        raise Problem("repair-of-another", code=USAGE, name=context.session.connection.title, known=", ".join(others))
    context.output.show(Report(result=[Note("recover.none", {})]))
