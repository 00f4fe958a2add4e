"""The last line of a terminal, which says what a command is doing. The next output replaces it.

    Step 2/4: stop etcd on m1            at once
    Step 2/4: stop etcd on m1 (7 s)      within `ticking`, once nothing has been drawn or printed for a while

So a step needs no code of its own to show that it is alive. A progress meter draws on the same line.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from balsad.balsadm.output.columns import terminal_width, width
from balsad.balsadm.output.progress import CLEAR_LINE
from balsad.balsadm.texts import Texts
from balsad.ctl.console import Console

SILENCE_S: Final = 2.0
"""A terminal shows no sign of life for at most this long."""
_TICK_S: Final = 0.25
_REDRAW_S: Final = 1.0


class StatusLine:
    """It may be used from several threads."""

    def __init__(self, console: Console, texts: Texts) -> None:
        self.clock: Callable[[], float] = time.monotonic
        self._console, self._texts = console, texts
        self._lock = threading.RLock()
        self._status = self._kept = ""
        self._is_drawn = self._is_paused = False
        self._began = self._next_tick = 0.0

    def show(self, status: str) -> None:
        with self._lock:
            self.erase()
            self._status, self._is_drawn = status, True
            self._console.write_error(CLEAR_LINE + _fitted(status))

    def keep(self) -> None:
        """Until `release`, the ticks return to the present status after other output."""
        self._kept = self._status

    def release(self) -> None:
        self._kept = ""

    def erase(self) -> None:
        """Call it before other output. It also ends a pause."""
        with self._lock:
            if self._is_drawn:
                self._console.write_error(CLEAR_LINE)
            self._status, self._is_drawn, self._is_paused = "", False, False
            self._began = self.clock()
            self._next_tick = self._began + SILENCE_S - _TICK_S

    def draw_meter(self, text: str) -> None:
        """A meter erases its own line. The ticks return if it stalls."""
        with self._lock:
            self._next_tick = self.clock() + _REDRAW_S
            self._console.write_error(text)

    def pause(self) -> None:
        """Leave the terminal to a question."""
        with self._lock:
            self.erase()
            self._is_paused = True

    def resume(self) -> None:
        """End a pause before work that prints nothing."""
        if self._is_paused:
            self.erase()

    def tick(self) -> None:
        """Draw the line with its age, if that is due."""
        with self._lock:
            now = self.clock()
            if self._is_paused or now < self._next_tick:
                return
            self._next_tick, self._is_drawn = now + _REDRAW_S, True
            age = self._texts("progress.age", seconds=round(now - self._began))
            status = self._status or self._kept or self._texts("progress.working")
            self._console.error_from_thread(CLEAR_LINE + _fitted(status, f" {age}"), end=b"")

    @contextmanager
    def ticking(self, clock: Callable[[], float]) -> Iterator[None]:
        """Tick in a thread during the block. `clock` stands still while another program prompts."""
        ended = threading.Event()

        def tick_until_end() -> None:
            while not ended.wait(_TICK_S):
                self.tick()

        self.clock = clock
        self.erase()
        thread = threading.Thread(target=tick_until_end, name="status-line", daemon=True)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
            self.erase()


def _fitted(line: str, suffix: str = "") -> str:
    """Shorten the line, because one that has wrapped could not be erased."""
    cells = terminal_width()
    while line and width(line + suffix) >= cells:
        line = line[: min(len(line), cells) - 1]
    return line + suffix
