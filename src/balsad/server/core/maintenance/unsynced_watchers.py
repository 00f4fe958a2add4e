"""Brings unsynced watchers (those behind the store) up to date in bounded passes.

Passes follow each other while the member has nothing else to do. A busy member gives them half of its time.

`poll` starts one timer for each kind of waiting work. `Timers.once` does nothing while a timer of that name waits.

    watch sync    sends unsynced watchers a bounded batch of past events
    watch large   processes one slice of a revision that has too many events to send at once
    watch retry   offers a batch again to the streams that had no space for it
    watch tick    counts how long lagging watchers wait for their clients; compactions wait only for prompt readers
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.watch_retention import TICK_S

if TYPE_CHECKING:
    from balsad.server.core.timers import Timers
    from balsad.server.mvcc.store import Store

GATHER_S: Final = 0.01
"""Delay of the first pass, so that watches that are created together share it."""
PAUSE_S: Final = 0.001
"""Time between two passes. It is extended while other work takes more than half of it."""
RETRY_S: Final = 0.01


class UnsyncedWatchers:
    """Schedules the background work of the store's watchers, which have no clock themselves."""

    def __init__(
        self,
        store: Store,
        timers: Timers,
        flush: Callable[[], None],
        monotonic: Callable[[], float],
        cpu_time: Callable[[], float] = time.thread_time,
    ) -> None:
        """`flush` writes the gathered responses to the connections."""
        self._watchers = store.watchers
        self._timers = timers
        self._flush = flush
        self._monotonic = monotonic
        self._cpu_time = cpu_time
        # The time until which other work has precedence, and the CPU time at the start of the present pause.
        self._yields_until = 0.0
        self._paused_at_cpu_s = 0.0

    def poll(self) -> None:
        """Schedule each kind of work that the watchers have waiting."""
        watchers = self._watchers
        if watchers.wants_sync:
            self._timers.once("watch sync", GATHER_S, self._sync)
        if watchers.wants_large_step:
            self._timers.once("watch large", 0, self._large_step)
        if watchers.wants_retry:
            self._timers.once("watch retry", RETRY_S, self._retry)
        if watchers.retention.lagging:
            self._timers.once("watch tick", TICK_S, self._tick)

    def _tick(self) -> None:
        self._watchers.tick()
        self.poll()

    def _sync(self) -> None:
        """Run one pass, unless the member is busy and other work has not yet had as long as the previous pass."""
        began = self._monotonic()
        # The member is busy if other work has used more than half of the pause since the previous call.
        is_busy = self._cpu_time() - self._paused_at_cpu_s > PAUSE_S / 2
        if began >= self._yields_until or not is_busy:
            self._watchers.sync_step()
            self._flush()
            ended = self._monotonic()
            self._yields_until = ended + (ended - began)  # other work gets as long as this pass took
        self._paused_at_cpu_s = self._cpu_time()
        if self._watchers.wants_sync:
            # This comes before `poll`, which would use the longer delay of a first pass.
            self._timers.once("watch sync", PAUSE_S, self._sync)
        self.poll()

    def _large_step(self) -> None:
        """Process one slice of a large revision, and schedule the next."""
        self._watchers.large_step()
        self._flush()
        self.poll()

    def _retry(self) -> None:
        """Send again to watchers whose connection was full."""
        self._watchers.retry_victims()
        self._flush()
        self.poll()
