"""When a standby takes over, what it costs until then, and that no history is taken from a live archiver."""

import time
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.catalog.model import Catalog, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import Candidate, ChangeStore
from balsad.balsadm.backup.changes import standby
from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.changes.standby import Standby, StandbyDecision
from balsad.balsadm.backup.coordination import live_history
from balsad.balsadm.backup.coordination.live_history import refuse_live_history
from balsad.balsadm.backup.formats.anchor import make_anchor
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Timeline
from balsad.balsadm.base.problem import Problem
from tests.kit.balsadm.model.store import MemoryTarget


class CountingTarget(MemoryTarget):
    listings = 0

    def list(self, prefix=""):
        self.listings += 1
        return super().list(prefix)


class Active:
    """An archiver that stores a segment every 21 s, as with a `max-lag` of 30 s, on a clock of its own."""

    def __init__(self):
        self.now_s, self.files = 0, {}
        self._store = ChangeStore(MemoryTarget(self.files), "c")
        self._store.take_turn(1, "other:1", "", Candidate(segment_s=21, pulse_s=30))
        self._pulses = self._store.own_pulses()

    def advance(self, *, is_alive):
        """The cluster gets one revision a second."""
        self.now_s += 1
        if is_alive and self.now_s % 21 == 0:
            self._store.put_mark(make_anchor(self.now_s, {}))
            self._pulses.send(self.now_s)


@pytest.fixture
def active(monkeypatch):
    active = Active()
    for module in (standby, live_history):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: active.now_s, time=time.time))
    return active


def test_a_standby_waits_for_the_active_archiver_s_lag_without_listing(active):
    store = ChangeStore(target := CountingTarget(active.files), "c")
    watcher = Standby(store, Catalog(), store.turn(), Timings())
    target.listings = 0

    def verdicts(seconds, *, is_alive):
        return {active.advance(is_alive=is_alive) or watcher.poll(active.now_s) for _ in range(seconds)}

    assert (verdicts(600, is_alive=True), target.listings) == ({StandbyDecision.WAIT}, 0)
    assert StandbyDecision.TAKE_OVER in verdicts(50, is_alive=False)


@pytest.mark.parametrize("is_alive", [True, False])
def test_a_history_is_taken_only_from_a_dead_archiver(active, is_alive):
    timeline = Timeline(id="t", cluster_id="c", directory="c", addresses=("a:1",), started_ms=int(time.time() * 1000))
    arguments = (
        MemoryTarget(active.files),
        Catalog(),
        StoredTimeline(timeline=timeline),
        ClusterIdentity("prod", "d", ("b:1",)),
    )

    try:
        refuse_live_history(*arguments, sleep=lambda _: active.advance(is_alive=is_alive))
    except Problem as problem:
        assert (is_alive, problem.id, active.now_s) == (True, "history-in-use", 21)
    else:
        assert (is_alive, active.now_s) == (False, 75)
