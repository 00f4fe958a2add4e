"""`BackgroundResult`: the cached result of a blocking function, so that a page never waits long for it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

from balsad.balsadm.ui.failures import as_problem

T = TypeVar("T")
WAIT_S: Final = 1.5
"""How long a page waits for a new result."""
AGE_FACTOR: Final = 10
"""A fresh result is reused for this multiple of the time that computing it took, within the limits."""
REUSE_S_MIN: Final = 2.0
SHOWN_AGE_S_MAX: Final = 60.0
"""An older result is not even shown while its successor is being computed."""


class BackgroundResult(Generic[T]):
    """Runs `compute` in a thread when an expired result is requested. A result expires within `reuse_s_max`."""

    def __init__(self, compute: Callable[[], T], reuse_s_max: float) -> None:
        self.reuse_s_max = reuse_s_max
        self._compute = compute
        self._running: asyncio.Future[T] | None = None
        self._finished: asyncio.Future[T] | None = None
        self._started_at = self._finished_at = self._duration_s = 0.0

    async def get(self, *, prefers_fresh: bool = False) -> T | None:
        """Return the latest result, or raise its error as a Problem. None if there is no recent one yet.

        With `prefers_fresh`, a cheap result expires sooner, and the caller waits a moment for its successor.
        """
        age_s = time.monotonic() - self._finished_at
        reuse_s = self.reuse_s_max
        if prefers_fresh:
            reuse_s = min(reuse_s, max(REUSE_S_MIN, AGE_FACTOR * self._duration_s))
        if age_s > SHOWN_AGE_S_MAX:
            self._finished = None
        if self._running is None and (self._finished is None or age_s > reuse_s):
            self._started_at = time.monotonic()
            self._running = asyncio.ensure_future(asyncio.to_thread(self._run))
            self._running.add_done_callback(self._on_done)
        if self._running is not None and (prefers_fresh or self._finished is None):
            await asyncio.wait([self._running], timeout=max(0.0, self._started_at + WAIT_S - time.monotonic()))
        return None if self._finished is None else self._finished.result()

    def _run(self) -> T:
        try:
            return self._compute()
        except Exception as error:
            raise as_problem(error) from None

    def _on_done(self, future: asyncio.Future[T]) -> None:
        self._running, self._finished, self._finished_at = None, future, time.monotonic()
        self._duration_s = self._finished_at - self._started_at
        if not future.cancelled():
            future.exception()  # otherwise asyncio logs an error that no page has requested
