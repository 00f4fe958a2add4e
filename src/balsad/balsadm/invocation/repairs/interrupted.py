"""Resumes or abandons an interrupted operation."""

from __future__ import annotations

import os

from balsad.balsadm.base.journal import unfinished
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.output.report import Report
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
        runner.abandon(journal)
    else:
        _report_none(context)


def _report_none(context: Context) -> None:
    directory = state_dir(os.environ, "repairs")
    others = sorted({journal.cluster for journal in unfinished(directory)})
    if others:
        raise Problem("repair-of-another", code=USAGE, name=context.session.connection.title, known=", ".join(others))
    context.output.show(Report(result=[Note("recover.none", {})]))
