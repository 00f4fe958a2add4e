"""A cobra-compatible command tree: lookup, prefix matching, suggestions, flags, help and error messages.

A command names the function that runs it as "module:function"; the module is
imported when the command runs, so that help costs nothing but this tree.

Source: github.com/spf13/cobra v1.1.3 with EnablePrefixMatching.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Final

from balsad.base.go.quote import quote_go
from balsad.ctl.console import EXIT_ERROR, EXIT_OK, Console
from balsad.ctl.flags import BOOL, Flag, FlagError, FlagSet
from balsad.ctl.go_text import back_quote

_SUGGESTION_DISTANCE: Final = 2

Runner = Callable[["Command", Console, list[str]], None]
"""Runs a command with its positional arguments."""
Usage = Callable[["Command", Console, bool], None]
"""Prints a command's help: to standard error if the last argument is true."""


class Command:
    """One command and its subcommands. `run` is "module:function", or empty for a mere group.

    `flags` and `commands` may be functions that build them: a tool runs one command, and starts sooner without the
    flags of all others.

    A hidden command is left out of help. An extra command, one that etcd 3.5 does not have, is listed separately and
    must be named in full, so that it never makes a prefix that scripts use ambiguous.

    `use` is the name followed by a summary of the arguments. `short` and `long` are the descriptions in help.
    `persistent_flags` also apply to all subcommands. `deprecated` is the advice that is printed when the command runs.
    """

    def __init__(
        self,
        use: str,
        short: str = "",
        *,
        run: str = "",
        long: str = "",
        flags: Sequence[Flag] | Callable[[], Sequence[Flag]] = (),
        persistent_flags: Sequence[Flag] = (),
        commands: Sequence[Command] | Callable[[], Sequence[Command]] = (),
        extra: bool = False,
        deprecated: str = "",
        flags_in_use_line: bool = True,
    ) -> None:
        self.use = use
        self.name = use.split(" ", 1)[0]
        self.short = short
        self.long = long
        self.run = run
        self.hidden = extra or bool(deprecated)
        self.extra = extra
        self.deprecated = deprecated
        self.parent: Command | None = None
        self._make_flags = flags
        self._make_commands = commands
        self.persistent_flags = FlagSet(persistent_flags)
        self._flags_in_use_line = flags_in_use_line
        self._merged = False
        if not callable(commands):
            _ = self.commands  # sets their `parent` now

    @cached_property
    def flags(self) -> FlagSet:
        """The command's own flags; after the first `merged_flags`, the inherited ones too."""
        make = self._make_flags
        return FlagSet(make() if callable(make) else make)

    @cached_property
    def commands(self) -> list[Command]:
        make = self._make_commands
        commands = list(make() if callable(make) else make)
        for command in commands:
            command.parent = self
        return commands

    def add(self, command: Command) -> None:
        command.parent = self
        self.commands.append(command)

    # ---- properties

    @property
    def root(self) -> Command:
        return self if self.parent is None else self.parent.root

    @property
    def path(self) -> str:
        """The full name: `etcdctl member add`."""
        return self.name if self.parent is None else f"{self.parent.path} {self.name}"

    @property
    def sorted_commands(self) -> list[Command]:
        return sorted(self.commands, key=lambda command: command.name)

    @property
    def is_available(self) -> bool:
        """Whether help lists the command."""
        if self.deprecated or self.hidden or self.name == "help":
            return False
        return bool(self.run) or any(command.is_available for command in self.commands)

    @property
    def inherited_flags(self) -> FlagSet:
        """The persistent flags of all commands above."""
        flags = FlagSet()
        above = self.parent
        while above is not None:
            flags.merge(above.persistent_flags)
            above = above.parent
        return flags

    @property
    def local_flags(self) -> FlagSet:
        """The flags of this command only."""
        inherited = self.inherited_flags.flags
        return FlagSet(flag for flag in self.merged_flags.flags.values() if flag.name not in inherited)

    @property
    def merged_flags(self) -> FlagSet:
        """The command's own flags and the inherited ones."""
        if not self._merged:
            self._merged = True
            self.flags.merge(self.persistent_flags)
            self.flags.merge(self.inherited_flags)
        return self.flags

    @property
    def use_line(self) -> str:
        line = self.use if self.parent is None else f"{self.parent.path} {self.use}"
        if self._flags_in_use_line and self.merged_flags.flags and "[flags]" not in line:
            line += " [flags]"
        return line

    def add_help_flag(self) -> None:
        if "help" not in self.merged_flags.flags:
            self.flags.add(Flag(BOOL, "help", False, f"help for {self.name or 'this command'}", "h"))

    # ---- finding

    def find(self, args: list[str]) -> tuple[Command, list[str]]:
        """The command of `args`, and the remaining arguments. Raises UnknownCommandError."""
        positionals = self._positional_args(args)
        if positionals:
            below = self._below(positionals[0])
            if below is not None:
                rest = list(args)
                rest.remove(positionals[0])
                return below.find(rest)
        if self.commands and self.parent is None and positionals:
            raise UnknownCommandError(self, positionals[0])
        return self, args

    def _positional_args(self, args: list[str]) -> list[str]:
        """The arguments without flags and their values, up to --."""
        flags = self.merged_flags
        positionals: list[str] = []
        rest = list(args)
        while rest:
            arg = rest.pop(0)
            if arg == "--":
                break
            if arg.startswith("--"):
                flag = flags.flags.get(arg[2:])
                if "=" in arg or (flag is not None and not flag.takes_value):
                    continue
            elif arg.startswith("-"):
                flag = flags.by_shorthand(arg[1:2]) if len(arg) > 1 else None
                if "=" in arg or len(arg) != 2 or (flag is not None and not flag.takes_value):
                    continue
            else:
                if arg:
                    positionals.append(arg)
                continue
            # Only a flag that takes the next argument as its value gets here.
            if len(rest) <= 1:
                # As in cobra, a last argument after such a flag is its value.
                break
            rest.pop(0)
        return positionals

    def _below(self, word: str) -> Command | None:
        """The command of this name, or the only one whose name has this prefix."""
        matches: list[Command] = []
        for command in self.commands:
            if command.name == word:
                return command
            if command.name.startswith(word) and not command.extra:
                matches.append(command)
        return matches[0] if len(matches) == 1 else None

    def suggestions(self, word: str) -> list[str]:
        """Commands with a similar name."""
        names = []
        for command in self.commands:
            if command.is_available and (
                _distance(word.lower(), command.name.lower()) <= _SUGGESTION_DISTANCE
                or command.name.lower().startswith(word.lower())
            ):
                names.append(command.name)
        return names


class UnknownCommandError(Exception):
    """There is no command of this name."""

    def __init__(self, command: Command, word: str) -> None:
        self.command = command
        self.word = word
        text = f"unknown command {quote_go(word)} for {quote_go(command.path)}"
        suggestions = command.suggestions(word)
        if suggestions:
            text += "\n\nDid you mean this?\n" + "".join(f"\t{name}\n" for name in suggestions)
        super().__init__(text)


def execute(
    root: Command,
    console: Console,
    args: list[str],
    usage: Usage,
    runner: Runner,
    *,
    silent: bool = False,
    last_words: Callable[[Console, str], None] | None = None,
) -> int:
    """Find the command that `args` name and run it; returns the exit status.

    `usage` prints help, to stderr if its flag is set. As in etcdctl, a command-line error is printed twice, before and
    after the usage: once by cobra and once by etcdctl's main. With `silent` only the usage is printed. `last_words`
    replaces etcdctl's main.
    """

    def print_line(text: str) -> None:
        if not silent:
            console.error(text)

    _add_help_command(root)
    try:
        command, rest = root.find(args)
    except UnknownCommandError as error:
        print_line(f"Error: {error}")
        print_line(f"Run '{error.command.path} --help' for usage.")
        print_line(f"Error: {error}")
        return EXIT_ERROR
    if command.deprecated:
        console.error(f"Command {quote_go(command.name)} is deprecated, {command.deprecated}")
    command.add_help_flag()
    flags = command.merged_flags
    try:
        flags.parse(rest)
        if "--" not in rest:
            _check_dashes(flags)
        if flags.on("help"):
            usage(command, console, False)
            return EXIT_OK
        if command.name == "help" and command.parent is root:
            _help(root, console, flags.args, usage)
            return EXIT_OK
        if not command.run:
            usage(command, console, False)
            return EXIT_OK
        missing = [quote_go(flag.name) for flag in flags.in_order() if flag.required and not flag.changed]
        if missing:
            raise FlagError(f"required flag(s) {', '.join(missing)} not set")
    except FlagError as error:
        print_line(f"Error: {error}")
        usage(command, console, True)
        console.error("")
        if last_words is None:
            print_line(f"Error: {error}")
        else:
            last_words(console, str(error))
        return EXIT_ERROR
    runner(command, console, flags.args)
    return EXIT_OK


def _check_dashes(flags: FlagSet) -> None:
    """Raise FlagError for a flag that begins with a typographic dash: it would be taken for a key."""
    for arg in flags.args:
        name = arg.lstrip("\u2013\u2014").partition("=")[0]
        if arg[:1] in ("\u2013", "\u2014") and (name in flags.flags or (name and flags.by_shorthand(name))):
            raise FlagError(f"unknown flag: {arg}: it begins with a dash, type {'--' if len(name) > 1 else '-'}{name}")


def _add_help_command(root: Command) -> None:
    root.add(
        Command(
            "help [command]",
            "Help about any command",
            long="Help provides help for any command in the application.\n"
            f"Simply type {root.name} help [path to command] for full details.",
            run="help",
        )
    )


def _help(root: Command, console: Console, args: list[str], usage: Usage) -> None:
    try:
        command, _rest = root.find(args)
    except UnknownCommandError:
        console.error(f"Unknown help topic [{' '.join(back_quote(arg) for arg in args)}]")
        usage(root, console, True)
        return
    command.add_help_flag()
    usage(command, console, False)


def _distance(left: str, right: str) -> int:
    """The Levenshtein distance of two words."""
    row = list(range(len(right) + 1))
    for number, letter in enumerate(left, 1):
        diagonal, row[0] = row[0], number
        for place, other in enumerate(right, 1):
            above = row[place]
            row[place] = min(above + 1, row[place - 1] + 1, diagonal + (letter != other))
            diagonal = above
    return row[-1]
