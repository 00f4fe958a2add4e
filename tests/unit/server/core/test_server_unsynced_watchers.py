"""Watchers that start in the past: the timing of the passes that send them the events they missed."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

import pytest

from balsad.server.core.maintenance.unsynced_watchers import GATHER_S, PAUSE_S, UnsyncedWatchers
from balsad.server.core.timers import Timers
from balsad.server.mvcc.catch_up import REVISIONS_PER_BATCH
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend

PASS_S = 0.0095
PASSES = 4


class Member:
    """Timers on simulated time. Other work takes the fraction `load` of the time between two timers."""

    def __init__(self, load: float) -> None:
        self.load = load
        self.now = self.cpu_s = 0.0
        self.waiting: dict[str, tuple[float, Callable[[], None]]] = {}
        self.pass_times: list[float] = []

    def once(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        self.waiting.setdefault(name, (self.now + seconds, action))

    def run(self) -> None:
        while self.waiting:
            due, action = self.waiting.pop(min(self.waiting, key=lambda name: self.waiting[name][0]))
            self.cpu_s += (due - self.now) * self.load
            self.now = due
            action()

    def send(self, _watch_id: int, _batch: object) -> bool:
        self.pass_times.append(self.now)
        self.now += PASS_S
        self.cpu_s += PASS_S
        return True


@pytest.mark.parametrize(("load", "pause_s"), [(0.0, PAUSE_S), (0.3, PAUSE_S), (1.0, 0.01)])
def test_passes_use_the_free_time_and_leave_half_of_the_time_to_a_busy_member(load: float, pause_s: float) -> None:
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    for _ in range(PASSES * REVISIONS_PER_BATCH):
        put(store, b"a")
    member = Member(load)
    unsynced = UnsyncedWatchers(store, cast(Timers, member), lambda: None, lambda: member.now, lambda: member.cpu_s)

    store.watchers.open(member.send).watch(b"a", b"", 1)
    unsynced.poll()
    member.run()

    assert member.pass_times == pytest.approx([GATHER_S + number * (PASS_S + pause_s) for number in range(PASSES)])
