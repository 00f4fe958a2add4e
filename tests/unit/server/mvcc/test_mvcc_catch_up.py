"""The work of catching up: which rows are read, how often, and who waits for whom."""

import pytest

from balsad.server.mvcc import catch_up
from balsad.server.mvcc.catch_up import BYTES_PER_BATCH, INDEXED_CHANGES_MAX
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend

ROWS_PER_PASS = 200


class CountingBackend(MemoryBackend):
    rows_scanned = 0

    def scan(self, *arguments):
        rows = super().scan(*arguments)
        self.rows_scanned += len(rows)
        return rows


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(catch_up, "ROWS_PER_PASS", ROWS_PER_PASS)
    monkeypatch.setattr(catch_up, "REVISIONS_PER_BATCH", 100)
    monkeypatch.setattr(catch_up, "ROWS_AT_ONCE", 8)
    store = Store(CountingBackend(), leases=NoLeases())
    store.restore()
    return store


def watch(store, key, end, start_revision):
    """The list that receives the revisions of the watch's events."""
    revisions = []

    def take(_watch_id, batch):
        revisions.extend(event.mod_revision for event in batch.events)
        return True

    store.watchers.open(take).watch(key, end, start_revision)
    return revisions


def sync(store):
    passes = 1
    while store.watchers.sync_step():
        passes += 1
    return passes


def test_quiet_prefixes_catch_up_in_one_pass_without_a_scan(store):
    expected = {number: [put(store, b"quiet/%02d/key" % number)] for number in range(50)}
    for _ in range(10 * ROWS_PER_PASS):
        put(store, b"busy")
    received = {number: watch(store, b"quiet/%02d/" % number, b"quiet/%02d0" % number, 1) for number in expected}

    assert (sync(store), store.backend.rows_scanned, received) == (1, 0, expected)


def test_watchers_at_different_revisions_share_the_scan(store):
    prefixes, rows = 20, 40 * ROWS_PER_PASS
    for number in range(rows):
        put(store, b"%02d/key" % (number % prefixes))
    starts = [2 + number * prefixes * 10 for number in range(prefixes)]
    received = [watch(store, b"%02d/" % number, b"%02d0" % number, start) for number, start in enumerate(starts)]

    sync(store)

    assert received == [list(range(start + number, rows + 2, prefixes)) for number, start in enumerate(starts)]
    assert rows <= store.backend.rows_scanned <= 2.2 * rows


def test_overlapping_ranges_share_the_few_rows_that_they_have_missed(store):
    revisions = [put(store, b"%03d" % number) for number in range(0, 100, 10)]
    received = [watch(store, b"%03d" % number, b"\0" if number % 2 else b"1", 1) for number in range(100)]

    assert (sync(store), store.backend.rows_scanned) == (1, len(revisions))
    assert received == [revisions[(number + 9) // 10 :] for number in range(100)]


@pytest.mark.parametrize("end", [b"", b"b"])
def test_a_watcher_near_the_head_does_not_wait_for_those_far_behind(store, end):
    for _ in range(20 * ROWS_PER_PASS):
        put(store, b"a")
    for number in range(50):
        watch(store, b"a", end, 1 + 10 * number)
    store.watchers.sync_step()
    start = store.current_revision - INDEXED_CHANGES_MAX - 10
    near = watch(store, b"a", end, start)

    for _ in range(3):
        store.watchers.sync_step()

    assert near == list(range(start, store.current_revision + 1))
    assert store.watchers.slow_count == 50


def test_a_pass_reads_little_more_than_its_batch_of_large_values(store):
    for _ in range(INDEXED_CHANGES_MAX + 1):
        put(store, b"a", bytes(BYTES_PER_BATCH // 10))
    received = watch(store, b"a", b"b", 1)

    store.watchers.sync_step()

    assert len(received) == 10
    assert store.backend.rows_scanned <= 20


def test_a_watcher_whose_stream_closes_during_a_send_stays_closed(store):
    put(store, b"a")
    stream = store.watchers.open(lambda _id, _batch: stream.close() is None)
    stream.watch(b"a", b"b", 1)

    sync(store)

    assert (store.watchers.watcher_count, store.watchers.synced.size) == (0, 0)
