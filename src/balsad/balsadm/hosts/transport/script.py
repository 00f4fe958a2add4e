"""Shell scripts. Each is a file of POSIX functions in the directory `scripts` beside the module that uses it."""

from __future__ import annotations

import pkgutil
import re
import shlex
from typing import Self


class _Library(str):
    """The text of a file with functions."""

    __slots__ = ()


class Command(str):
    """The text of a call. `parts` are its variables, libraries and lines, so that a round sends each once."""

    __slots__ = ("parts",)
    parts: tuple[str, ...]

    @classmethod
    def of(cls, *lines: str) -> Self:
        """Join lines and other commands into one."""
        parts = tuple(part for line in lines for part in (line.parts if isinstance(line, Command) else [line]))
        command = cls("\n".join(parts))
        command.parts = parts
        return command

    @property
    def name(self) -> str:
        """What it calls, and with which values. An edit of the functions does not change that."""
        return "; ".join(line for part in self.parts if not isinstance(part, _Library) for line in part.splitlines())


class Script:
    __slots__ = ("_parts",)

    def __init__(self, *parts: str) -> None:
        self._parts = parts

    @property
    def text(self) -> str:
        return "\n".join(self._parts)

    def __add__(self, other: Script) -> Script:
        """A function of `other` replaces one of the same name."""
        return Script(*self._parts, *other._parts)

    def call(self, function: str, /, *arguments: object, **variables: object) -> Command:
        """The command that sets the variables and calls a function. All values are quoted."""
        return Command.of(assign(**variables).text, *self._parts, shlex.join([function, *map(str, arguments)]))


def assign(**variables: object) -> Script:
    """Return a script that sets these shell variables."""
    return Script("\n".join(f"{name}={shlex.quote(str(value))}" for name, value in variables.items()))


def load_script(module: str, name: str) -> Script:
    """Load a file from the directory `scripts` beside `module`, which is the caller's `__name__`."""
    content = pkgutil.get_data(module, f"scripts/{name}")
    assert content is not None
    return Script(_Library(re.sub(r"(?m)^ *# shellcheck .*\n", "", content.decode())))
