"""Busy polling: keeps the event loop awake when the next request is likely to arrive at once.

For a single client, putting the process to sleep and waking it costs as much time as Python takes for the request. If
clients always send the next request at once, the loop waits a moment without sleeping, as Go's scheduler does before it
parks a thread.

    all complete, few clients ──> is there credit? ──(no)──> sleep; the time is only measured
                                         └──(yes)──> awake until a request comes (a hit),
                                                      or WINDOW_S is over, or the core was lost (a miss)

    a short wait, awake or asleep    credit + 1
    a long wait, asleep              credit - 1
    a miss                           credit - price; the price doubles, a hit halves it

So the loop sleeps for a client that pauses after each request, and stays awake for one that pauses occasionally. If
polling takes the core away from the client, as on a single-core machine, it is attempted only once in thousands of
requests.
"""

from __future__ import annotations

from typing import Final

WINDOW_S: Final = 60e-6
"""About twice the time that sleeping and waking up costs."""
LOST_S: Final = 50e-6
"""A longer gap between two polls means that another process had the core."""
CREDIT_WANTED: Final = 16
CREDIT_MAX: Final = 64
PRICE_MIN: Final = 8
PRICE_MAX: Final = 4096


class BusyPoll:
    """Decides when to stay awake. Times are in seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._credit = 0
        self._price = PRICE_MIN
        self._idle_since = 0.0  # 0 while not waiting for a request
        self._checked_at = 0.0  # 0 while asleep

    def idle(self, now: float) -> bool:
        """Report that all requests are complete; returns whether to stay awake and call `poll`."""
        self._idle_since = now
        if self._credit < CREDIT_WANTED:
            return False
        self._checked_at = now
        return True

    def poll(self, now: float) -> bool:
        """Whether to stay awake longer, with or without a new request."""
        checked_at = self._checked_at
        if not checked_at:
            return False
        if now - checked_at < LOST_S and now - self._idle_since < WINDOW_S:
            self._checked_at = now
            return True
        self._record_miss()
        return False

    def request(self, now: float) -> None:
        """Report a request; the first one after `idle` ends the wait."""
        idle_since = self._idle_since
        if not idle_since:
            return
        self._idle_since = 0.0
        checked_at = self._checked_at
        if checked_at:
            if now - checked_at >= LOST_S:
                self._record_miss()
                return
            self._checked_at = 0.0
            if self._price > PRICE_MIN:
                self._price >>= 1
        elif now - idle_since >= WINDOW_S:
            if self._credit > 0:
                self._credit -= 1
            return
        if self._credit < CREDIT_MAX:
            self._credit += 1

    def _record_miss(self) -> None:
        # The time until the next request no longer counts.
        self._idle_since = self._checked_at = 0.0
        self._credit -= self._price
        if self._price < PRICE_MAX:
            self._price <<= 1
