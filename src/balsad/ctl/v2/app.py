"""The v2 command line: finding commands, help and errors.

    etcdctl [global options] command [command options] [arguments...]
    etcdctl member command ...        a command with commands of its own is a small command line itself

Source: github.com/urfave/cli v1.22 (App.Run, Command.Run, RunAsSubcommand and the help templates).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from balsad.base.go.flags import UsageError
from balsad.ctl.console import EXIT_ERROR, EXIT_INVALID_INPUT, Console, Exit
from balsad.ctl.v2.flags import HELP, VERSION, DoubledFlagError, Flag, Values, flags_first
from balsad.ctl.versions import VERSION as ETCD_VERSION

_NAME: Final = "etcdctl"
_SUMMARY: Final = "A simple command line client for etcd."
_HELP_NAMES: Final = ("help", "h")
_HELP_USAGE: Final = "Shows a list of commands or help for one command"
_END: Final = "   "
"""The text that urfave/cli's template prints after the last option of a command."""


@dataclass(frozen=True, slots=True)
class Command:
    """A command, or a group of `commands`.

    `run` is `module:function` below balsad.ctl.v2, which is imported only when it is needed. The other texts are for
    help: `usage` is the summary, `arguments` ends the usage line, and `usage_text` replaces that whole line.
    """

    name: str
    usage: str
    run: str = ""
    arguments: str = ""
    usage_text: str = ""
    description: str = ""
    flags: tuple[Flag, ...] = ()
    commands: tuple[Command, ...] = field(default=())


@dataclass(frozen=True, slots=True, kw_only=True)
class Invocation:
    """A command with its parsed flags and the global ones."""

    command: Command
    global_flags: Values
    flags: Values

    @property
    def args(self) -> list[str]:
        return self.flags.args


def find_command(
    console: Console, global_flags: tuple[Flag, ...], commands: tuple[Command, ...], words: list[str]
) -> Invocation:
    """Find the command that the words name. Raises Exit after help, or if there is no such command."""
    root = _Level(console, (), commands, (*global_flags, HELP, VERSION))
    given = root.parse(words)
    if given.on("help"):
        root.print_help()
        raise Exit(0)
    if given.on("version"):
        console.print(f"etcdctl version: {ETCD_VERSION}")
        console.print("API version: 2")
        raise Exit(0)
    level, args = root, given.args
    while True:
        command = level.command(args)
        rest = args[1:]
        if not command.commands:
            return Invocation(command=command, global_flags=given, flags=level.parse_command(command, rest))
        level = _Level(console, (*level.path, command), command.commands, (*command.flags, HELP))
        below = level.parse(rest)
        if below.on("help"):
            level.print_help()
            raise Exit(0)
        args = below.args


class _Level:
    """A command with subcommands, or etcdctl itself."""

    def __init__(
        self, console: Console, path: tuple[Command, ...], commands: tuple[Command, ...], flags: tuple[Flag, ...]
    ) -> None:
        self._console = console
        self.path = path
        self._commands = {command.name: command for command in commands}
        self._flags = flags

    def parse(self, words: list[str]) -> Values:
        """Parse this level's own flags, up to the name of a subcommand. After an error, print help and raise Exit."""
        values = Values(self._flags)
        try:
            values.parse(words)
        except UsageError as error:
            self._console.print(str(error) if isinstance(error, DoubledFlagError) else f"Incorrect Usage. {error}\n")
            self.print_help()
            self._fail(str(error))
        return values

    def command(self, args: list[str]) -> Command:
        """The command that the arguments begin with. Raises Exit after help was given, or when there is none."""
        asks_help = args[:1] and args[0] in _HELP_NAMES
        if asks_help:
            args = args[1:]
        elif args and args[0] in self._commands:
            return self._commands[args[0]]
        if not args:
            self.print_help(as_app=bool(asks_help))
            raise Exit(0)
        if args[0] in _HELP_NAMES:
            # At the top the template knows no name for this one.
            name = " ".join([_NAME, *(above.name for above in self.path), "help"]) if self.path else ""
            self._print_section("NAME", f"{name} - {_HELP_USAGE}")
            self._print_section("USAGE", f"{name} [command]", last=True)
            raise Exit(0)
        subcommand = self._commands.get(args[0])
        if subcommand is None:
            self._console.error(f"No help topic for '{args[0]}'")
            raise Exit(EXIT_INVALID_INPUT)
        self._print_command_help(subcommand)
        raise Exit(0)

    def parse_command(self, command: Command, words: list[str]) -> Values:
        """Parse the flags of a command without subcommands, wherever they are. Raises Exit after help or an error."""
        flags = (*command.flags, HELP)
        values = Values(flags)
        try:
            values.parse(flags_first(flags, words))
        except UsageError as error:
            self._console.print(f"Incorrect Usage: {error}\n")
            self._print_command_help(command)
            self._fail(str(error))
        if values.on("help"):
            self._print_command_help(command)
            raise Exit(0)
        return values

    def _fail(self, text: str) -> None:
        self._console.error(text)
        raise Exit(EXIT_ERROR)

    def print_help(self, *, as_app: bool = False) -> None:
        """Print help; `as_app` in the layout of etcdctl itself, as `etcdctl member help` does."""
        commands = [(command.name, command.usage) for command in self._commands.values()]
        name = " ".join([_NAME, *(command.name for command in self.path)])
        if self.path and not as_app:
            self._print_section("NAME", f"{name} - {self.path[-1].usage}")
            self._print_section("USAGE", f"{name} command [command options] [arguments...]")
            self._table("COMMANDS", commands)
            self._table("OPTIONS", [flag.help_line for flag in self._flags], end=_END)
            return
        self._print_section("NAME", f"{name} - {self.path[-1].usage if self.path else _SUMMARY}")
        self._print_section("USAGE", f"{name} [global options] command [command options] [arguments...]")
        self._print_section("VERSION", ETCD_VERSION)
        if not self.path:
            commands.append((", ".join(_HELP_NAMES), _HELP_USAGE))
        self._table("COMMANDS", commands)
        self._table("GLOBAL OPTIONS", [flag.help_line for flag in self._flags], end=None)

    def _print_command_help(self, command: Command) -> None:
        name = " ".join([_NAME, *(above.name for above in self.path), command.name])
        self._print_section("NAME", f"{name} - {command.usage}")
        options = " [command options]" if command.flags else ""
        usage = command.usage_text or f"{name}{options} {command.arguments or '[arguments...]'}"
        self._print_section("USAGE", usage, last=not command.description and not command.flags)
        if command.description:
            self._print_section("DESCRIPTION", command.description, last=not command.flags)
        if command.flags:
            self._table("OPTIONS", [flag.help_line for flag in command.flags], end=_END)

    def _print_section(self, title: str, text: str, *, last: bool = False) -> None:
        self._console.print(f"{title}:\n   {text}" + ("" if last else "\n"))

    def _table(self, title: str, rows: list[tuple[str, str]], *, end: str | None = "") -> None:
        """Print a section with two columns, followed by the line `end` unless that is None."""
        width = max(len(left) for left, _ in rows) + 2
        self._console.print(f"{title}:")
        for left, right in rows:
            self._console.print(f"   {left.ljust(width)}{right}")
        if end is not None:
            self._console.print(end)
