"""`WatchHub` sends each write's events to its watchers, and lets slow clients catch up without using much memory.

A watcher belongs to a stream, which is one client's connection. The stream's sink is the callback that sends a batch of
events; it returns False if the client has too much unread data. Each watcher is in one of these states:

    State      Meaning                                                 Next state
    SYNCED     `notify` sends it each write at once                    VICTIM if the sink refuses a batch;
                                                                       UNSYNCED if its stream is already blocked
    UNSYNCED   it is behind; `sync_step` reads its events from the     SYNCED once it has caught up;
               store, whenever the sink has capacity                   VICTIM if the sink refuses a batch
    VICTIM     its stream holds the refused batch for `retry`          SYNCED or UNSYNCED once the batch is sent
    WAITING    its next revision has too many events for one           SYNCED or UNSYNCED once `large_step` has
               event-loop iteration; `large_revision` encodes them     sent that revision
    GONE       canceled

A new watcher is SYNCED, or UNSYNCED if it starts in the past. SYNCED and UNSYNCED watchers can become WAITING. A
compaction cancels the watchers behind it, except those for which `watch_retention` delays it.

A refused batch blocks the whole stream. The stream holds that one batch, up to HELD_BYTES_MAX for all streams together.
Its other watchers only record the revision at which to continue. So a client that does not read costs at most one
batch, however much it watches.

Source: etcd server/mvcc watchable_store.go, watcher.go and watcher_group.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.catch_up import CatchUp
from balsad.server.mvcc.event import Event, WatchBatch
from balsad.server.mvcc.large_revision import BYTES_PER_EVENT, LargeRevision
from balsad.server.mvcc.sorted_keys import SortedKeys
from balsad.server.mvcc.watch_retention import WatchRetention
from balsad.server.mvcc.watch_stream import FreeBytes, Sink, WatchStream
from balsad.server.mvcc.watcher_group import GONE, SYNCED, UNSYNCED, VICTIM, WAITING, Watcher, WatcherGroup

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store

WATCHERS_PER_PASS: Final = 2048
EVENTS_AT_ONCE: Final = 1000
"""A revision is large if it takes more work than encoding this many events. A slice does half as much."""
_EVENTS_PER_SEND: Final = 128
"""A watcher gets this many encoded events in about the time that any write takes to send it a message."""
_SHARED_PER_EVENT: Final = 32
"""Number of small encoded events that are sent to a further watcher in the time of encoding one."""
_LARGE_IN_PROGRESS_MAX: Final = 4

HELD_BYTES_MAX: Final = 32 << 20
"""Limit for all kept batches together; others are read again."""
UNLIMITED_BYTES: Final = 1 << 60
"""The capacity of a sink that reports none."""


class WatchHub:
    """All watchers of a store."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.synced = WatcherGroup()
        self.retention = WatchRetention()
        self.stream_count = 0
        self.watcher_count = 0
        self.event_count = 0
        # The dictionaries are ordered sets. `sync_step` serves these streams round-robin; none of them is blocked.
        self._unsynced_streams: dict[WatchStream, None] = {}
        self._blocked_streams: dict[WatchStream, None] = {}
        self.held_bytes = 0
        self._catch_up = CatchUp(store)
        self.events_at_once = EVENTS_AT_ONCE
        # The large revisions that are being sent, by revision.
        self._large_revisions: dict[int, LargeRevision] = {}
        self._large_steps = 0
        # The last finished one, retained while watchers are behind, so that they reuse its encoded events.
        self._last_large: LargeRevision | None = None

    @property
    def slow_count(self) -> int:
        """The number of watchers that are not synced."""
        return self.watcher_count - self.synced.size

    @property
    def pending_count(self) -> int:
        """The number of events kept for clients whose sink is full."""
        return sum([len(stream.held[1].events) for stream in self._blocked_streams if stream.held is not None])

    @property
    def wants_sync(self) -> bool:
        """Whether sync_step has something to do."""
        return bool(self._unsynced_streams) or bool(self._large_revisions)

    @property
    def wants_large_step(self) -> bool:
        return bool(self._large_revisions)

    @property
    def wants_retry(self) -> bool:
        """Whether retry_victims has something to do."""
        return bool(self._blocked_streams)

    def open(
        self,
        sink: Sink,
        capacity: FreeBytes = lambda: UNLIMITED_BYTES,
        takes_encoded: bool = False,
        unread: Callable[[], int] | None = None,
    ) -> WatchStream:
        """Open a stream, whose watchers share one sink.

        `capacity` returns the number of bytes of past events that the sink would accept now; with 0 it is asked again
        later. A single revision is always sent whole, even if it is larger.

        The sink is called with (watch_id, batch) and returns whether it accepts the batch. It
        must not call the hub, except for `resume`. `takes_encoded`: it needs no `events` in a batch with `sizes`.

        `unread` returns the number of bytes that wait for the client. Without it, a full sink counts as stalled.
        """
        self.stream_count += 1
        return WatchStream(self, sink, capacity, takes_encoded, unread)

    # New writes.

    def notify(self, events: list[Event], revision: int) -> None:
        """Send all events of a finished write, in order, to the synced watchers."""
        if len(events) == 1:
            event = events[0]
            shared: WatchBatch | None = None
            for watcher in self.synced.watching(event.key):
                if revision < watcher.min_revision or _is_filtered_out(event, watcher):
                    continue
                if shared is None:
                    shared = WatchBatch(revision, events)
                self._send_batch(watcher, shared, revision)
            return
        batches = self._make_batches(events, revision)
        if batches is None:
            keys = SortedKeys()
            keys.reset([event.key for event in events])
            self.notify_large(keys, revision)
            return
        for watcher, batch in batches:
            self._send_batch(watcher, batch, revision)

    def _make_batches(self, events: list[Event], revision: int) -> list[tuple[Watcher, WatchBatch]] | None:
        """The batch of each synced watcher; equal watchers share one. None if the revision turns out to be large."""
        # The cost is counted in units of encoding one event. A group has the watchers of one range.
        cost = 0
        by_range: dict[int, tuple[dict[Watcher, None], list[Event]]] = {}
        for event in events:
            for group in self.synced.sets_watching(event.key):
                in_range = by_range.setdefault(id(group), (group, []))[1]
                in_range.append(event)
                cost += 1
                if len(in_range) > _EVENTS_PER_SEND:
                    cost += len(group) // _SHARED_PER_EVENT
            if cost > self.events_at_once:
                return None
        batches: list[tuple[Watcher, WatchBatch]] = []
        for group, in_range in by_range.values():
            by_options: dict[int, WatchBatch] = {}
            for watcher in group:
                options = watcher.options
                batch = by_options.get(options)
                if batch is None:
                    wanted = [event for event in in_range if not _is_filtered_out(event, watcher)]
                    batch = by_options[options] = WatchBatch(revision, wanted)
                    if watcher.wants_previous:
                        for event in wanted:
                            cost += len(event.encoded_with_prev(self._store)) // BYTES_PER_EVENT
                            if cost > self.events_at_once:
                                return None
                if batch.events and revision >= watcher.min_revision:
                    batches.append((watcher, batch))
        return batches

    # Large revisions.

    def notify_large(self, keys: SortedKeys, revision: int) -> None:
        """Like `notify`, for a large revision that has changed these keys: `large_step` sends its events."""
        for watcher in self.synced.watching_any(keys):
            if revision >= watcher.min_revision:
                watcher.min_revision = revision
                self.wait_for_large(watcher)

    def wait_for_large(self, watcher: Watcher) -> None:
        """Let a synced or unsynced watcher wait for its next revision."""
        if watcher.state == SYNCED:
            self._fall_behind(watcher)
        else:
            self._leave_unsynced(watcher)
        watcher.state = WAITING
        revision = watcher.min_revision
        job = self._large_revisions.get(revision)
        if job is None:
            # Reuse the last finished job if it is for this revision and a compaction has not removed what it reads.
            job = self._last_large
            if job is None or job.revision != revision or job.oldest_read < self.retention.oldest_revision:
                job = LargeRevision(self, self._store, revision)
            self._large_revisions[revision] = job
        job.add(watcher)

    def large_step(self) -> None:
        """Do one slice of a large revision. The oldest few alternate, so that a huge one does not delay all others."""
        jobs = list(self._large_revisions.values())[:_LARGE_IN_PROGRESS_MAX]
        if jobs:
            self._large_steps += 1
            job = jobs[self._large_steps % len(jobs)]
            if job.step(self.events_at_once // 2):
                del self._large_revisions[job.revision]
                self._last_large = job if self.slow_count else None

    def reads_before(self, revision: int) -> bool:
        """Whether a large revision still needs what a compaction at `revision` would delete."""
        return any(job.oldest_read < revision for job in self._large_revisions.values())

    def tick(self) -> None:
        """Call this every `watch_retention.TICK_S` while there are lagging watchers."""
        self.retention.tick()

    def keeps_waiting(self, watcher: Watcher) -> bool:
        """Whether a watcher is WAITING, and its sink has space. Without space it becomes unsynced."""
        if watcher.state == WAITING and (watcher.stream.is_blocked or watcher.stream.capacity() <= 0):
            self._block(watcher.stream)
            self._make_unsynced(watcher)
        return watcher.state == WAITING

    def send_encoded(self, watcher: Watcher, batch: WatchBatch, count: int) -> bool:
        """Send a waiting watcher the `count` events of its large revision; False if its sink is full."""
        stream = watcher.stream
        if not stream.takes_encoded:
            batch = batch.decoded(watcher.min_revision)
        is_taken = not count or (not stream.is_blocked and stream.sink(watcher.id, batch))
        if watcher.state != WAITING:
            return False  # The sink has exceeded the memory budget, which closed its connection.
        if is_taken:
            self.event_count += count
            watcher.min_revision += 1
        else:
            self._block(stream)
        if watcher.min_revision > self._store.current_revision:
            self._make_synced(watcher)
        else:
            self._make_unsynced(watcher)
        return is_taken

    # Slow clients.

    def sync_step(self) -> bool:
        """Send unsynced watchers a bounded batch; returns whether there is more to do at once."""
        chosen = self._choose()
        if chosen:
            store = self._store
            ready: list[Watcher] = []
            for watcher in chosen:
                if watcher.stream.is_blocked:
                    continue
                if watcher.min_revision < store.compact_revision and not self.retention.retains(watcher):
                    self._end_compacted(watcher, store.compact_revision)
                elif watcher.min_revision > store.current_revision:
                    self._make_synced(watcher)
                elif watcher.stream.capacity() <= 0:
                    self._block(watcher.stream)
                else:
                    ready.append(watcher)
            self._catch_up.run(self, ready)
        self.large_step()
        if not self.slow_count:
            self._last_large = None
        return self.wants_sync

    def retry_victims(self) -> bool:
        """Offer every blocked stream its kept batch again; returns whether one accepted it."""
        has_progressed = False
        for stream in list(self._blocked_streams):
            has_progressed = self.retry(stream) or has_progressed
        return has_progressed

    def retry(self, stream: WatchStream) -> bool:
        """Unblock a stream if its sink has capacity and accepts the held batch; returns whether it did."""
        if not stream.is_blocked or stream.is_offering:
            return False
        held = stream.held
        if held is None:
            if stream.capacity() <= 0:
                return False
            self._unblock(stream)
            return True
        # A batch with a `compact_revision` has no events: it cancels a watcher whose events were compacted.
        watcher, batch = held
        if batch.compact_revision:
            # There may have been another compaction since it was made.
            batch = WatchBatch(0, [], self._store.compact_revision)
        # The sink may have space again at once, and call `resume` before it returns.
        stream.is_offering = True
        taken = stream.sink(watcher.id, batch)
        stream.is_offering = False
        if not taken:
            return False
        self.event_count += len(batch.events)
        self._unblock(stream)
        if batch.compact_revision:
            watcher.state = GONE
            self.watcher_count -= 1
            del stream.watchers[watcher.id]
            stream.compacted_ids[watcher.id] = None
        elif watcher.min_revision > self._store.current_revision:
            self._make_synced(watcher)
        else:
            self._make_unsynced(watcher)
        return True

    # For the store and the streams.

    def restart(self) -> None:
        """Prepare a replacement of the store's content: all watchers will continue after the last event they got."""
        next_revision = self._store.current_revision + 1
        for watcher in self.synced.all():
            watcher.min_revision = max(watcher.min_revision, next_revision)
            self._fall_behind(watcher)
            self._make_unsynced(watcher)
        for job in self._large_revisions.values():
            for watcher in job.abandon():
                self._make_unsynced(watcher)
        self._large_revisions.clear()
        self._last_large = None

    def add(self, watcher: Watcher) -> None:
        """Register a new watcher: as synced if it starts now or later, as unsynced if it starts in the past."""
        self.watcher_count += 1
        current = self._store.current_revision
        if watcher.start_revision == 0 or watcher.start_revision > current:
            watcher.min_revision = max(watcher.start_revision, current + 1)
            self._make_synced(watcher)
        else:
            self.retention.add_resuming(watcher, self._store.compact_revision)
            self._make_unsynced(watcher)

    def drop(self, watcher: Watcher) -> None:
        """Remove a watcher, in whatever state."""
        stream = watcher.stream
        self.retention.lagging.pop(watcher, None)
        if watcher.state == SYNCED:
            self.synced.remove(watcher)
        elif watcher.state == UNSYNCED:
            self._leave_unsynced(watcher)
        elif watcher.state == VICTIM:
            self._unblock(stream)
        elif watcher.state == GONE:
            return
        watcher.state = GONE
        self.watcher_count -= 1
        if not self.slow_count:
            self._last_large = None

    def leave(self, stream: WatchStream) -> None:
        """Remove a closed stream, whose watchers are removed already."""
        self.stream_count -= 1
        if stream.is_blocked:
            self._unblock(stream)

    def send_missed_events(self, watcher: Watcher, batch: WatchBatch, size: int, min_revision: int) -> bool:
        """Send an unsynced watcher its missed events before `min_revision`, or as many as it has space for.

        `size` is at least that of their KeyValues. Returns False if its sink is full.
        """
        events = batch.events
        current = self._store.current_revision
        if events:
            capacity = watcher.stream.capacity()
            if capacity <= 0:
                self._block(watcher.stream)
                return False
            taken = len(events) if size <= capacity else _count_fitting(events, capacity)
            if taken < len(events):
                min_revision = events[taken].mod_revision
                events = events[:taken]
                batch = WatchBatch(current, events)
        watcher.min_revision = min_revision
        if events:
            if not watcher.stream.sink(watcher.id, batch):
                self._leave_unsynced(watcher)
                self._hold(watcher, batch)
                return False
            self.event_count += len(events)
        if watcher.state != UNSYNCED:
            return False  # The sink has exceeded the memory budget, which closed its connection.
        if min_revision > current:
            self._make_synced(watcher)
        else:
            # To the end of the queue, behind those that the pass has not served.
            self._leave_unsynced(watcher)
            self._unsynced_streams.pop(watcher.stream, None)
            self._make_unsynced(watcher)
        return True

    # Changes of state.

    def _send_batch(self, watcher: Watcher, batch: WatchBatch, revision: int) -> None:
        """Send a synced watcher the events of a new revision."""
        stream = watcher.stream
        if stream.is_blocked:
            watcher.min_revision = revision
            self._fall_behind(watcher)
            self._make_unsynced(watcher)
            return
        watcher.min_revision = revision + 1
        if stream.sink(watcher.id, batch):
            self.event_count += len(batch.events)
        else:
            self._fall_behind(watcher)
            self._hold(watcher, batch)

    def _end_compacted(self, watcher: Watcher, compact_revision: int) -> None:
        """Notify an unsynced watcher that its events were compacted, and remove it."""
        stream = watcher.stream
        self.retention.lagging.pop(watcher, None)
        batch = WatchBatch(0, [], compact_revision)
        if stream.sink(watcher.id, batch):
            stream.forget(watcher)
            stream.compacted_ids[watcher.id] = None
        else:
            self._leave_unsynced(watcher)
            self._hold(watcher, batch)

    def _hold(self, watcher: Watcher, batch: WatchBatch) -> None:
        """Keep a refused batch, or only the revision at which to continue. The watcher is in no group then."""
        stream = watcher.stream
        size = _batch_bytes(batch)
        self._block(stream)
        if size and self.held_bytes + size > HELD_BYTES_MAX:
            watcher.min_revision = batch.events[0].mod_revision
            self._make_unsynced(watcher)
            return
        watcher.state = VICTIM
        stream.held = (watcher, batch)
        self.held_bytes += size

    def _block(self, stream: WatchStream) -> None:
        """Mark a stream as full. Its unsynced watchers are not served until `_unblock`."""
        stream.is_blocked = True
        self._blocked_streams[stream] = None
        self._unsynced_streams.pop(stream, None)

    def _unblock(self, stream: WatchStream) -> None:
        """Drop the stream's held batch, and let its unsynced watchers be served again."""
        if stream.held is not None:
            self.held_bytes -= _batch_bytes(stream.held[1])
            stream.held = None
        stream.is_blocked = False
        del self._blocked_streams[stream]
        if stream.unsynced:
            self._unsynced_streams[stream] = None

    def _make_synced(self, watcher: Watcher) -> None:
        if watcher in watcher.stream.unsynced:
            self._leave_unsynced(watcher)
        watcher.state = SYNCED
        watcher.needs_scan = False
        self.synced.add(watcher)
        self.retention.lagging.pop(watcher, None)

    def _fall_behind(self, watcher: Watcher) -> None:
        """Remove a watcher from the synced group. The caller sets its new state."""
        self.synced.remove(watcher)
        self.retention.lagging[watcher] = 0

    def _make_unsynced(self, watcher: Watcher) -> None:
        stream = watcher.stream
        watcher.state = UNSYNCED
        stream.unsynced[watcher] = None
        if not stream.is_blocked:
            self._unsynced_streams[stream] = None

    def _leave_unsynced(self, watcher: Watcher) -> None:
        stream = watcher.stream
        del stream.unsynced[watcher]
        if not stream.unsynced:
            self._unsynced_streams.pop(stream, None)

    def _choose(self) -> list[Watcher]:
        """Choose the watchers for a pass, and move them and their streams to the end of the queue."""
        chosen: list[Watcher] = []
        for stream in list(self._unsynced_streams):
            for watcher in stream.unsynced:
                chosen.append(watcher)
                if len(chosen) == WATCHERS_PER_PASS:
                    break
            del self._unsynced_streams[stream]
            self._unsynced_streams[stream] = None
            if len(chosen) == WATCHERS_PER_PASS:
                break
        for watcher in chosen:
            unsynced = watcher.stream.unsynced
            del unsynced[watcher]
            unsynced[watcher] = None
        return chosen


def _is_filtered_out(event: Event, watcher: Watcher) -> bool:
    return watcher.no_delete if event.is_delete else watcher.no_put


def _batch_bytes(batch: WatchBatch) -> int:
    return sum([len(event.kv) for event in batch.events])


def _count_fitting(events: list[Event], capacity: int) -> int:
    """The number of events, in whole revisions, that fit into `capacity` bytes; the first revision always fits."""
    fitting = size = 0
    for at, event in enumerate(events):
        if at and event.mod_revision != events[at - 1].mod_revision:
            fitting = at
        size += len(event.kv)
        if size > capacity and fitting:
            return fitting
    return len(events)
