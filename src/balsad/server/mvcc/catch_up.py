"""Catch-up for unsynced watchers, which receive past events in bounded passes.

Watchers with the same range and options, an audience, share the events that a pass reads. Their rows come from:

| The audience watches | Source |
|---|---|
| One key, or a range with few keys and few missed changes among many | The index, which names the rows |
| Any other range | One scan of the `key` bucket, which all these audiences share |

Passes begin alternately at the watcher that is furthest behind and at those nearest to the head. The first kind
collects the others on its way, so that a row is read about once. With the second, no watcher waits for those far
behind. A pass ends before a large revision, which it leaves to `large_revision`.

The cost of work is counted in events: one is the time to read a row and encode its event.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.event import Event, WatchBatch, delete_event, put_event
from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.large_revision import BYTES_PER_EVENT
from balsad.server.mvcc.revision import KeyMeta, is_tombstone, meta_key, unpack_revision
from balsad.server.mvcc.rows import RowReader
from balsad.server.mvcc.sorted_keys import OPEN_END
from balsad.server.mvcc.watcher_group import UNSYNCED, Watcher

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store
    from balsad.server.mvcc.watch import WatchHub

# Revisions in one batch, as in etcd.
REVISIONS_PER_BATCH: Final = 1000
# A batch ends with the revision that exceeds this. etcd has no such limit.
BYTES_PER_BATCH: Final = 1 << 20
# Limits of a pass, for each source. More would delay other requests.
ROWS_PER_PASS: Final = 16384
BYTES_PER_PASS: Final = 16 << 20
EVENTS_PER_PASS: Final = 4096
"""The cost of reading in one pass, and again that of sending."""
ROWS_AT_ONCE: Final = 256
_ROWS_AT_ONCE_MIN: Final = 8
INDEXED_KEYS_MAX: Final = 2000
INDEXED_CHANGES_MAX: Final = 64
"""A row takes several times longer to look up than to scan."""
_NARROW_SEGMENTS_MAX: Final = 16

# Work that takes about as long as one event.
_KEYS_PER_EVENT: Final = 32
_AUDIENCES_PER_EVENT: Final = 8
_JOINED_PER_EVENT: Final = 8
# Costs, in events.
_LOOKUP_COST: Final = 2
_SEND_COST: Final = 3
_AUDIENCE_COST: Final = 8

_Rows = list[tuple[bytes, bytes]]


class _Audience:
    """Watchers with the same range and options, and the events that they have missed from revision `start` on.

    `first` is one of them, and stands for all wherever only the range and the options matter.
    """

    __slots__ = ("events", "first", "next_revision", "revision_count", "size", "size_max", "start", "watchers")

    def __init__(self, watchers: list[Watcher]) -> None:
        self.watchers = watchers
        self.first = watchers[0]
        self.start = min([watcher.min_revision for watcher in watchers])
        # Events beyond the space in the streams would be read in vain.
        self.size_max = max(1, min(BYTES_PER_BATCH, max([watcher.stream.capacity() for watcher in watchers])))
        self.events: list[Event] = []
        self.revision_count = 0
        self.size = 0
        # Where the rest begins once the batch is full.
        self.next_revision = 0

    def add(self, event: Event, size: int) -> bool:
        """Add an event of `size` bytes; False if the batch is full."""
        events = self.events
        if not events or events[-1].mod_revision < event.mod_revision:
            if self.revision_count >= REVISIONS_PER_BATCH or self.size >= self.size_max:
                self.next_revision = event.mod_revision
                return False
            self.revision_count += 1
        events.append(event)
        self.size += size
        return True


class _KeyMap:
    """The audiences of each key. Unlike a tree, it is quick to build and takes one bisection for each row.

    ranges     a = [b, f)   x = [d, k)
    bounds          b      d        f      k
    segments   []     [a]    [a, x]    [x]    []
    """

    __slots__ = ("_completed", "audiences", "bounds", "segments", "wide")

    def __init__(self, audiences: list[_Audience]) -> None:
        ends = [audience.first.end or audience.first.key + b"\0" for audience in audiences]
        self.audiences = audiences
        self.bounds = sorted({*[audience.first.key for audience in audiences], *ends})
        self.segments: list[list[_Audience]] = [[] for _ in range(len(self.bounds) + 1)]
        # Ranges of many segments, each with its first and the one after its last. Entering them all is quadratic.
        self.wide: list[tuple[int, int, _Audience]] = []
        self._completed: set[int] = set()
        for audience, end in zip(audiences, ends, strict=True):
            first = bisect_right(self.bounds, audience.first.key)
            stop = len(self.segments) if end == OPEN_END else bisect_right(self.bounds, end)
            if stop - first > _NARROW_SEGMENTS_MAX:
                self.wide.append((first, stop, audience))
            else:
                for at in range(first, stop):
                    self.segments[at].append(audience)

    def complete(self, at: int) -> int:
        """Enter the wide ranges in a segment before it is used. Returns the cost."""
        if at in self._completed:
            return 0
        self._completed.add(at)
        self.segments[at] += [audience for first, stop, audience in self.wide if first <= at < stop]
        return len(self.wide) // _KEYS_PER_EVENT


class _Reading:
    """Reads rows for audiences and sends their events, until the limits of a pass are reached."""

    __slots__ = ("_hub", "_large_revision", "_rows", "_send_cost", "_size", "_store", "read_cost")

    def __init__(self, hub: WatchHub, store: Store) -> None:
        self._hub = hub
        self._store = store
        self._rows = self._size = self._send_cost = self.read_cost = 0
        self._large_revision = 0
        """The revision at which `_read` has stopped because it is too large for a pass; 0 if there is none."""

    @property
    def is_spent(self) -> bool:
        """Whether this pass has reached its limit for reading or for sending."""
        return self._has_read_enough() or self._send_cost >= EVENTS_PER_PASS

    def _has_read_enough(self) -> bool:
        return self._rows >= ROWS_PER_PASS or self._size >= BYTES_PER_PASS or self.read_cost >= EVENTS_PER_PASS

    def serve(self, key_map: _KeyMap, source: Iterator[_Rows], stop: int) -> None:
        """Send the audiences their events from `source`, which has their rows before revision `stop`, in order."""
        self._large_revision = 0
        stop = self._read(key_map, source) or stop
        for audience in key_map.audiences:
            self._send(audience, min(stop, audience.next_revision or stop))

    def _read(self, key_map: _KeyMap, source: Iterator[_Rows]) -> int:
        """Add the events to the audiences. Returns the first revision that was not read whole; 0 if all were."""
        bounds, segments = key_map.bounds, key_map.segments
        revision_cost_max = self._hub.events_at_once
        revision = revision_cost = 0
        # The audiences whose batch is not full yet. Apart from a large revision, reading stops only between revisions.
        open_count = len(key_map.audiences)
        for rows in source:
            for row_key, kv in rows:
                main: int = unpack_revision(row_key)[0]
                if main != revision:
                    if revision and (not open_count or self._has_read_enough()):
                        return main
                    revision, revision_cost = main, 0
                elif revision_cost >= revision_cost_max:
                    self._large_revision = main
                    return main
                self._rows += 1
                self._size += len(kv)
                revision_cost += 1
                key = key_of(kv)
                at = bisect_right(bounds, key)
                if key_map.wide:
                    self.read_cost += key_map.complete(at)
                audiences = segments[at]
                if audiences:
                    size_before = self._size
                    open_count -= self._add_event(audiences, key, kv, main, is_tombstone(row_key))
                    cost = len(audiences) // _AUDIENCES_PER_EVENT
                    self.read_cost += 1 + cost
                    revision_cost += cost + (len(kv) + self._size - size_before) // BYTES_PER_EVENT
        return 0

    def _add_event(self, audiences: list[_Audience], key: bytes, kv: bytes, revision: int, is_delete: bool) -> int:
        """Add the event of one row to the audiences, which share it. Returns how many have turned out to be full."""
        event = delete_event(key, kv, revision) if is_delete else put_event(key, kv, revision)
        full_count = size_with_previous = 0
        for audience in audiences:
            first = audience.first
            is_filtered = first.no_delete if is_delete else first.no_put
            is_full = audience.next_revision != 0
            if revision < audience.start or is_full or is_filtered:
                continue
            if first.wants_previous and not size_with_previous:
                size_with_previous = len(event.encoded_with_prev(self._store))
                self._size += size_with_previous - len(kv)
                self.read_cost += _LOOKUP_COST
            if not audience.add(event, size_with_previous if first.wants_previous else len(event.kv)):
                full_count += 1
        return full_count

    def _send(self, audience: _Audience, stop: int) -> None:
        """Send each watcher its events before revision `stop`. Those that lack the same events share one batch."""
        hub = self._hub
        revisions = [event.mod_revision for event in audience.events]
        end = bisect_left(revisions, stop)
        batches: dict[int, WatchBatch] = {}
        for watcher in audience.watchers:
            if watcher.state == UNSYNCED and watcher.min_revision < stop and not watcher.stream.is_blocked:
                start = bisect_left(revisions, watcher.min_revision)
                # `start` to `end` are the events that this watcher lacks. Over the limit, it waits for a later pass.
                if start < end and self._send_cost >= EVENTS_PER_PASS:
                    continue
                batch = batches.get(start)
                if batch is None:
                    batch = batches[start] = WatchBatch(self._store.current_revision, audience.events[start:end])
                    self._send_cost += (end - start) // _JOINED_PER_EVENT
                if start < end:
                    self._send_cost += _SEND_COST + audience.size // BYTES_PER_EVENT
                hub.send_missed_events(watcher, batch, audience.size, stop)
            if self._large_revision and watcher.min_revision == self._large_revision and watcher.state == UNSYNCED:
                hub.wait_for_large(watcher)


class CatchUp:
    """Runs the passes. `_begins_near_head` alternates between the two kinds that the module describes."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._begins_near_head = True

    def run(self, hub: WatchHub, watchers: list[Watcher]) -> None:
        """Do one pass for these watchers. None of them is compacted, synced or in a blocked stream."""
        self._begins_near_head = not self._begins_near_head
        reading = _Reading(hub, self._store)
        for group in _group_equal([watcher for watcher in watchers if not watcher.needs_scan]):
            if reading.is_spent:
                break
            self._look_up(reading, _Audience(self._choose(group)))
        scanning = [watcher for watcher in watchers if watcher.needs_scan and watcher.state == UNSYNCED]
        if scanning:
            self._scan(_Reading(hub, self._store), self._choose(scanning))

    def _choose(self, watchers: list[Watcher]) -> list[Watcher]:
        """The watchers that this pass serves, of those that could share rows."""
        if not self._begins_near_head or len(watchers) == 1:
            return watchers
        start = max([watcher.min_revision for watcher in watchers]) - REVISIONS_PER_BATCH
        return [watcher for watcher in watchers if watcher.min_revision >= start]

    def _look_up(self, reading: _Reading, audience: _Audience) -> None:
        """Serve an audience from the index, or mark its watchers for the scan.

        A single key always uses the index. A range uses it only if it is far behind, so that a scan would be long, and
        has few keys and few changes.
        """
        index, first = self._store.index, audience.first
        stop = self._store.current_revision + 1
        reading.read_cost += _AUDIENCE_COST
        is_far = stop - audience.start > INDEXED_CHANGES_MAX
        metas: list[KeyMeta] | None = None
        if not first.end:
            metas = index.changes(first.key, audience.start, REVISIONS_PER_BATCH)
            if len(metas) >= REVISIONS_PER_BATCH:
                stop = min(stop, metas[-1][0] + 1)
        elif is_far and (key_count := index.count_ever(first.key, first.end)) <= INDEXED_KEYS_MAX:
            reading.read_cost += key_count // _KEYS_PER_EVENT
            metas = index.range_changes(first.key, first.end, audience.start, INDEXED_CHANGES_MAX)
        if metas is None:
            for watcher in audience.watchers:
                watcher.needs_scan = True
        else:
            # Later changes belong to an unfinished write.
            rows = _indexed_rows(self._store, [meta for meta in metas if meta[0] < stop], reading)
            reading.serve(_KeyMap([audience]), rows, stop)

    def _scan(self, reading: _Reading, watchers: list[Watcher]) -> None:
        """Serve watchers from one scan that begins at the oldest. Those that it cannot reach wait for a later pass."""
        start = min([watcher.min_revision for watcher in watchers])
        within_reach = [watcher for watcher in watchers if watcher.min_revision <= start + ROWS_PER_PASS]
        within_reach.sort(key=_min_revision)
        key_map = _KeyMap([_Audience(group) for group in _group_equal(within_reach)])
        reading.serve(key_map, _scanned_rows(self._store, start), self._store.current_revision + 1)


def _min_revision(watcher: Watcher) -> int:
    return watcher.min_revision


def _group_equal(watchers: list[Watcher]) -> list[list[Watcher]]:
    """The watchers by range and options, in the order of each group's first."""
    groups: dict[tuple[bytes, bytes, int], list[Watcher]] = {}
    for watcher in watchers:
        groups.setdefault((watcher.key, watcher.end, watcher.options), []).append(watcher)
    return list(groups.values())


def _indexed_rows(store: Store, metas: list[KeyMeta], reading: _Reading) -> Iterator[_Rows]:
    for meta in metas:
        reading.read_cost += _LOOKUP_COST
        row_key = meta_key(meta)
        yield [(row_key, store.load(row_key))]


def _scanned_rows(store: Store, start: int) -> Iterator[_Rows]:
    """All rows from a revision on, at most about one batch in each read."""
    # A negative start means the beginning of the bucket.
    reader = RowReader(store.backend, max(start, 0), store.current_revision, min(ROWS_AT_ONCE, _ROWS_AT_ONCE_MIN))
    while not reader.done:
        rows = reader.rows()
        yield rows
        fitting = BYTES_PER_BATCH * len(rows) // (1 + sum([len(kv) for _, kv in rows]))
        reader.set_limit(min(ROWS_AT_ONCE, max(_ROWS_AT_ONCE_MIN, fitting)))
