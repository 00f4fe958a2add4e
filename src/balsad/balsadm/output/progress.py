"""A progress line for long transfers: amount, rate and remaining time.

Code that passes over much data declares a `stage`. A command shows those of its own thread.
"""

from __future__ import annotations

import io
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import IO, TYPE_CHECKING, Any, Final, Protocol, TypeAlias

from balsad.base.go.sizes import humanize_bytes

if TYPE_CHECKING:
    from balsad.balsadm.texts import Texts

_FIRST_S: Final = 1.0
"""A transfer that ends sooner shows nothing."""
_REFRESH_S: Final = 0.25
CLEAR_LINE: Final = "\r\x1b[K"

Advance: TypeAlias = Callable[[int], object]
"""Receives the number of bytes that were processed since its last call."""


class Meter(Protocol):
    def advance(self, count_bytes: int) -> None: ...


_Display: TypeAlias = Callable[[str, int], AbstractContextManager[Meter]]
_display: Final[ContextVar[tuple[int, _Display] | None]] = ContextVar("display", default=None)
"""With the ID of the command's thread."""


@contextmanager
def showing_stages(display: _Display) -> Iterator[None]:
    """During the block, each `stage` of this thread gets a meter from `display(text_id, total_bytes)`."""
    token = _display.set((threading.get_ident(), display))
    try:
        yield
    finally:
        _display.reset(token)


@contextmanager
def stage(text_id: str, total_bytes: int) -> Iterator[Advance]:
    """Yield the function to which the block reports its progress. Outside `showing_stages`, it does nothing."""
    thread, display = _display.get() or (0, None)
    if display is None or thread != threading.get_ident():
        yield int  # takes a count and has no effect
        return
    with display(text_id, total_bytes) as meter:
        yield meter.advance


class _CountedFile(io.FileIO):
    advance: Advance = int

    def readinto(self, buffer: Any, /) -> int:
        count = super().readinto(buffer) or 0
        self.advance(count)
        return count


def counted_file(path: str, advance: Advance) -> IO[bytes]:
    """Open a file for a library that reads it without reporting its progress."""
    raw = _CountedFile(path)
    raw.advance = advance
    return io.BufferedReader(raw, 1 << 16)


class ProgressMeter:
    """Redraws one line of a terminal. `total_bytes` is 0 while the size is unknown, and may be set later."""

    def __init__(
        self,
        label: str,
        total_bytes: int,
        texts: Texts,
        write: Callable[[str], None] | None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`write` is None where standard error is not a terminal."""
        self.total_bytes = total_bytes
        self.done_bytes = 0
        self._label = label
        self._texts = texts
        self._write = write
        self._clock = clock
        self._started = clock()
        self._next_draw = self._started + _FIRST_S
        self._is_drawn = False

    def advance(self, count_bytes: int) -> None:
        self.done_bytes += count_bytes
        if self._write is None or not self.done_bytes or (now := self._clock()) < self._next_draw:
            return
        self._next_draw, self._is_drawn = now + _REFRESH_S, True
        self._write(CLEAR_LINE + self._line(self.done_bytes / (now - self._started)))

    def clear(self) -> None:
        if self._is_drawn and self._write is not None:
            self._is_drawn = False
            self._write(CLEAR_LINE)

    def _line(self, bytes_per_s: float) -> str:
        fields = {
            "label": self._label,
            "done": humanize_bytes(self.done_bytes),
            "rate": humanize_bytes(int(bytes_per_s)),
        }
        if self.total_bytes < self.done_bytes:
            return self._texts("progress.size-unknown", **fields)
        minutes, seconds = divmod(round((self.total_bytes - self.done_bytes) / bytes_per_s), 60)
        total = humanize_bytes(self.total_bytes)
        return self._texts("progress.size-known", **fields, total=total, remaining=f"{minutes}:{seconds:02}")
