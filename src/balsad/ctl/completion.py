"""Shell completion: the candidates for the next word of a command line.

    etcdctl __complete get --li     --limit<tab>Maximum number of results
                                    :4

The last argument is the word at the cursor, empty after a space. The last line of output says what the shell may add: 0
for file names, 4 for nothing. The completion scripts of the real tools, 3.6 and later, use the same protocol.

Source: github.com/spf13/cobra completions.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from balsad.ctl.command import Command, UnknownCommandError
from balsad.ctl.console import EXIT_OK, Console
from balsad.ctl.flags import STRING, Flag, FlagSet
from balsad.ctl.printers import FORMATS

ASK: Final = ("__complete", "__completeNoDesc")
SHELLS: Final = ("bash", "zsh", "fish", "powershell")
_FILES: Final = 0
_NOTHING: Final = 4
_VALUES: Final = {
    "write-out": FORMATS,
    "layout": ("auto", "3.5", "3.6", "3.7"),
    "consistency": ("l", "s"),
    "order": ("ASCEND", "DESCEND"),
    "sort-by": ("CREATE", "KEY", "MODIFY", "VALUE", "VERSION"),
    "load": ("small", "medium", "large", "xLarge"),
}


Known = Callable[[Command, str], Sequence[str]]
"""The values that a flag of a command may have, or those of its arguments, where no flag is named."""


def _known(command: Command, flag: str) -> Sequence[str]:
    if flag:
        return _VALUES.get(flag, ())
    return SHELLS if command.name == "completion" else ()


def print_completions(root: Command, console: Console, args: list[str], known: Known = _known) -> int:
    """Print the words that may follow; `args` begin with one of ASK."""
    candidates, rest = follow(root, args[1:-1], args[-1] if len(args) > 1 else "", known)
    for word, text in candidates:
        console.print(f"{word}\t{text}" if text and args[0] == ASK[0] else word)
    console.print(f":{rest}")
    return EXIT_OK


def follow(root: Command, words: list[str], last: str, known: Known = _known) -> tuple[list[tuple[str, str]], int]:
    """The words that begin with `last` and may follow `words`, with what they mean; then _FILES or _NOTHING."""
    if words[:1] == ["help"]:
        words = words[1:]
    try:
        command, given = root.find(words)
    except UnknownCommandError:
        return [], _NOTHING
    if "--" in words:
        return [], _FILES
    flags = command.merged_flags
    flag = _awaiting(flags, words[-1]) if words else None
    name, equals, value = last.partition("=")
    if flag is None and equals and name.startswith("--"):
        flag, last = flags.flags.get(name[2:]), value
        if flag is None:
            return [], _NOTHING
    if flag is not None:
        values = known(command, flag.name)
        return _matching(values, last), _FILES if flag.kind == STRING else _NOTHING
    if last.startswith("-"):
        command.add_help_flag()
        return _flags(command.merged_flags, last), _NOTHING
    if command.commands:
        return [(choice.name, choice.short) for choice in _commands(command) if choice.name.startswith(last)], _NOTHING
    if values := known(command, ""):
        takes_no_more = _has_argument(flags, given) and "..." not in command.use
        if takes_no_more:
            return [], _NOTHING
        return _matching(values, last), _NOTHING
    return [], _FILES


def _matching(values: Sequence[str], prefix: str) -> list[tuple[str, str]]:
    """The values that begin with `prefix`, as candidates without a description."""
    return [(value, "") for value in values if value.startswith(prefix)]


def _has_argument(flags: FlagSet, words: list[str]) -> bool:
    """Whether any word is neither a flag nor the value of one."""
    pairs = zip(["", *words], words, strict=False)
    return any(not word.startswith("-") and _awaiting(flags, before) is None for before, word in pairs)


def _awaiting(flags: FlagSet, word: str) -> Flag | None:
    """The flag whose value is to be completed."""
    if "=" in word or not word.startswith("-") or len(word) < 2:
        return None
    flag = flags.flags.get(word[2:]) if word.startswith("--") else flags.by_shorthand(word[-1])
    return flag if flag is not None and flag.takes_value else None


def _flags(flags: FlagSet, begin: str) -> list[tuple[str, str]]:
    candidates = []
    for flag in flags.in_order():
        names = (f"--{flag.name}", f"-{flag.shorthand}" if flag.shorthand else "")
        candidates += [(name, flag.usage) for name in names if name and name.startswith(begin)]
    return candidates


def _commands(command: Command) -> list[Command]:
    return [child for child in command.sorted_commands if child.is_available or child.extra]
