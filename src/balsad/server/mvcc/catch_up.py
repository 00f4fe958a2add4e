"""Catch-up for unsynced watchers, which receive past events in bounded batches.

A watch on one key asks the index for the key's revisions. Watches on ranges
share one pass over the `key` bucket, from the lowest revision that any of them
still needs. Watches that are much further behind than the others wait for a later pass. A pass ends before a
large revision, which it leaves to `large_revision`. Equal watchers at the same revision share one batch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.event import Event, WatchBatch, delete_event, put_event
from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.large_revision import BYTES_PER_EVENT
from balsad.server.mvcc.revision import is_tombstone, meta_key, unpack_revision
from balsad.server.mvcc.rows import RowReader
from balsad.server.mvcc.watcher_group import UNSYNCED, Watcher, WatcherGroup

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.watch import WatchHub

# Revisions in one batch, as in etcd.
REVISIONS_PER_BATCH: Final = 1000
# A batch ends with the revision that exceeds this. etcd has no such limit.
BYTES_PER_BATCH: Final = 1 << 20
# Rows in one pass: more would delay other requests.
ROWS_PER_PASS: Final = 4096
ROWS_AT_ONCE: Final = 128
BYTES_PER_PASS: Final = 16 << 20
EVENTS_PER_PASS: Final = 4096
"""Limit of events per pass for all watchers together: events dominate the cost of a row."""
_ROWS_AT_ONCE_MIN: Final = 8
_WATCHERS_PER_EVENT: Final = 8
"""Number of watchers that get an event in the time of reading and encoding it."""
SHARED_PER_EVENT: Final = 32
"""Number of small encoded events that are sent to a further watcher in the time of encoding one."""
_SMALL_EVENT_BYTES: Final = 128


class _Missed:
    """The missed events of one watcher, and of those that are equal to it."""

    __slots__ = (
        "events",
        "last",
        "next_revision",
        "revisions",
        "size",
        "size_max",
        "store",
        "wants_previous",
        "watchers",
    )

    def __init__(self, watcher: Watcher, store: Store) -> None:
        self.store = store
        self.watchers = [watcher]
        self.wants_previous = watcher.wants_previous
        # Events beyond the space in the stream would be read in vain.
        self.size_max = max(1, min(BYTES_PER_BATCH, watcher.stream.room()))
        self.events: list[Event] = []
        self.last = 0
        self.revisions = 0
        self.size = 0
        # Where the rest begins once the batch is full.
        self.next_revision = 0

    def add(self, event: Event) -> int:
        """Add an event unless the batch is full; returns the bytes added."""
        if self.next_revision:
            return 0
        if event.mod_revision > self.last:
            if self.revisions >= REVISIONS_PER_BATCH or self.size >= self.size_max:
                self.next_revision = event.mod_revision
                return 0
            self.revisions += 1
            self.last = event.mod_revision
        self.events.append(event)
        size = len(event.encoded_with_prev(self.store) if self.wants_previous else event.kv)
        self.size += size
        return size


class CatchUp:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._round = 0
        self.is_cut_short = False
        """Whether the last pass ended early because of many watchers or large values; the next should come soon."""

    def run(self, hub: WatchHub, watchers: list[Watcher]) -> None:
        """Do one pass for these watchers. None of them is compacted, synced or in a blocked stream."""
        ranges: list[Watcher] = []
        size = sent = 0
        has_full_batch = self.is_cut_short = False
        for watcher in watchers:
            if watcher.end != b"":
                ranges.append(watcher)
            elif sent >= EVENTS_PER_PASS:
                self.is_cut_short = True
            elif size < BYTES_PER_PASS and not watcher.stream.is_blocked:
                missed = self._key(hub, watcher)
                size += missed.size
                sent += len(missed.events)
                has_full_batch = has_full_batch or missed.size >= missed.size_max
        if has_full_batch and size < BYTES_PER_PASS:
            self.is_cut_short = True
        if ranges:
            self._ranges(hub, ranges)

    def _key(self, hub: WatchHub, watcher: Watcher) -> _Missed:
        """Send a watcher of a single key its missed events; returns them."""
        store = self._store
        missed = _Missed(watcher, store)
        metas = store.index.changes(watcher.key, watcher.min_revision, REVISIONS_PER_BATCH + 1)
        while metas and metas[-1][0] > store.current_revision:
            metas.pop()  # it belongs to an unfinished write
        for meta in metas:
            if watcher.no_put if meta[3] else watcher.no_delete:
                continue
            kv = store.load(meta_key(meta))
            if meta[3]:
                missed.add(put_event(watcher.key, kv, meta[0]))
            else:
                missed.add(delete_event(watcher.key, kv, meta[0]))
            if missed.next_revision:
                break
        next_revision = missed.next_revision
        if not next_revision:
            next_revision = metas[-1][0] + 1 if len(metas) > REVISIONS_PER_BATCH else store.current_revision + 1
        hub.caught_up(watcher, WatchBatch(store.current_revision, missed.events), missed.size, next_revision)
        return missed

    def _ranges(self, hub: WatchHub, watchers: list[Watcher]) -> None:
        store = self._store
        current = store.current_revision
        # The watchers choose the start round-robin, so that one far behind does not delay all others.
        self._round += 1
        window_start = watchers[self._round % len(watchers)].min_revision - REVISIONS_PER_BATCH
        start = min(watcher.min_revision for watcher in watchers if watcher.min_revision >= window_start)
        joined = WatcherGroup()
        joining = [watcher for watcher in watchers if watcher.min_revision >= start]
        missed = _group_equal(joining, store)
        for watcher in missed:
            joined.add(watcher)
        rows_at_once = min(ROWS_AT_ONCE, max(_ROWS_AT_ONCE_MIN, EVENTS_PER_PASS // (4 * len(joining))))
        # A negative start means the beginning of the bucket.
        reader = RowReader(store.backend, max(start, 0), current, min(rows_at_once, _ROWS_AT_ONCE_MIN))
        rows_read = size = sent = revision = revision_cost = large_revision = 0
        while not reader.done and rows_read < ROWS_PER_PASS and size < BYTES_PER_PASS:
            if sent >= EVENTS_PER_PASS:
                self.is_cut_short = True
                break
            for row_key, kv in reader.whole_rows(hub.events_at_once):
                main: int = unpack_revision(row_key)[0]
                if main != revision:
                    revision, revision_cost = main, 0
                elif revision_cost >= hub.events_at_once:
                    large_revision = main
                    break
                key = key_of(kv)
                interested = joined.watching(key)
                event_size = _add_missed_event(interested, missed, row_key, key, kv) if interested else 0
                rows_read += 1
                size += max(len(kv), event_size)
                deliveries = len(interested)
                if len(joining) > len(missed):
                    deliveries += _sharing_cost(interested, missed, event_size)
                sent += deliveries
                revision_cost += 1 + deliveries // _WATCHERS_PER_EVENT + event_size // BYTES_PER_EVENT
            if large_revision or _are_full(missed):
                break
            # About one batch in each read.
            fitting = BYTES_PER_BATCH * rows_read // size if size else rows_at_once
            reader.set_limit(min(rows_at_once, max(_ROWS_AT_ONCE_MIN, fitting)))
        read_to = large_revision - 1 if large_revision else reader.read_to
        for piece in missed.values():
            if piece.size >= piece.size_max and size < BYTES_PER_PASS:
                self.is_cut_short = True
            while piece.events and piece.events[-1].mod_revision > read_to:
                piece.events.pop()
            batch = WatchBatch(current, piece.events)
            for watcher in piece.watchers:
                if watcher.state == UNSYNCED and watcher.min_revision <= read_to and not watcher.stream.is_blocked:
                    hub.caught_up(watcher, batch, piece.size, piece.next_revision or read_to + 1)
                if large_revision and watcher.min_revision == large_revision and watcher.state == UNSYNCED:
                    hub.wait_for_large(watcher)


def _group_equal(watchers: list[Watcher], store: Store) -> dict[Watcher, _Missed]:
    """An empty batch for each group of equal watchers, by the first of them."""
    groups: dict[tuple[bytes, bytes, int, int], _Missed] = {}
    for watcher in watchers:
        name = (watcher.key, watcher.end, watcher.min_revision, watcher.options)
        group = groups.get(name)
        if group is None:
            groups[name] = _Missed(watcher, store)
        else:
            group.watchers.append(watcher)
    return {group.watchers[0]: group for group in groups.values()}


def _sharing_cost(watchers: list[Watcher], missed: dict[Watcher, _Missed], event_size: int) -> int:
    """The cost, in events, of also sending an event to all that share the batches of these watchers."""
    others = 0
    for watcher in watchers:
        others += len(missed[watcher].watchers) - 1
    return min(others, others * (1 + event_size // _SMALL_EVENT_BYTES) // SHARED_PER_EVENT)


def _are_full(missed: dict[Watcher, _Missed]) -> bool:
    """Whether no batch takes further events."""
    return all(piece.next_revision for piece in missed.values())


def _add_missed_event(
    watchers: list[Watcher], missed: dict[Watcher, _Missed], row_key: bytes, key: bytes, kv: bytes
) -> int:
    """Add the event of one bucket row to these watchers' missed events; they share it. Returns its size."""
    size = 0
    main: int = unpack_revision(row_key)[0]
    is_delete = is_tombstone(row_key)
    event: Event | None = None
    for watcher in watchers:
        if main < watcher.min_revision or (watcher.no_delete if is_delete else watcher.no_put):
            continue
        if event is None:
            event = delete_event(key, kv, main) if is_delete else put_event(key, kv, main)
        size = max(size, missed[watcher].add(event))
    return size
