"""etcd's watch guarantees hold for any reader behaviour: ordered, unique, gapless and atomic per revision.

A compaction cancels no watcher that has been synced, unless its client has stalled.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from balsad.errors import RequestError
from balsad.server.mvcc import catch_up, watch
from balsad.server.mvcc.event import Event, WatchBatch
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.mvcc.watch_retention import CLIENT_TICKS_MAX
from balsad.server.mvcc.watch_stream import PROGRESS_ID, WatchStream
from balsad.server.mvcc.watcher_group import WAITING
from balsad.server.proto import kv_pb2
from tests.kit.checkers.mvcc_model import Change, Delete, Model, Put, apply, in_range
from tests.kit.fakes.memory_backend import MemoryBackend
from tests.kit.tiers import examples

KEYS = [b"a", b"ab", b"b", b"c"]
keys = st.sampled_from(KEYS)
ends = st.sampled_from([b"", b"", b"\0", b"b", b"c", b"d"])


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """So that a short history takes many passes."""
    monkeypatch.setattr(catch_up, "REVISIONS_PER_BATCH", 3)
    monkeypatch.setattr(catch_up, "ROWS_PER_PASS", 5)
    monkeypatch.setattr(catch_up, "ROWS_AT_ONCE", 2)
    monkeypatch.setattr(catch_up, "EVENTS_PER_PASS", 20)
    monkeypatch.setattr(catch_up, "INDEXED_KEYS_MAX", 3)
    monkeypatch.setattr(catch_up, "INDEXED_CHANGES_MAX", 2)
    monkeypatch.setattr(catch_up, "BYTES_PER_BATCH", 60)
    monkeypatch.setattr(catch_up, "BYTES_PER_PASS", 120)
    monkeypatch.setattr(watch, "WATCHERS_PER_PASS", 3)
    yield


class Reader:
    """A client stream with room for a few batches, and what its watches were told."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.capacity = 4
        self.told: dict[int, list[WatchBatch]] = {}
        self.expected_from: dict[int, int] = {}
        self.interest: dict[int, tuple[bytes, bytes, bool, bool]] = {}
        self.cancelled: set[int] = set()
        self.over: dict[int, int] = {}
        """Watches that a compaction ended: they hold their ids until they are canceled."""
        self.protected: set[int] = set()
        """Watches that no compaction may cancel."""
        self.stream: WatchStream = store.watchers.open(self.take, unread=lambda: int(self.capacity == 0))
        self.quiet = False

    @property
    def ids(self) -> set[int]:
        """The ids in use."""
        return {*self.interest, *self.over}

    def take(self, watch_id: int, batch: WatchBatch) -> bool:
        assert not self.quiet, "the sink was called inside watch()"
        if self.capacity == 0:
            return False
        self.capacity -= 1
        if watch_id == PROGRESS_ID:
            for each in self.interest:
                self.told[each].append(batch)
            return True
        assert watch_id not in self.cancelled
        assert watch_id not in self.over
        if batch.compact_revision:
            assert batch.compact_revision == self.store.compact_revision
            assert watch_id not in self.protected
            self.over[watch_id] = batch.compact_revision
        self.told[watch_id].append(batch)
        return True


class Watching(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.backend = MemoryBackend()
        self.store = Store(self.backend, leases=NoLeases(), compaction_batch=3)
        self.store.restore()
        self.model = Model()
        self.readers = [Reader(self.store), Reader(self.store)]

    @initialize(events_at_once=st.sampled_from([1, 2, 1000]), capacity=st.integers(0, 4))
    def begin(self, events_at_once: int, capacity: int) -> None:
        self.store.watchers.events_at_once = events_at_once
        self.read(0, capacity)
        for which in (0, 1):
            self.watch(which, b"a", b"d", 0, True, 0, (False, False))

    @rule(key=keys, value=st.sampled_from([b"", b"v", b"x" * 100]))
    def put(self, key: bytes, value: bytes) -> None:
        self.model.apply([Put(key, value)])
        apply(self.store, [Put(key, value)])

    @rule(first=keys, second=keys, gone=keys, end=ends)
    def txn(self, first: bytes, second: bytes, gone: bytes, end: bytes) -> None:
        ops: list[Put | Delete] = [Delete(gone, end)]
        ops += [Put(key, b"t") for key in {first: 0, second: 0} if not in_range(key, gone, end)]
        self.model.apply(ops)
        apply(self.store, ops)

    @rule(
        which=st.integers(0, 1),
        key=keys,
        end=ends,
        back=st.integers(-3, 30),
        from_now=st.booleans(),
        watch_id=st.sampled_from([0, 0, 0, 5, 6]),
        filters=st.sampled_from([(False, False), (False, False), (True, False), (False, True), (True, True)]),
    )
    def watch(
        self, which: int, key: bytes, end: bytes, back: int, from_now: bool, watch_id: int, filters: tuple[bool, bool]
    ) -> None:
        reader = self.readers[which]
        start = 0 if from_now else max(1, self.store.current_revision + 1 - back)
        in_use = reader.ids
        reader.quiet = True
        try:
            given_id = reader.stream.watch(key, end, start, watch_id, *filters)
        except RequestError as error:
            assert watch_id in in_use if "duplicate" in error.text else end not in (b"", b"\0") and key >= end
            return
        finally:
            reader.quiet = False
        assert given_id not in in_use
        assert given_id == watch_id or not watch_id
        reader.told[given_id] = []
        reader.cancelled.discard(given_id)
        reader.interest[given_id] = (key, end, *filters)
        reader.expected_from[given_id] = start or self.store.current_revision + 1

    @rule(which=st.integers(0, 1), pick=st.integers(0, 9))
    def cancel(self, which: int, pick: int) -> None:
        reader = self.readers[which]
        was_in_use = pick in reader.ids
        assert reader.stream.cancel(pick) == was_in_use
        if was_in_use:
            reader.cancelled.add(pick)
            reader.protected.discard(pick)
            reader.interest.pop(pick, None)
            reader.over.pop(pick, None)

    @rule(which=st.integers(0, 1), capacity=st.integers(0, 5))
    def read(self, which: int, capacity: int) -> None:
        self.readers[which].capacity = capacity

    @rule(which=st.integers(0, 1))
    def resume(self, which: int) -> None:
        self.readers[which].stream.resume()

    @rule()
    def sync(self) -> None:
        assert self.store.watchers.sync_step() == self.store.watchers.wants_sync

    @rule()
    def retry(self) -> None:
        self.store.watchers.retry_victims()

    @rule(which=st.integers(0, 1), pick=st.integers(0, 9), everything=st.booleans())
    def progress(self, which: int, pick: int, everything: bool) -> None:
        reader = self.readers[which]
        for each in [each for each in reader.over if each in reader.interest]:
            del reader.interest[each]
        if everything:
            reader.stream.progress_if_synced()
        else:
            reader.stream.request_progress(pick)

    @precondition(lambda self: self.store.current_revision > 3)
    @rule(back=st.sampled_from([0, 0, 1, 2, 10]), steps=st.sampled_from([0, 2, 100]))
    def compact(self, back: int, steps: int) -> None:
        revision = self.store.current_revision - back
        if revision > self.store.compact_revision:
            self.store.compact(revision)
            self.model.compacted = revision
        self.step_compactions(steps)

    def step_compactions(self, steps: int) -> None:
        for _ in range(steps):
            if self.store.compactions:
                self.store.compactions[0].step()

    @precondition(lambda self: self.store.compactions)
    @rule()
    def stall(self) -> None:
        """Clients that read nothing do not hold up a compaction."""
        hub = self.store.watchers
        for _ in range(len(self.readers) + 1):
            hub.retry_victims()
            for reader in self.readers:
                if reader.capacity == 0:
                    reader.protected.clear()
            for _ in range(CLIENT_TICKS_MAX + 1):
                hub.tick()
            self.step_compactions(300)
        assert not self.store.compactions

    @invariant()
    def protect_synced_watchers(self) -> None:
        for reader in self.readers:
            if not reader.stream.is_blocked:
                reader.protected |= {
                    each.id for each in self.store.watchers.synced.all() if each.stream is reader.stream
                }

    @rule(data=st.booleans())
    def replace_backend(self, data: bool) -> None:
        """A follower that fell behind goes on with the leader's file."""
        for reader in self.readers:
            reader.protected.clear()
        self.store.replace_backend(self.backend.copy() if data else self.backend)
        self.backend = self.store.backend  # type: ignore[assignment]

    @invariant()
    def nobody_was_told_anything_wrong(self) -> None:
        for reader in self.readers:
            for watch_id in reader.interest:
                self.check(reader, watch_id)

    @invariant()
    def counts_add_up(self) -> None:
        hub = self.store.watchers
        open_watches = sum(len(reader.stream.watchers) for reader in self.readers)
        unsynced = sum(len(reader.stream.unsynced) for reader in self.readers)
        unsynced += sum(each.state == WAITING for reader in self.readers for each in reader.stream.watchers.values())
        held = sum(reader.stream.held is not None for reader in self.readers)
        assert hub.watcher_count == open_watches == hub.synced.size + unsynced + held
        assert hub.slow_count == unsynced + held
        assert len(hub.synced.all()) == hub.synced.size

    def teardown(self) -> None:
        """Once they read again, everybody gets everything."""
        hub = self.store.watchers
        for reader in self.readers:
            reader.capacity = 1 << 30
        hub.retry_victims()
        for _ in range(2000):
            if not hub.wants_sync:
                break
            hub.sync_step()
        assert not hub.wants_sync
        assert not hub.wants_retry
        assert hub.slow_count == 0
        assert not hub.retention.lagging
        for reader in self.readers:
            for watch_id in reader.interest:
                self.check(reader, watch_id)
                if watch_id not in reader.over:
                    told = [event for batch in reader.told[watch_id] for event in batch.events]
                    assert len(told) == len(self.expected(reader, watch_id))
            reader.stream.close()
        assert (hub.watcher_count, hub.stream_count) == (0, 0)

    def expected(self, reader: Reader, watch_id: int) -> list[Change]:
        key, end, no_put, no_delete = reader.interest[watch_id]
        return [
            change
            for change in self.model.changes
            if change.main >= reader.expected_from[watch_id]
            and in_range(change.key, key, end)
            and not (no_delete if change.is_delete else no_put)
        ]

    def check(self, reader: Reader, watch_id: int) -> None:
        """What it was told so far is how its history begins, in whole revisions."""
        expected = self.expected(reader, watch_id)
        told = 0
        for batch in reader.told[watch_id]:
            for event in batch.events:
                change = expected[told]
                told += 1
                assert (event.mod_revision, event.key, event.is_delete) == (change.main, change.key, change.is_delete)
                assert shown(event) == change
            if batch.events:
                assert told == len(expected) or expected[told].main > expected[told - 1].main
                assert batch.revision >= batch.events[-1].mod_revision
            elif not batch.compact_revision:
                assert told == len(expected) or expected[told].main > batch.revision
        if watch_id in reader.over:
            assert reader.expected_from[watch_id] < reader.over[watch_id]


def shown(event: Event) -> Change:
    """The change that an encoded event tells of; it does not tell the sub revision."""
    decoded = kv_pb2.Event.FromString(event.encoded)
    kv = decoded.kv
    is_delete = decoded.type == kv_pb2.Event.DELETE
    assert not decoded.HasField("prev_kv")
    return _AnySub(kv.mod_revision, 0, kv.key, is_delete, kv.create_revision, kv.version, kv.value, kv.lease)


class _AnySub(Change):
    def __eq__(self, other: object) -> bool:
        return isinstance(other, Change) and self[2:] == other[2:] and self[0] == other[0]

    __hash__ = None  # type: ignore[assignment]


TestWatching = Watching.TestCase
TestWatching.settings = settings(max_examples=examples(120), stateful_step_count=50, deadline=None)


@settings(max_examples=examples(100), deadline=None)
@given(
    changes=st.lists(st.one_of(st.builds(Put, keys, st.binary(max_size=3)), st.builds(Delete, keys)), max_size=20),
    compact_at=st.floats(0, 1),
)
def test_prev_kv_is_the_value_one_revision_earlier_unless_compacted(
    changes: list[Put | Delete], compact_at: float
) -> None:
    """etcd serverWatchStream.sendLoop: a Range at mod_revision - 1, nothing when that is compacted."""
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    model = Model()
    events: list[Event] = []

    def take(_: int, batch: WatchBatch) -> bool:
        events.extend(batch.events)
        return True

    store.watchers.open(take).watch(b"\0", b"\0", 0)
    for change in changes:
        model.apply([change])
        apply(store, [change])
    compacted = int(compact_at * store.current_revision)
    store.compact(compacted)

    for event in events:
        decoded = kv_pb2.Event.FromString(event.encoded_with_prev(store))

        before = model.at(event.mod_revision - 1).get(event.key)
        visible = before is not None and event.mod_revision - 1 >= compacted
        assert decoded.HasField("prev_kv") == visible
        if before is not None and visible:
            assert decoded.prev_kv.SerializeToString() == before.stored()
