"""Flags as etcdctl's v2 command line has them: one dash or two, before or after the arguments.

    set KEY VALUE --ttl 100        is read as        set --ttl 100 KEY VALUE

A command's flags may appear anywhere after it. They are first moved to the front, together with the word after each
flag that has no `=`, whether or not the flag takes a value. The result is parsed as by Go's flag package.

Source: github.com/urfave/cli v1.22 (reorderArgs, normalizeFlags), Go's flag package.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.base.go.flags import UsageError, parse_bool, parse_int, parse_seconds, split_line
from balsad.base.go.quote import quote_go

BOOL: Final = "bool"
STRING: Final = "string"
STRINGS: Final = "strings"
INT: Final = "int"
DURATION: Final = "duration"
_PARSERS: Final = {BOOL: parse_bool, INT: parse_int, DURATION: parse_seconds}


@dataclass(frozen=True, slots=True)
class Flag:
    """One flag; `default` as help shows it."""

    names: tuple[str, ...]
    usage: str
    kind: str = BOOL
    default: str = ""

    @property
    def help_line(self) -> tuple[str, str]:
        """The two columns of help. The first word of the usage in back quotes names the value."""
        before, _, rest = self.usage.partition("`")
        quoted, _, after = rest.partition("`")
        placeholder = "" if self.kind == BOOL else f" {quoted or 'value'}"
        forms = [f"{'-' if len(name) == 1 else '--'}{name}{placeholder}" for name in self.names]
        shown = quote_go(self.default) if self.kind == STRING and self.default else self.default
        return ", ".join(forms), before + quoted + after + (f" (default: {shown})" if shown else "")


HELP: Final = Flag(("help", "h"), "show help")
VERSION: Final = Flag(("version", "v"), "print the version")


class DoubledFlagError(UsageError):
    """A flag was given under two of its names."""


class Values:
    """The given flags, under all of their names, and the other arguments."""

    def __init__(self, flags: Sequence[Flag]) -> None:
        self._flags = {name: flag for flag in flags for name in flag.names}
        self._given: dict[str, str | list[str]] = {}
        self.args: list[str] = []

    def parse(self, words: list[str]) -> None:
        """Parse a command line. Raises UsageError."""
        line = split_line(words, {name: flag.kind == BOOL for name, flag in self._flags.items()}, self._check)
        self.args = line.words
        # For each flag, by its first name, this has the names under which it was given.
        forms: dict[str, list[str]] = {}
        for name, value in line.flags:
            flag = self._flags[name]
            key = flag.names[0]
            if name not in forms.setdefault(key, []):
                forms[key].append(name)
            if flag.kind == STRINGS:
                kept = self._given.setdefault(key, [])
                assert isinstance(kept, list)
                kept.append(value)
            else:
                self._given[key] = value
        for key, used in forms.items():
            if len(used) > 1:
                # As urfave/cli reports it: the current name, then the first one.
                second = next(form for form in self._flags[key].names if form in used and form != key)
                raise DoubledFlagError(f"Cannot use two forms of the same flag: {second} {key}")

    def _check(self, name: str, value: str) -> None:
        """Raise an error if a value is invalid for the flag's kind."""
        parse = _PARSERS.get(self._flags[name].kind)
        if parse is not None:
            parse(value)

    def text(self, name: str) -> str:
        value = self._given.get(name, self._flags[name].default)
        assert isinstance(value, str)
        return value

    def texts(self, name: str) -> list[str]:
        value = self._given.get(name, [])
        assert isinstance(value, list)
        return value

    def on(self, name: str) -> bool:
        return parse_bool(self.text(name) or "false")

    def number(self, name: str) -> int:
        return parse_int(self.text(name) or "0")

    def index(self, name: str) -> int:
        """A number as Go makes it a uint64: a negative one is a very large one."""
        return self.number(name) % (1 << 64)

    def seconds(self, name: str) -> float:
        return parse_seconds(self.text(name))


def flags_first(flags: Sequence[Flag], words: list[str]) -> list[str]:
    """The words of a command with its flags moved to the front."""
    names = {name for flag in flags for name in flag.names}
    front: list[str] = []
    back: list[str] = []
    may_be_value = False
    for number, word in enumerate(words):
        if word == "--":
            back += words[number:]
            break
        if may_be_value and not word.startswith("-"):
            may_be_value = False
            front.append(word)
        elif _is_flag(names, word):
            front.append(word)
            may_be_value = "=" not in word
        else:
            back.append(word)
    return front + back


def _is_flag(names: set[str], word: str) -> bool:
    if word == "-" or not word.startswith("-"):
        return False
    bare = word[2:] if word.startswith("--") else word[1:]
    return bare.removeprefix("-").partition("=")[0] in names
