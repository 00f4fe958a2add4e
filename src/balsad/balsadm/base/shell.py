"""Suggested commands that are safe to paste into a POSIX shell, whatever their arguments contain."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence


class Quoted(str):
    """Text that is already written for a shell."""

    __slots__ = ()


def command_line(*words: str | bytes) -> str:
    """The words as one command. Empty if a word contains a NUL byte, which no program can receive as an argument."""
    texts = [os.fsdecode(word) for word in words]
    if any("\0" in text for text in texts):
        return ""
    return " ".join(quote(text) for text in texts)


def etcdctl_command(
    endpoints: Sequence[str], credentials: Mapping[str, str], *arguments: str, program: Sequence[str] = ("etcdctl",)
) -> str:
    """An etcdctl command that acts on these endpoints in any shell.

    It sets variables instead of flags, because etcdctl rejects a flag whose variable is set too.
    """
    variables = {"ETCDCTL_ENDPOINTS": ",".join(endpoints), **credentials}
    assignments = (f"{name}={quote(value)}" for name, value in variables.items())
    return " ".join([*assignments, command_line(*program, *arguments)])


def quote(word: str | bytes) -> str:
    """One argument. Control characters and invalid UTF-8 are written with `printf`, so that they can be copied."""
    if isinstance(word, Quoted):
        return word
    text = os.fsdecode(word)
    if text.isprintable():
        return shlex.quote(text)
    # Command substitution drops trailing newlines, so those are written as they are.
    body = text.rstrip("\n")
    newlines = f"'{text[len(body) :]}'" if body != text else ""
    escaped = "".join(map(_for_printf, body))
    return f"\"$(printf -- '{escaped}')\"{newlines}"


def _for_printf(char: str) -> str:
    if char.isprintable() and char not in "%\\'\"!`$":
        return char
    return "".join(f"\\{byte:03o}" for byte in os.fsencode(char))
