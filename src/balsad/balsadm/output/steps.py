"""The progress of an operation's steps: one line that is updated on a terminal, and with --verbose their times."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from balsad.balsadm.texts import Note

if TYPE_CHECKING:
    from balsad.balsadm.output.printer import Output


class StepProgress:
    """The runner calls `begin` and `end` for each of `count` steps, within `naming_failure`."""

    def __init__(self, output: Output, count: int) -> None:
        self._output, self._count = output, count
        self._has_shown_plan = output.format != "json"
        self._number, self._step, self._began = 0, "", 0.0

    def begin(self, number: int, step: str) -> None:
        """`step` is its description. A further call with the same number keeps the step's start time."""
        if number != self._number:
            self._began = time.monotonic()
        self._number, self._step = number, step
        if not self._has_shown_plan:
            self._output.note("recover.begins", number=number, step=step)
        elif self._output.is_live or not self._output.is_verbose:
            self._output.status("recover.running", number=number, count=self._count, step=step)
            self._output.status_line.keep()

    def end(self, *, is_listed: bool = True) -> None:
        """`is_listed` is false for a step that gets no line with its duration."""
        if self._has_shown_plan and is_listed:
            self._output.say_detail(
                "recover.done", number=self._number, seconds=f"{time.monotonic() - self._began:.1f}"
            )
            self._output.end_progress()
            self._output.console.flush()
        self._output.status_line.release()
        self._step = ""

    @contextmanager
    def naming_failure(self) -> Iterator[None]:
        """If the block is left between `begin` and `end`, print at which step the operation has stopped."""
        self._output.console.flush()
        try:
            yield
        finally:
            self._output.status_line.release()
            if self._step and self._has_shown_plan:
                self._output.show_failure([Note("recover.stopped-at", {"number": self._number, "step": self._step})])
