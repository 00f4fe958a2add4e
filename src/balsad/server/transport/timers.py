"""Timers: many deadlines that share one timer of the event loop.

Arming and disarming is one dictionary operation; the event loop sees one
timer, for the earliest bucket. A deadline fires at most one tick late, never early.

    add a 0.012, add b 0.013, add c 5.0      tick 10 ms
    buckets {2: {a, b}, 500: {c}}            heap [2, 500], next wake-up at 0.02
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.server.transport.protocols import Timed

TICK_S: Final = 0.01
PURGED_MIN: Final = 256


class Timers:
    """Deadlines of a server; `now` is passed in, in seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._buckets: dict[int, dict[Timed, None]] = {}
        self._ticks: list[int] = []
        self._purge_at = PURGED_MIN

    def add(self, item: Timed, now: float, delay_s: float) -> int:
        """Call `item.on_timer()` in `delay_s` seconds; returns the argument for `remove`."""
        tick = int((now + delay_s) / TICK_S) + 1
        bucket = self._buckets.get(tick)
        if bucket is None:
            if len(self._ticks) >= self._purge_at:
                self._purge()
            self._buckets[tick] = {item: None}
            heappush(self._ticks, tick)
        else:
            bucket[item] = None
        return tick

    def _purge(self) -> None:
        """Drop the empty buckets. Those behind a deadline that is still set would stay until then, for hours."""
        self._buckets = {tick: bucket for tick, bucket in self._buckets.items() if bucket}
        self._ticks = sorted(self._buckets)
        self._purge_at = max(PURGED_MIN, 2 * len(self._ticks))

    def remove(self, item: Timed, tick: int) -> None:
        bucket = self._buckets.get(tick)
        if bucket is not None:
            bucket.pop(item, None)

    def next_due(self) -> float | None:
        """The time at which `run` has to be called next. It also removes empty buckets."""
        while self._ticks:
            tick = self._ticks[0]
            if self._buckets[tick]:
                return tick * TICK_S
            heappop(self._ticks)
            del self._buckets[tick]
        return None

    def run(self, now: float) -> None:
        """Call `on_timer` for all due deadlines."""
        current = int(now / TICK_S + 1e-6)
        while self._ticks and self._ticks[0] <= current:
            tick = self._ticks[0]
            bucket = self._buckets[tick]
            while bucket:
                bucket.popitem()[0].on_timer()
            # Removed last, so that the rest is not lost if one of them raises. `next_due` may have removed it already.
            if self._buckets.pop(tick, None) is not None:
                heappop(self._ticks)
