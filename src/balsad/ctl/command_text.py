"""Parser for the text format in which command trees are declared. The format resembles help output.

    lease <subcommand>  Lease related commands
      timetolive <leaseID> [options]  Get lease information  lease:time_to_live
        --keys  Get keys attached to this lease
        -w, --write-out string=simple  set the output format

Two spaces separate the columns. A command has its usage, its summary, and its function as `module:function`; a group
has no function, and its flags are those of all commands below it. A flag has its name, type and default, and its
meaning.

A line may begin with a mark:

    +   a command or flag that etcd 3.5 does not have
    !   a required flag
    =   a command whose help shows its use without "[flags]"
    |   a line of the command's description
    ~   the command is deprecated: what to use instead
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from balsad.ctl.command import Command
from balsad.ctl.flags import BOOL, STRING, STRINGS, Flag, read_value

_FLAG: Final = ("-", "+ -", "! -")
_ZEROS: Final = {BOOL: "false", STRING: "", STRINGS: ""}
"""Defaults of flags without one; a number's is 0."""


def read_commands(lines: Iterable[str], package: str) -> list[Command]:
    """The commands of a text; their modules are in `package`."""
    return [_command(head, below, package) for head, below in blocks(lines)]


def blocks(lines: Iterable[str]) -> list[tuple[str, list[str]]]:
    """Each line that is not indented, with the indented ones below it."""
    sections: list[tuple[str, list[str]]] = []
    for line in lines:
        if line.startswith("  "):
            sections[-1][1].append(line[2:])
        elif line:
            sections.append((line, []))
    return sections


def columns(line: str) -> list[str]:
    return [part.strip() for part in line.split("  ") if part]


def _command(head: str, below: list[str], package: str) -> Command:
    use, short, *function = columns(head.lstrip("+= "))
    flags = [line for line in below if line.startswith(_FLAG)]
    is_extra = head.startswith("+")
    if not function:
        rest = [line for line in below if not line.startswith(_FLAG)]
        return Command(
            use,
            short,
            persistent_flags=read_flags(flags),
            commands=lambda: read_commands(rest, package),
            extra=is_extra,
        )
    return Command(
        use,
        short,
        run=package + function[0],
        long="\n".join(line[2:] for line in below if line.startswith("|")),
        flags=lambda: read_flags(flags),
        extra=is_extra,
        deprecated=next((line[2:] for line in below if line.startswith("~")), ""),
        flags_in_use_line="= " not in head[:4],  # the mark may follow a "+ "
    )


def read_flags(lines: Iterable[str]) -> list[Flag]:
    """The flags of a text, a line each."""
    return [_flag(line) for line in lines if line]


def _flag(line: str) -> Flag:
    names, usage = columns(line.lstrip("+! "))
    shorthand, _, name = names.rpartition(", ")
    name, _, default = name.partition("=")
    name, _, kind = name.partition(" ")
    kind = kind or BOOL
    value = read_value(kind, default or _ZEROS.get(kind, "0"))
    flag = Flag(kind, name[2:], value, usage, shorthand[1:], extra=line.startswith("+"))
    flag.required = line.startswith("!")
    return flag
