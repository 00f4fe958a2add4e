"""Reads lines from standard input, which may be a terminal or a file."""

from __future__ import annotations

import os
import sys
from typing import Final

from balsad.base.typed_text import NotTextError, decode_typed, is_wide
from balsad.ctl.console import EXIT_INVALID_INPUT, INPUT_BYTES_MAX, Console, Failure, check_input_size
from balsad.ctl.go_text import text_of

_LINES_MAX: Final = 100_000
_PASSWORD_BYTES_MAX: Final = 64 << 10


class TypedLines:
    """Reads standard input line by line. Bytes that are not UTF-8 are kept, with a warning."""

    def __init__(self, console: Console) -> None:
        self._console = console
        self._number = 0
        self._read_bytes = 0

    def next(self) -> str | None:
        """The next complete line; None after the last. Raises: Failure."""
        raw = sys.stdin.buffer.readline(INPUT_BYTES_MAX + 1 - self._read_bytes)
        self._number += 1
        self._read_bytes += len(raw)
        check_input_size(self._read_bytes)
        if self._number > _LINES_MAX:
            raise Failure(EXIT_INVALID_INPUT, f"standard input has more than the limit of {_LINES_MAX:,} lines")
        if self._number == 1 and is_wide(raw):
            raise Failure(EXIT_INVALID_INPUT, "standard input is not UTF-8: save its file as UTF-8")
        if not raw.endswith(b"\n"):
            return None
        line = text_of(raw)
        if not line.isascii():
            line = line.removeprefix("\ufeff") if self._number == 1 else line
            if any("\ud800" <= char <= "\udfff" for char in line):
                self._console.error(f"Warning: line {self._number} is not UTF-8: its bytes are used unchanged")
        return line


def read_password_line() -> str:
    """One line of standard input, a byte at a time, so that what follows stays for others to read."""
    line = bytearray()
    while (byte := os.read(0, 1)) not in (b"", b"\n"):
        line += byte
        if len(line) > _PASSWORD_BYTES_MAX:
            raise Failure(EXIT_INVALID_INPUT, f"the password is longer than the limit of {_PASSWORD_BYTES_MAX:,} bytes")
    try:
        return decode_typed(bytes(line))
    except NotTextError as problem:
        raise Failure(EXIT_INVALID_INPUT, "the password is not UTF-8: save its file as UTF-8") from problem
