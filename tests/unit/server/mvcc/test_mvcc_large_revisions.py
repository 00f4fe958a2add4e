"""The events of a large revision are sent in slices, and are the same as if they were sent at once."""

import pytest

from balsad.base.wire import bytes_field
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.mvcc.watch_retention import CLIENT_TICKS_MAX, WAIT_TICKS_MAX
from balsad.server.proto import rpc_pb2
from tests.kit.checkers.mvcc_model import put
from tests.kit.fakes.memory_backend import MemoryBackend

KEYS = 400
DELETED_AT = KEYS + 2
RANGES = [(b"k", b"l"), (b"\0", b"\0"), (b"k100", b"k300"), (b"k007", b""), (b"k399", b"\0"), (b"x", b"y")]


class Reader:
    """One watcher, whose `responses` are lists of decoded events."""

    def __init__(self, store, key=b"k", end=b"l", start=0, wants_previous=True, **filters):
        self.store, self.wants_previous = store, wants_previous
        self.responses, self.bodies, self.is_full = [], [], False
        self.unread_bytes, self.is_canceled = 1 << 20, False
        self.stream = store.watchers.open(
            self.take, lambda: 0 if self.is_full else 1 << 20, takes_encoded=True, unread=lambda: self.unread_bytes
        )
        self.stream.watch(key, end, start, wants_previous=wants_previous, **filters)

    def take(self, _watch_id, batch):
        if not self.is_full:
            self.is_canceled = bool(batch.compact_revision)
            events = [
                event.encoded_with_prev(self.store) if self.wants_previous else event.encoded for event in batch.events
            ]
            self.bodies.append(batch.encoded or b"".join(bytes_field(11, event) for event in events))
            self.responses.append(list(rpc_pb2.WatchResponse.FromString(self.bodies[-1]).events))
        return not self.is_full

    @property
    def sizes(self):
        return [len(events) for events in self.responses]


def filled(events_at_once=50, value=b"v"):
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    store.watchers.events_at_once = events_at_once
    for number in range(KEYS):
        put(store, b"k%03d" % number, value)
    return store


def delete_all(store):
    write = store.write()
    write.delete_range(b"k", b"l")
    write.end()


def settle(store):
    store.watchers.retry_victims()
    while store.watchers.sync_step():
        pass


@pytest.mark.parametrize("start", [0, DELETED_AT - 5, DELETED_AT])
def test_slices_give_the_same_events(start):
    def events(events_at_once):
        store = filled(events_at_once)
        options = [{}, {"wants_previous": False}, {"no_put": True}, {"no_delete": True}]
        readers = [Reader(store, key, end, start, **fields) for key, end in RANGES for fields in options]
        write = store.write()
        write.put(b"k399", b"changed")
        write.delete_range(b"k200", b"k399")
        write.delete_range(b"k", b"k200")
        write.put(b"k007", b"created again")
        write.end()
        put(store, b"k150", b"later")
        settle(store)
        assert store.watchers.slow_count == 0
        for reader in readers:
            assert sum(any(event.kv.mod_revision == DELETED_AT for event in got) for got in reader.responses) <= 1
        return [b"".join(reader.bodies) for reader in readers]

    assert events(50) == events(1) == events(1 << 30)


def test_only_the_watchers_of_its_keys_wait_and_they_share_one_message():
    store = filled()
    first, second, other = Reader(store), Reader(store), Reader(store, b"x", b"y")
    delete_all(store)
    put(store, b"x", b"v")
    assert (first.sizes, other.sizes) == ([], [1])
    assert not first.stream.progress_if_synced()
    settle(store)
    assert first.sizes == [KEYS] and first.bodies[0] is second.bodies[0]


def test_large_previous_values_make_a_revision_large():
    store = filled(2 * KEYS, bytes(20_000))
    reader = Reader(store)
    delete_all(store)
    store.watchers.large_step()
    assert reader.sizes == []
    settle(store)
    assert reader.sizes == [KEYS]


def write_and_compact(store):
    for value in (b"1", b"2", b"3"):
        put(store, b"k", value)
        put(store, b"x", value)
    return store.compact(store.current_revision)


def finishes(job):
    return any(job.step() for _ in range(100))


@pytest.mark.parametrize("events_at_once", [50, 1000])
@pytest.mark.parametrize("full_ticks", [0, CLIENT_TICKS_MAX - 1])
def test_a_compaction_waits_for_the_events_and_their_previous_values(events_at_once, full_ticks):
    store = filled(events_at_once)
    reader = Reader(store)
    reader.is_full = full_ticks > 0
    delete_all(store)
    job = write_and_compact(store)
    newcomer = Reader(store, start=DELETED_AT)
    for _ in range(full_ticks):
        reader.unread_bytes -= 1
        store.watchers.tick()
        assert not finishes(job)
    reader.is_full = False
    reader.stream.resume()
    assert finishes(job)
    settle(store)
    previous = [event.prev_kv.value for events in reader.responses for event in events]
    assert previous == [b"v"] * KEYS + [b"", b"1", b"2"]
    assert (reader.is_canceled, newcomer.is_canceled) == (False, True)


@pytest.mark.parametrize(("key", "end"), RANGES[:5])
@pytest.mark.parametrize("compacted", [0, 5])
def test_a_compaction_waits_for_a_watcher_that_began_in_the_past(key, end, compacted):
    def events(is_compacted_meanwhile):
        store = filled()
        delete_all(store)
        assert not compacted or finishes(store.compact(compacted))
        reader = Reader(store, key, end, start=5)
        assert not is_compacted_meanwhile or finishes(write_and_compact(store))
        settle(store)
        return [event for events in reader.responses for event in events if event.kv.mod_revision <= DELETED_AT]

    assert events(True) == events(False) != []


@pytest.mark.parametrize(
    ("read_bytes", "ticks"), [(0, CLIENT_TICKS_MAX), (50_000, CLIENT_TICKS_MAX), (1 << 20, WAIT_TICKS_MAX)]
)
def test_a_compaction_gives_up_on_a_client_that_stalls_or_trickles(read_bytes, ticks):
    store = filled()
    reader = Reader(store)
    reader.is_full = True
    delete_all(store)
    job = write_and_compact(store)
    assert not finishes(job)
    for _ in range(ticks):
        reader.unread_bytes -= read_bytes
        store.watchers.tick()
    assert finishes(job)
    reader.is_full = False
    settle(store)
    assert reader.is_canceled and not store.watchers.retention.lagging


@pytest.mark.parametrize("reason", ["quota", "operator"])
def test_a_compaction_stops_waiting_when_its_space_is_needed(reason):
    store = filled()
    reader = Reader(store)
    reader.is_full = True
    delete_all(store)
    job = write_and_compact(store)
    assert not finishes(job)
    if reason == "quota":
        store.watchers.retention.is_space_short = lambda: True
    else:
        store.watchers.retention.stop_waiting(job.revision)
    assert finishes(job)
    reader.is_full = False
    settle(store)
    assert reader.is_canceled


def test_many_watchers_do_not_make_a_small_revision_large():
    store = filled(1000)
    readers = [Reader(store, b"k000", b"k020") for _ in range(2000)]
    delete_all(store)
    assert all(reader.sizes == [20] for reader in readers)


def test_equal_watchers_share_the_backlog_of_a_large_revision():
    store, batches = filled(), []
    for _ in range(3):
        store.watchers.open(lambda _id, batch: batches.append(batch) is None).watch(b"k", b"l", 0)
    delete_all(store)
    put(store, b"k", b"later")
    while store.watchers.wants_large_step:
        store.watchers.large_step()
    settle(store)
    assert store.watchers.slow_count == 0
    assert batches[3] is batches[4] is batches[5]


@pytest.mark.parametrize("steps", [0, 2])
@pytest.mark.parametrize("disturbance", ["full", "closed", "snapshot"])
def test_a_disturbance_loses_and_repeats_no_event(disturbance, steps):
    store = filled()
    disturbed, other = Reader(store), Reader(store)
    delete_all(store)
    for _ in range(steps):
        store.watchers.large_step()
    if disturbance == "full":
        disturbed.is_full = True
    elif disturbance == "closed":
        disturbed.stream.close()
    else:
        store.replace_backend(store.backend)
    settle(store)
    assert (other.sizes, store.watchers.held_bytes) == ([KEYS], 0)
    disturbed.is_full = False
    settle(store)
    assert (disturbed.sizes, store.watchers.slow_count) == ([] if disturbance == "closed" else [KEYS], 0)
