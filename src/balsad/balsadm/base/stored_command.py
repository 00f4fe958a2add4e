"""Decodes a command that another process has written. Journals and JSON output store a command as one line."""

from __future__ import annotations

import shlex
from contextlib import suppress

from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm, chain
from balsad.balsadm.base.shell import Quoted, command_line
from balsad.balsadm.commands import declared


def decode_advice(line: str) -> Advice:
    """The inverse of `str`. A command that has selected its cluster is complete, and remains a string."""
    for separator in ("; ", " && "):
        if separator in line:
            return chain(*map(decode_advice, line.split(separator)), separator=separator)
    return decode_command(line) or line


def decode_command(line: str) -> NextCommand | None:
    """None unless the line begins with `balsadm` and a subcommand."""
    names = [name for name in declared() if f"{line} ".startswith(f"{balsadm(name)} ")]
    if not any(names):
        return None
    command = balsadm(max(names, key=len))
    rest = line.removeprefix(str(command)).lstrip()
    with suppress(ValueError):
        if command_line(*(arguments := shlex.split(rest))) == rest:
            return command.with_arguments(*arguments)
    return command.with_arguments(Quoted(rest))  # it needs a shell, as `$(printf ...)` does
