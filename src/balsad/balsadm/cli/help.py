"""`balsadm help` and `balsadm COMMAND --help`, built from the command tree and the texts.

Widths named `cells` count the character cells of a terminal, of which a Chinese character takes two.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from balsad.balsadm.commands import FIRST, GROUPS
from balsad.balsadm.commands.declaration import Subcommand
from balsad.balsadm.commands.flags import RepeatedFlag, common_flags
from balsad.balsadm.output.columns import terminal_width, width, wrap
from balsad.balsadm.texts import Texts
from balsad.ctl.command import Command
from balsad.ctl.console import Console
from balsad.ctl.flags import BOOL, DURATION, STRING, STRINGS, Flag

Row = tuple[str, str]

_NAME_CELLS_MAX: Final = 30
"""The description of a longer command or flag starts on the next line."""
_VALUE_NAMES: Final = {
    name: value_name
    for value_name, names in {
        "SCOPE": "open-election",
        "FILE": "to-file ca-cert ca-key cacert cert key identity metrics-file ui-cert ui-key log etcd",
        "DIR": "to-dir program-dir root print csr",
        "DURATION": "every once-per max-age max-lag keep-within keep-changes observe older-than timeout within "
        "duration window keep-replaced",
        "TIME": "since until top.at",
        "POINT": "at diff.from diff.to rollback.to",
        "URL": "endpoints peer-url target copy",
        "HH:MM": "time",
        "RULE=VALUE": "copy-keep",
        "NAME": "secret cluster name namespace call unset context container",
        "NAMESPACE/NAME": "kubernetes",
        "IMAGE": "helper-image",
        "MEMBER": "from member only gone",
        "NAME=URL": "members",
        "NAME=ADDRESS": "recover.address",
        "SOURCE": "recover.from",
        "NAME=VALUE": "set target-option copy-option",
        "ID": "timeline",
        "DURATION|all": "keep",
        "[HOST:]FILE": "like",
        "PREFIX": "prefix etcd-prefix",
        "USER": "user",
        "PASSWORD": "password",
        "DOMAIN": "discovery-srv",
        "FORMAT": "write-out output schedule.print install.print",
        "LANGUAGE": "lang",
        "KEY": "recipient",
        "HOST": "host hosts",
        "RELEASE": "release upgrade.to",
        "SERIES": "level",
        "ADDRESS": "listen address move.to",
    }.items()
    for name in names.split()
}
"""What a flag's value is called, by `FLAG` or by `COMMAND.FLAG` with the command's last word."""


def print_help(command: Command, console: Console, texts: Texts, *, lists_all: bool = False) -> None:
    if command.parent is not None:
        lines = _command_help(command, texts, terminal_width())
    elif lists_all:
        lines = _all_commands(command, texts, terminal_width())
    else:
        lines = _overview(command, texts, terminal_width())
    for line in lines:
        console.print(line)


def grouped(root: Command) -> dict[str, list[Command]]:
    """The commands of the tree, by the group that declares them."""
    by_name = {command.name: command for command in root.commands}
    return {group: [by_name[command.name] for command in declare()] for group, declare in GROUPS.items()}


def _overview(root: Command, texts: Texts, cells: int) -> Iterator[str]:
    """One screen of 24 lines and 80 columns."""
    yield from wrap(texts("help.purpose"), cells)
    yield f"{texts('help.usage')}: balsadm COMMAND [FLAGS]\n"
    yield from _two_columns([(name, texts(f"help.{name}")) for name in FIRST], cells)
    yield ""
    others = {
        texts(f"group.{group}"): ", ".join(command.name for command in commands if command.name not in FIRST)
        for group, commands in grouped(root).items()
    }
    yield from _two_columns([(title, names) for title, names in others.items() if names], cells)
    yield ""
    yield from wrap(texts("help.finds-cluster"), cells)
    yield from wrap(texts("help.more"), cells)


def _all_commands(root: Command, texts: Texts, cells: int) -> Iterator[str]:
    yield from wrap(texts("help.balsadm"), cells)
    yield f"\n{texts('help.usage')}\n  balsadm COMMAND [FLAGS]"
    groups = {
        group: [row for command in commands for row in _command_rows(command, texts)]
        for group, commands in grouped(root).items()
    }
    indent = _indent([row for rows in groups.values() for row in rows])
    for group, rows in groups.items():
        yield "\n" + texts(f"group.{group}")
        yield from _two_columns(rows, cells, indent)
    yield "\n" + texts("help.common-flags")
    yield from _two_columns([flag_row(flag, root, texts) for flag in common_flags()], cells, indent)


def _command_help(command: Command, texts: Texts, cells: int) -> Iterator[str]:
    path = path_of(command)
    yield from wrap(texts(f"help.{path}"), cells)
    if hint := usual_command(command, texts):
        yield from wrap(hint, cells)
    yield "\n" + texts("help.usage")
    if command.run:
        yield f"  balsadm {usage_of(command)} [FLAGS]"
    if command.commands:
        yield f"  {command.path} COMMAND [FLAGS]\n\n{texts('help.commands')}"
        yield from _two_columns(_subcommand_rows(command, texts), cells)
    if rows := [flag_row(flag, command, texts) for flag in own_flags(command)]:
        yield "\n" + texts("help.flags")
        yield from _two_columns(rows, cells)
    for value_name in ("POINT", "TIME"):
        if any(name.endswith(f" {value_name}") for name, _ in rows):
            yield ""
            yield from wrap(texts(f"help.value-{value_name.lower()}"), cells)
    if example := texts.first(f"example.{path}"):
        yield f"\n{texts('help.example')}\n  {example}"
    yield ""
    yield from wrap(texts("help.see-common-flags"), cells)


def usual_command(command: Command, texts: Texts) -> str:
    """The sentence that names the command which includes this one; empty if there is none."""
    part_of = command.part_of if isinstance(command, Subcommand) else ""
    return texts(f"help.part-of-{part_of}") if part_of else ""


def path_of(command: Command) -> str:
    """`backup run` for `balsadm backup run`."""
    return command.path.partition(" ")[2]


def usage_of(command: Command) -> str:
    """The path with the names of the arguments."""
    return f"{path_of(command).rpartition(' ')[0]} {command.use}".strip()


def own_flags(command: Command) -> list[Flag]:
    """The flags of a command other than the global ones."""
    common = {flag.name for flag in common_flags()} | {"help"}
    return [flag for flag in command.merged_flags.in_order() if flag.name not in common]


def flag_row(flag: Flag, command: Command, texts: Texts) -> Row:
    """A flag with the name of its value, and its description with its default."""
    name = f"-{flag.shorthand}, --{flag.name}" if flag.shorthand else f"--{flag.name}"
    description = texts.first(f"flag.{path_of(command)}.{flag.name}", f"flag.{flag.name}")
    if flag.kind == BOOL:
        return name, description
    if flag.default not in ("", "0", "[]"):
        description += texts("help.default", value=flag.default)
    return f"{name} {value_name(flag, command)}", description


def value_name(flag: Flag, command: Command) -> str:
    if flag.kind not in (STRING, STRINGS):
        return "DURATION" if flag.kind == DURATION else "N"
    name = _VALUE_NAMES.get(f"{command.name}.{flag.name}") or _VALUE_NAMES.get(flag.name, "VALUE")
    return f"{name},..." if flag.kind == STRINGS and not isinstance(flag, RepeatedFlag) else name


def _command_rows(command: Command, texts: Texts) -> list[Row]:
    """A row for each command that runs, here or below."""
    own = [(usage_of(command), texts(f"help.{path_of(command)}"))] if command.run else []
    return own + _subcommand_rows(command, texts)


def _subcommand_rows(command: Command, texts: Texts) -> list[Row]:
    return [row for below in command.commands if not below.hidden for row in _command_rows(below, texts)]


def _indent(rows: Sequence[Row]) -> int:
    return 4 + max((width(name) for name, _ in rows if width(name) <= _NAME_CELLS_MAX), default=4)


def _two_columns(rows: Sequence[Row], cells: int, indent: int = 0) -> Iterator[str]:
    indent = min(indent or _indent(rows), cells // 3)
    for name, description in rows:
        left = f"  {name}"
        if width(left) + 2 > indent:
            yield left
            left = ""
        for line in wrap(description, cells - indent):
            yield left + " " * (indent - width(left)) + line
            left = ""
