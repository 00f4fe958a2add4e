"""Watch streams: ids, rejections, past and future start revisions, and stalled readers."""

from __future__ import annotations

import pytest

from balsad.server.mvcc.catch_up import BYTES_PER_BATCH, EVENTS_PER_PASS, REVISIONS_PER_BATCH
from balsad.server.mvcc.event import Event, WatchBatch
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.mvcc.watch_stream import PROGRESS_ID, DuplicateWatchIdError, EmptyWatchRangeError, WatchStream
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend


class Inbox:
    """A sink that can be full."""

    def __init__(self, store: Store) -> None:
        self.batches: list[tuple[int, WatchBatch]] = []
        self.full = False
        self.stream: WatchStream = store.watchers.open(self.take)

    def take(self, watch_id: int, batch: WatchBatch) -> bool:
        if self.full:
            return False
        self.batches.append((watch_id, batch))
        return True

    def revisions(self, watch_id: int = 0) -> list[int]:
        return [event.mod_revision for event in self.events(watch_id)]

    def events(self, watch_id: int = 0) -> list[Event]:
        return [event for to, batch in self.batches if to == watch_id for event in batch.events]


@pytest.fixture
def store() -> Store:
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    return store


@pytest.fixture
def inbox(store: Store) -> Inbox:
    return Inbox(store)


def sync(store: Store) -> int:
    """Passes until nothing is left to do."""
    passes = 0
    while store.watchers.wants_sync:
        store.watchers.sync_step()
        passes += 1
        assert passes < 10_000
    return passes


def compact(store: Store, revision: int) -> None:
    job = store.compact(revision)
    while not job.step():
        pass


def test_watch_ids_start_at_0_and_skip_those_in_use(inbox: Inbox) -> None:
    stream = inbox.stream
    assert [stream.watch(b"a", b"", 0), stream.watch(b"a", b"", 0, 2), stream.watch(b"a", b"", 0)] == [0, 2, 1]
    assert stream.watch(b"a", b"", 0) == 3

    assert stream.cancel(1)
    assert not stream.cancel(1)
    assert stream.watch(b"a", b"", 0, 1) == 1


def test_watch_errors_match_etcd(inbox: Inbox) -> None:
    inbox.stream.watch(b"a", b"", 0, 7)

    with pytest.raises(DuplicateWatchIdError, match=r"^mvcc: duplicate watch ID provided on the WatchStream$"):
        inbox.stream.watch(b"b", b"", 0, 7)
    with pytest.raises(EmptyWatchRangeError, match=r"^mvcc: watcher range is empty$"):
        inbox.stream.watch(b"b", b"b", 0)
    assert inbox.stream.watch(b"b", b"\0", 0) == 0


def test_one_event_object_is_shared_by_all_watchers(store: Store, inbox: Inbox) -> None:
    """Encoding it once is what makes thousands of watchers of one key affordable."""
    other = Inbox(store)
    inbox.stream.watch(b"a", b"", 0)
    inbox.stream.watch(b"a", b"b", 0)
    other.stream.watch(b"\0", b"\0", 0)

    put(store, b"a", b"v")

    events = [batch.events[0] for _, batch in inbox.batches + other.batches]
    assert len(events) == 3
    assert events[0] is events[1] is events[2]
    assert events[0].encoded is events[2].encoded


def test_a_txn_is_one_batch_and_one_revision(store: Store, inbox: Inbox) -> None:
    put(store, b"gone")
    inbox.stream.watch(b"\0", b"\0", 0)
    inbox.stream.watch(b"\0", b"\0", 0, no_delete=True)

    txn = store.write()
    txn.put(b"b", b"")
    txn.delete_range(b"gone")
    txn.put(b"a", b"")
    assert inbox.batches == []
    txn.end()

    assert [(to, batch.revision, [(e.key, e.is_delete) for e in batch.events]) for to, batch in inbox.batches] == [
        (0, 3, [(b"b", False), (b"gone", True), (b"a", False)]),
        (1, 3, [(b"b", False), (b"a", False)]),
    ]


def test_a_txn_without_changes_notifies_no_watcher(store: Store, inbox: Inbox) -> None:
    inbox.stream.watch(b"\0", b"\0", 0)

    txn = store.write()
    assert txn.delete_range(b"\0", b"\0") == 0
    assert txn.end() == 1

    assert inbox.batches == []


def test_a_watch_from_a_future_revision_gets_no_earlier_events(store: Store, inbox: Inbox) -> None:
    inbox.stream.watch(b"a", b"", 4)
    for _ in range(4):
        put(store, b"a")

    assert inbox.revisions() == [4, 5]


def test_a_stream_with_a_future_watch_gets_no_progress_notification(store: Store, inbox: Inbox) -> None:
    """A client resumes every watch of the stream from the notified revision plus one."""
    put(store, b"a")
    inbox.stream.watch(b"a", b"", 3)
    inbox.stream.watch(b"a", b"", 4)

    assert inbox.stream.progress_if_synced()
    assert inbox.batches == []
    put(store, b"x")
    assert inbox.stream.progress_if_synced()
    assert [(watch_id, batch.revision) for watch_id, batch in inbox.batches] == [(PROGRESS_ID, 3)]


@pytest.mark.parametrize("end", [b"", b"b"])
def test_a_negative_start_is_from_the_beginning(store: Store, inbox: Inbox, end: bytes) -> None:
    put(store, b"a")
    inbox.stream.watch(b"a", end, -1)

    sync(store)

    assert inbox.revisions() == [2]
    compact(store, 2)
    inbox.stream.watch(b"a", end, -1)
    sync(store)
    assert inbox.batches[-1][1].compact_revision == 2


def test_a_watch_from_a_past_revision_catches_up_and_continues(store: Store, inbox: Inbox) -> None:
    for _ in range(3):
        put(store, b"a")
    inbox.stream.watch(b"a", b"", 3)
    inbox.stream.watch(b"a", b"b", 2)
    put(store, b"a")
    assert inbox.batches == []

    sync(store)
    put(store, b"a")

    assert (inbox.revisions(0), inbox.revisions(1)) == ([3, 4, 5, 6], [2, 3, 4, 5, 6])
    assert [batch.revision for _, batch in inbox.batches] == [5, 5, 6, 6]


def test_progress_is_notified_only_when_synced(store: Store, inbox: Inbox) -> None:
    put(store, b"a")
    assert inbox.stream.progress_if_synced()
    assert inbox.batches == []  # a stream without watches is told nothing
    inbox.stream.watch(b"x", b"", 1)

    assert not inbox.stream.progress_if_synced()
    assert not inbox.stream.request_progress(0)
    sync(store)
    assert inbox.stream.request_progress(0)
    assert inbox.stream.progress_if_synced()

    assert [(to, batch.revision, batch.events) for to, batch in inbox.batches] == [(0, 2, []), (-1, 2, [])]
    assert not inbox.stream.request_progress(9)
    inbox.full = True
    assert not inbox.stream.progress_if_synced()


def test_progress_is_notified_to_a_watch_from_the_next_revision(store: Store, inbox: Inbox) -> None:
    put(store, b"a")
    inbox.stream.watch(b"x", b"", 3)
    inbox.stream.watch(b"x", b"", 4)

    assert inbox.stream.request_progress(0)
    # A client that was told goes on from there when it connects again, and would hear of what it never asked for.
    assert not inbox.stream.request_progress(1)
    put(store, b"a")
    assert inbox.stream.request_progress(1)

    assert [(to, batch.revision) for to, batch in inbox.batches] == [(0, 2), (1, 3)]


@pytest.mark.parametrize("end", [b"", b"b"])
def test_a_compacted_start_ends_the_watch(store: Store, inbox: Inbox, end: bytes) -> None:
    for _ in range(9):
        put(store, b"a")
    compact(store, 6)
    inbox.stream.watch(b"a", end, 5)
    inbox.stream.watch(b"a", end, 6)

    sync(store)

    assert [(b.revision, b.events, b.compact_revision) for to, b in inbox.batches if to == 0] == [(0, [], 6)]
    assert inbox.revisions(1) == [6, 7, 8, 9, 10]
    assert inbox.stream.progress_if_synced()
    assert store.watchers.watcher_count == 1


def test_a_compacted_watch_keeps_its_id_until_it_is_canceled(store: Store, inbox: Inbox) -> None:
    """Source: etcd watchStream.Watch, Cancel."""
    for _ in range(3):
        put(store, b"a")
    compact(store, 4)
    inbox.stream.watch(b"a", b"", 2, 7)
    sync(store)

    with pytest.raises(DuplicateWatchIdError):
        inbox.stream.watch(b"a", b"", 0, 7)
    assert inbox.stream.cancel(7)
    assert not inbox.stream.cancel(7)
    assert inbox.stream.watch(b"a", b"", 0, 7) == 7


@pytest.mark.parametrize("end", [b"", b"b"])
def test_a_watch_from_the_compact_revision_gets_the_delete_at_that_revision(
    store: Store, inbox: Inbox, end: bytes
) -> None:
    """etcd 3.5.16: a compaction at a tombstone keeps it; earlier patches lost the event."""
    put(store, b"a")
    txn = store.write()
    txn.delete_range(b"a")
    txn.end()
    put(store, b"b")
    compact(store, 3)
    inbox.stream.watch(b"a", end, 3)

    sync(store)

    assert [(event.mod_revision, event.is_delete) for event in inbox.events()] == [(3, True)]


def test_a_stalled_reader_holds_one_batch_regardless_of_its_watch_count(store: Store, inbox: Inbox) -> None:
    other = Inbox(store)
    for i in range(100):
        inbox.stream.watch(b"a", b"b%d" % i, 0)
    other.stream.watch(b"a", b"", 0)
    inbox.full = True

    for _ in range(50):
        put(store, b"a", b"v")
        sync(store)
        assert not store.watchers.retry_victims()

    hub = store.watchers
    assert inbox.stream.held is not None
    assert len(inbox.stream.held[1].events) == 1
    assert (hub.slow_count, hub.watcher_count, hub.wants_sync, hub.wants_retry) == (100, 101, False, True)
    assert other.revisions() == list(range(2, 52))

    inbox.full = False
    assert inbox.stream.resume()
    sync(store)
    put(store, b"a", b"v")

    assert all(inbox.revisions(i) == list(range(2, 53)) for i in range(100))
    assert hub.slow_count == 0


def test_a_sink_that_becomes_writable_during_a_batch_gets_it_once(store: Store, inbox: Inbox) -> None:
    """What it is given may leave at once, and then it says so before it answers."""
    inbox.stream.watch(b"a", b"", 0)
    inbox.full = True
    put(store, b"a", b"1")
    assert inbox.stream.held is not None

    def take(watch_id: int, batch: WatchBatch) -> bool:
        inbox.batches.append((watch_id, batch))
        assert not inbox.stream.resume()
        return True

    inbox.stream.sink = take
    assert inbox.stream.resume()
    put(store, b"a", b"2")

    assert inbox.revisions() == [2, 3]
    assert inbox.stream.held is None


def test_cancelling_a_victim_unblocks_the_other_watchers_of_its_stream(store: Store, inbox: Inbox) -> None:
    inbox.stream.watch(b"a", b"", 0)
    inbox.stream.watch(b"a", b"", 0)
    inbox.full = True
    put(store, b"a")
    put(store, b"a")
    inbox.full = False

    inbox.stream.cancel(0)
    sync(store)

    assert [to for to, _ in inbox.batches] == [1]
    assert inbox.revisions(1) == [2, 3]


def test_a_stream_closed_while_full_leaves_nothing_behind(store: Store, inbox: Inbox) -> None:
    put(store, b"a")
    inbox.stream.watch(b"a", b"", 0)
    inbox.stream.watch(b"a", b"", 1)
    inbox.full = True
    put(store, b"a")

    inbox.stream.close()
    inbox.stream.close()

    hub = store.watchers
    assert (hub.watcher_count, hub.stream_count, hub.wants_sync, hub.wants_retry, hub.synced.size) == (
        (0, 0, False, False, 0)
    )
    put(store, b"a")
    assert inbox.batches == []


@pytest.mark.parametrize("end", [b"", b"b"])
def test_catch_up_batches_are_bounded_by_revisions(store: Store, inbox: Inbox, end: bytes) -> None:
    """etcd watchBatchMaxRevs."""
    count = 2 * REVISIONS_PER_BATCH + 5
    for _ in range(count):
        put(store, b"a")
    inbox.stream.watch(b"a", end, 1)

    sync(store)

    sizes = [len(batch.events) for _, batch in inbox.batches]
    assert sum(sizes) == count
    assert max(sizes) == REVISIONS_PER_BATCH
    assert inbox.revisions() == list(range(2, count + 2))


@pytest.mark.parametrize("end", [b"", b"b"])
def test_catch_up_batches_are_bounded_by_bytes(store: Store, inbox: Inbox, end: bytes) -> None:
    size = BYTES_PER_BATCH // 4
    for _ in range(20):
        put(store, b"a", b"x" * size)
    inbox.stream.watch(b"a", end, 1)

    sync(store)

    assert inbox.revisions() == list(range(2, 22))
    assert max(len(batch.events) for _, batch in inbox.batches) <= 4


@pytest.mark.parametrize("end", [b"", b"b"])
def test_a_sync_pass_is_bounded_by_the_total_of_events_sent(store: Store, inbox: Inbox, end: bytes) -> None:
    count, watches = 1000, 60
    for _ in range(count):
        put(store, b"a")
    for number in range(watches):
        inbox.stream.watch(b"a", end * (number + 1), 2 + number)

    events_per_pass: list[int] = []
    while store.watchers.wants_sync:
        before = sum(len(batch.events) for _, batch in inbox.batches)
        store.watchers.sync_step()
        events_per_pass.append(sum(len(batch.events) for _, batch in inbox.batches) - before)

    assert sum(events_per_pass) == sum(count - number for number in range(watches))
    # An event that is read once costs each further watcher about an eighth.
    assert EVENTS_PER_PASS <= max(events_per_pass) <= 8 * EVENTS_PER_PASS + count


@pytest.mark.parametrize("value_size", [1, 5000])
def test_a_sync_pass_for_equal_watchers_is_bounded_by_the_bytes_sent(
    store: Store, inbox: Inbox, value_size: int
) -> None:
    for _ in range(500):
        put(store, b"a", bytes(value_size))
    for _ in range(2000):
        inbox.stream.watch(b"a", b"b", 1)

    assert store.watchers.sync_step()
    assert 0 < sum(len(batch.events) for _, batch in inbox.batches) * max(value_size, 16) < 24 << 20


def test_sync_passes_serve_many_watchers_in_rotation(store: Store) -> None:
    """Of ten thousand watches in the past none is left out."""
    for i in range(5):
        put(store, b"%d" % i)
    inboxes = [Inbox(store) for _ in range(10)]
    for inbox in inboxes:
        for _ in range(300):
            inbox.stream.watch(b"4", b"", 1)

    passes = sync(store)

    assert passes >= 2
    assert all(len(inbox.batches) == 300 for inbox in inboxes)
    assert store.watchers.slow_count == 0


def test_watches_catch_up_after_the_db_file_is_replaced(store: Store, inbox: Inbox) -> None:
    """etcd watchableStore.Restore: a follower far behind was sent the leader's file."""
    backend = MemoryBackend()
    leader = Store(backend, leases=NoLeases())
    leader.restore()
    for target in (store, leader):
        put(target, b"a")
    inbox.stream.watch(b"a", b"b", 0)
    inbox.stream.watch(b"a", b"b", 1)
    inbox.stream.watch(b"a", b"b", 100)
    sync(store)
    for _ in range(3):
        put(leader, b"a")

    store.replace_backend(backend)
    sync(store)
    put(store, b"a")

    assert inbox.revisions(0) == [3, 4, 5, 6]
    assert inbox.revisions(1) == [2, 3, 4, 5, 6]
    assert inbox.revisions(2) == []
    assert store.watchers.slow_count == 0
