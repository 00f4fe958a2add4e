"""Points in history on a command line: the flags that select one, and the command that names another."""

from __future__ import annotations

from functools import partial
from typing import Final

from balsad.balsadm.backup.restore_points.outcomes import (
    RestorePoint,
)
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.history.kubernetes.objects import ROOT
from balsad.balsadm.history.opening.sources import Sources
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import CONNECTION

_POINT_FLAGS: Final = ("at", "from", "to")
_NOT_REPEATED: Final = ("timeline", "yes", "password")
"""Flags that are left out of the command that accepts a loss."""


def make_sources(context: Context) -> Sources:
    """Raises Problem if a command would read the running cluster although it selects a timeline."""
    points = [context.flag(name) for name in _POINT_FLAGS if name in context.flags.flags]
    reads_backups = context.name.startswith(("restore", "recover")) or bool(context.flag("backup"))
    if context.flag("timeline") and points and not any(points) and not reads_backups:
        raise Problem("timeline-without-point", code=USAGE)
    root = context.flag("etcd-prefix") if "etcd-prefix" in context.flags.flags else ROOT
    return Sources(context.session, context.backups, context.output, partial(_command_for, context), root.rstrip("/"))


def _command_for(context: Context, point: RestorePoint | int, given: str, target: str) -> str:
    """This command again with the point named explicitly; without `given`, a restore command."""
    is_restore = context.name == "restore" or not given
    source = str(point) if isinstance(point, int) else f"backup:{point.chain.users_base.name}@{point.revision}"
    if context.name in ("ui", "demo"):
        return source  # The user enters it in a form.
    names = [name for name in context.flags.flags if name not in _NOT_REPEATED and (given or name in CONNECTION)]
    if isinstance(point, int) or not is_restore:
        words = ["balsadm", *context.name.split(), *context.args]
    else:
        words = ["balsadm", "restore", point.chain.users_base.name]
        if point.revision != point.chain.users_base.revision:
            words += ["--at", str(point.revision)]
    for argument in context.given(*names):
        flag, _, value = argument.partition("=")
        if flag == "--user":
            words.append(f"{flag}={value.partition(':')[0]}")
        elif flag.removeprefix("--") not in _POINT_FLAGS:
            words.append(argument)
        elif not is_restore:
            words.append(f"{flag}={source if value == given else value}")
    return command_line(*words) + (f" --target={quote(target)}" if target else "")
