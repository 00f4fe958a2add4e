"""Brings unsynced watchers (those behind the store) up to date in bounded steps."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.watch_retention import TICK_S

if TYPE_CHECKING:
    from balsad.server.core.timers import Timers
    from balsad.server.mvcc import Store

SYNC_S: Final = 0.1
"""Minimum time between two passes over all unsynced watchers; the first one after a pause does not wait."""
SYNC_SOON_S: Final = 0.01
RETRY_S: Final = 0.01


class UnsyncedWatchers:
    def __init__(self, store: Store, timers: Timers, flush: Callable[[], None]) -> None:
        """`flush` writes the gathered responses to the connections."""
        self._watchers = store.watchers
        self._timers = timers
        self._flush = flush
        self._is_resting = False

    def poll(self) -> None:
        """Schedule the next pass if there are unsynced watchers."""
        watchers = self._watchers
        if watchers.wants_sync and (watchers.wants_sync_soon or not self._is_resting):
            self._timers.once("watch sync", SYNC_SOON_S, self._sync)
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
        self._is_resting = True
        self._timers.once("watch rest", SYNC_S, self._end_rest)
        self._watchers.sync_step()
        self._flush()
        self.poll()

    def _large_step(self) -> None:
        self._watchers.large_step()
        self._flush()
        self.poll()

    def _end_rest(self) -> None:
        self._is_resting = False
        self.poll()

    def _retry(self) -> None:
        """Send again to watchers whose connection was full."""
        self._watchers.retry_victims()
        self._flush()
        self.poll()
