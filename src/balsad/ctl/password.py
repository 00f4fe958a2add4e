"""Password prompts. Source: github.com/bgentry/speakeasy, etcdctl user_command.go."""

from __future__ import annotations

import os
import signal
import termios
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from balsad.base.go.strings import trim_space
from balsad.ctl.console import EXIT_BAD_ARGS, Console, Failure
from balsad.ctl.typed_lines import read_password_line

_LOCAL_MODES: Final = 3
"""Index of the flags for echo in a terminal's attributes."""


def ask(console: Console, prompt: str) -> str:
    """A line from standard input, not echoed if that is a terminal."""
    with _without_echo() if os.isatty(0) else _with_stty():
        console.write(prompt.encode("utf-8", "surrogateescape"))
        console.flush()
        line = read_password_line()
    console.print("")
    return trim_space(line)


@contextmanager
def _without_echo() -> Iterator[None]:
    """Switch the terminal's echo off; it is on again afterwards, also if a signal ends the process."""
    before = termios.tcgetattr(0)
    quiet = list(before)
    quiet[_LOCAL_MODES] &= ~termios.ECHO
    numbers = (signal.SIGINT, signal.SIGTERM) if threading.current_thread() is threading.main_thread() else ()
    fatal = [number for number in numbers if signal.getsignal(number) is signal.SIG_DFL]

    def restore() -> None:
        termios.tcsetattr(0, termios.TCSANOW, before)
        for number in fatal:
            signal.signal(number, signal.SIG_DFL)

    def end(number: int, _frame: object) -> None:
        restore()
        signal.raise_signal(number)

    for number in fatal:
        signal.signal(number, end)
    termios.tcsetattr(0, termios.TCSANOW, quiet)
    try:
        yield
    finally:
        restore()


@contextmanager
def _with_stty() -> Iterator[None]:
    """Run stty as etcdctl does: without a terminal its two errors are a part of the output."""

    def stty(mode: str) -> None:
        with suppress(FileNotFoundError):
            os.waitpid(os.posix_spawnp("stty", ["stty", mode], os.environ), 0)

    stty("-echo")
    try:
        yield
    finally:
        stty("echo")


def ask_twice(console: Console, name: str) -> str:
    """A new password for a user, typed twice."""
    first = ask(console, f"Password of {name}: ")
    if not first:
        raise Failure(EXIT_BAD_ARGS, "empty password")
    if ask(console, f"Type password of {name} again for confirmation: ") != first:
        raise Failure(EXIT_BAD_ARGS, "given passwords are different")
    return first


def read_phrase() -> str:
    """A whole line of standard input as password; etcdctl takes its first word only."""
    return trim_space(read_password_line())
