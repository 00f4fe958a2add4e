"""A terminal in full-screen mode: the alternate screen, and keys without Enter."""

from __future__ import annotations

import os
import re
import select
import signal
import termios
import tty
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final

from balsad.ctl.console import Console

_ENTER: Final = b"\x1b[?1049h\x1b[?25l"
_LEAVE: Final = b"\x1b[?25h\x1b[?1049l"
_KEY: Final = re.compile(r"\x1b[\[O][0-9;]*[A-Za-z~]|.", re.DOTALL)
_NAMES: Final = {
    "\t": "tab",
    "\n": "enter",
    "\r": "enter",
    "\x1b": "escape",
    **{
        f"\x1b{mode}{code}": name
        for mode in "[O"
        for code, name in zip("ABCDHF", ("up", "down", "right", "left", "home", "end"), strict=True)
    },
    **{f"\x1b[{code}~": name for code, name in ((1, "home"), (4, "end"), (5, "page-up"), (6, "page-down"))},
}


class FullScreen:
    def __init__(self, console: Console, *, has_keyboard: bool) -> None:
        self._console = console
        self._has_keyboard = has_keyboard

    def read_keys(self) -> list[str]:
        """The keys that were pressed, as characters or names. Does not wait. A closed terminal reads as `q`."""
        if not self._has_keyboard or not select.select([0], [], [], 0)[0]:
            return []
        typed = os.read(0, 4096).decode(errors="replace") or "q"
        return [_NAMES.get(key, key) for key in _KEY.findall(typed)]

    def draw(self, lines: Sequence[str]) -> None:
        """Overwrite the screen line by line, which does not flicker. The lines must be escaped and fit the terminal."""
        self._console.write("".join(f"\x1b[{row};1H\x1b[2K{line}" for row, line in enumerate(lines, 1)).encode())
        self._console.flush()


@contextmanager
def full_screen(console: Console) -> Iterator[FullScreen]:
    """The terminal is restored at the end of the block. SIGTERM ends the block as Ctrl+C does."""
    has_keyboard = os.isatty(0)
    with ExitStack() as restore:
        restore.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        if has_keyboard:
            restore.callback(termios.tcsetattr, 0, termios.TCSAFLUSH, termios.tcgetattr(0))
            tty.setcbreak(0)
            # Ctrl+Z would leave the shell on the alternate screen, without echo.
            restore.callback(signal.signal, signal.SIGTSTP, signal.signal(signal.SIGTSTP, signal.SIG_IGN))
        restore.callback(console.flush)
        restore.callback(console.write, _LEAVE)
        console.write(_ENTER)
        yield FullScreen(console, has_keyboard=has_keyboard)
