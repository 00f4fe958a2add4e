"""The clock of a member under test: real time plus an offset that the test can advance."""

from __future__ import annotations

import time


class MovableClock:
    """A `balsad.server.env.protocols.Clock`. `advance` may be called from any thread."""

    def __init__(self) -> None:
        self._ahead_s = 0.0

    def advance(self, seconds: float) -> None:
        """Raises: ValueError, as monotonic time never goes back."""
        if not seconds >= 0:
            raise ValueError(f"the clock can only move forward, not by {seconds} seconds")
        self._ahead_s += seconds

    def monotonic(self) -> float:
        return time.monotonic() + self._ahead_s

    def time(self) -> float:
        return time.time() + self._ahead_s
