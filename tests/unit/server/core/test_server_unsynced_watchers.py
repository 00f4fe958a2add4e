"""Watchers that start in the past: the timing of the passes that send them the events they missed."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

import pytest

from balsad.server.core.maintenance.unsynced_watchers import SYNC_S, SYNC_SOON_S, UnsyncedWatchers
from balsad.server.core.timers import Timers
from balsad.server.mvcc import NoLeases, Store
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend


class Moments:
    """Timers on a time of their own; `go_on` lets it come to the next one."""

    def __init__(self) -> None:
        self.now = 0.0
        self.waiting: dict[str, tuple[float, Callable[[], None]]] = {}

    def once(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        self.waiting.setdefault(name, (self.now + seconds, action))

    def go_on(self) -> None:
        name = min(self.waiting, key=lambda name: self.waiting[name][0])
        self.now, action = self.waiting.pop(name)
        action()


def test_the_first_unsynced_watcher_is_synced_promptly_and_later_ones_in_batches() -> None:
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    put(store, b"a", b"1")
    sync_times: list[float] = []
    moments = Moments()
    late = UnsyncedWatchers(store, cast(Timers, moments), lambda: None)

    def watch() -> None:
        stream = store.watchers.open(lambda _id, _batch: sync_times.append(moments.now) is None)
        stream.watch(b"a", b"", 1)
        late.poll()

    watch()
    moments.go_on()
    assert sync_times == pytest.approx([SYNC_SOON_S])

    watch()
    watch()
    while moments.waiting:
        moments.go_on()
    assert sync_times[1:] == pytest.approx([SYNC_SOON_S + SYNC_S + SYNC_SOON_S] * 2)
