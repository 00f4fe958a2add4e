"""Points in history on a command line: the flags that select one, and the command that names another.

A *point* is a state of the keys, selected with --at, --from or --to. If the requested point cannot be had without a
loss, the refusal suggests a command for one that can. `_command_for` builds that from the present command line.
"""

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
    """Collect what the package `history` needs to open a point for this command.

    Raises Problem if --timeline would be ignored, because the command names no point and so reads the running cluster.
    """
    # The values of those point flags that this command has. Each is empty unless it was given.
    points = [context.flag(name) for name in _POINT_FLAGS if name in context.flags.flags]
    reads_backups = context.name.startswith(("restore", "recover")) or bool(context.flag("backup"))
    if context.flag("timeline") and points and not any(points) and not reads_backups:
        raise Problem("timeline-without-point", code=USAGE)
    root = context.flag("etcd-prefix") if "etcd-prefix" in context.flags.flags else ROOT
    return Sources(context.session, context.backups, context.output, partial(_command_for, context), root.rstrip("/"))


def _command_for(context: Context, point: RestorePoint | int, given: str, target: str) -> str:
    """Return the command line that uses `point`: a revision of the running cluster, or a point in the backups.

    `given` is the text with which the user has named the original point. The result is this command with that text
    replaced. For `restore`, or if `given` is empty, it is a `restore` command instead. `target` is added as --target
    unless it is empty. The web UI gets only the name of the point.
    """
    is_restore = context.name == "restore" or not given
    # A point is named by `users_base`: the full backup that supplies its users and roles.
    source = str(point) if isinstance(point, int) else f"backup:{point.chain.users_base.name}@{point.revision}"
    if context.name in ("ui", "demo"):
        return source  # The user enters it in a form.
    # The flags to repeat. Without `given`, the result is another command, which shares only the connection's flags.
    names = [name for name in context.flags.flags if name not in _NOT_REPEATED and (given or name in CONNECTION)]
    if isinstance(point, int) or not is_restore:
        words = ["balsadm", *context.name.split(), *context.args]
    else:
        words = ["balsadm", "restore", point.chain.users_base.name]
        if point.revision != point.chain.users_base.revision:
            words += ["--at", str(point.revision)]
    for argument in context.given(*names):
        flag, _, value = argument.partition("=")
        if flag == "--user":  # without its password
            words.append(f"{flag}={value.partition(':')[0]}")
        elif flag.removeprefix("--") not in _POINT_FLAGS:
            words.append(argument)
        elif not is_restore:  # a point flag, of which only the refused one changes; `restore` has its point already
            words.append(f"{flag}={source if value == given else value}")
    return command_line(*words) + (f" --target={quote(target)}" if target else "")
