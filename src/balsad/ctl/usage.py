"""Help texts: etcdctl's own layout, and cobra's for etcdutl.

Each is that of etcd 3.5, followed by a section for the commands and flags that 3.5 does not have.

Those commands and flags are marked as `extra`.
"""

from __future__ import annotations

from typing import Final

from balsad.base.go.quote import quote_go
from balsad.ctl.command import Command
from balsad.ctl.console import Console
from balsad.ctl.flags import BOOL, INT64, STRING, STRINGS, Flag, FlagSet
from balsad.ctl.tabwriter import align
from balsad.ctl.versions import API_VERSION, VERSION

_VALUE_NAMES: Final = {STRINGS: "strings", INT64: "int"}
_BEYOND: Final = "beyond etcd 3.5"


def etcdctl_usage(command: Command, console: Console, is_error: bool) -> None:
    """Help in etcdctl's layout, on standard output even after an error. Source: etcd pkg/cobrautl/help.go."""
    name = _name_below_root(command)
    out = ["NAME:", f"\t{name} - {command.short}", "", "USAGE:", f"\t{command.use_line}"]
    if command.parent is None:
        out += ["", "VERSION:", f"\t{VERSION}"]
    if command.commands:
        out += ["", "API VERSION:", f"\t{API_VERSION}", "", "", "COMMANDS:"]
        out += [f"\t{_name_below(below, command)}\t{below.short}" for below in _all_below(command) if below.run]
    if command.long:
        out += ["", "DESCRIPTION:"]
        out += [f"\t{line}" for line in command.long.strip("\n\t ").split("\n")]
    local = command.local_flags
    if local.flags:
        out += ["", "OPTIONS:", *_etcdctl_flags(local)]
    inherited = command.inherited_flags
    if inherited.flags:
        out += ["", "GLOBAL OPTIONS:", *_etcdctl_flags(inherited)]
    if not is_error:
        out += _beyond(command)
    console.write(align("\n".join(out) + "\n\n").encode())


def _beyond(command: Command) -> list[str]:
    """Return the sections for extra commands and flags, in etcdctl's layout."""
    out = []
    extra = [
        f"\t{_name_below(child, command)}\t{child.short}"
        for below in _extra_commands(command)
        for child in (below, *_all_below(below))
        if child.run
    ]
    if extra:
        out += ["", f"COMMANDS {_BEYOND.upper()}:", *extra]
    extra = _etcdctl_flags(command.local_flags, extra=True)
    if extra:
        out += ["", f"OPTIONS {_BEYOND.upper()}:", *extra]
    return out


def _name_below_root(command: Command) -> str:
    return command.name if command.parent is None else _name_below(command, command.root)


def _name_below(command: Command, above: Command) -> str:
    """Return a command's path without `above` and its ancestors: `member add` below the root."""
    names = [command.name]
    while command.parent is not None and command.parent is not above:
        command = command.parent
        names.insert(0, command.name)
    return " ".join(names)


def _all_below(command: Command) -> list[Command]:
    """Return all descendants that are not hidden, depth first and sorted by name."""
    descendants: list[Command] = []
    for below in command.sorted_commands:
        if not below.hidden:
            descendants += [below, *_all_below(below)]
    return descendants


def _extra_commands(command: Command) -> list[Command]:
    return [below for below in command.sorted_commands if below.extra]


def _etcdctl_flags(flags: FlagSet, *, extra: bool = False) -> list[str]:
    lines = []
    for flag in _listed(flags, extra=extra):
        line = f"  -{flag.shorthand}, --{flag.name}" if flag.shorthand else f"      --{flag.name}"
        value = quote_go(flag.default) if flag.kind == STRING else flag.default
        line += f"[={value}]" if flag.kind == BOOL else f"={value}"
        lines.append(f"{line}\t{flag.usage}")
    return lines


def _listed(flags: FlagSet, *, extra: bool = False) -> list[Flag]:
    """Return the flags of etcd 3.5, sorted by name; with `extra`, the other flags instead."""
    return [flag for flag in flags.in_order() if flag.extra == extra]


def cobra_usage(command: Command, console: Console, is_error: bool) -> None:
    """Help in cobra's default layout; it goes to standard error after an error."""
    out = [*([command.long.strip(), ""] if command.extra and command.long else []), "Usage:"]
    available = [below for below in command.sorted_commands if below.is_available or below.name == "help"]
    has_subcommands = any(below.is_available for below in command.commands)
    if command.run:
        out.append(f"  {command.use_line}")
    if has_subcommands:
        out += [f"  {command.path} [command]", "", "Available Commands:"]
        padding = max([11, *(len(below.name) for below in command.commands)])
        out += [f"  {below.name:<{padding}} {below.short}" for below in available]
    local = command.local_flags
    if local.flags:
        out += ["", "Flags:", *cobra_flags(_listed(local))]
    inherited = command.inherited_flags
    if inherited.flags:
        out += ["", "Global Flags:", *cobra_flags(_listed(inherited))]
    if has_subcommands:
        out += ["", f'Use "{command.path} [command] --help" for more information about a command.']
    extra = [] if is_error else _extra_commands(command)
    if extra:
        padding = max(11, *(len(below.name) for below in extra))
        out += ["", f"Commands {_BEYOND}:", *(f"  {below.name:<{padding}} {below.short}" for below in extra)]
    lines = cobra_flags(_listed(command.local_flags, extra=True))
    if lines and not is_error:
        out += ["", f"Flags {_BEYOND}:", *lines]
    text = "\n".join(out)
    if is_error:
        console.error(text)
    else:
        console.print(text)


def cobra_flags(flags: list[Flag]) -> list[str]:
    """A line for each flag."""
    left = []
    right = []
    for flag in flags:
        line = f"  -{flag.shorthand}, --{flag.name}" if flag.shorthand else f"      --{flag.name}"
        if flag.kind != BOOL:
            line += f" {_VALUE_NAMES.get(flag.kind, flag.kind)}"
        left.append(line)
        right.append(flag.usage + _default_text(flag))
    width = max((len(line) for line in left), default=0)
    return [f"{line:<{width}}   {usage}".rstrip() for line, usage in zip(left, right, strict=True)]


def _default_text(flag: Flag) -> str:
    if flag.default in ("", "false", "0", "0s", "[]"):
        return ""
    return f" (default {quote_go(flag.default) if flag.kind == STRING else flag.default})"
