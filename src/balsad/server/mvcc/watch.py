"""Watchers: sending of events, and the treatment of clients that cannot keep up.

                 watch(start in the past)
                          |
                          v       caught up
    watch(now or later)  UNSYNCED ----------> SYNCED --- gets the events of each write
             |            ^   |                 |  ^
             |            |   | its sink        |  |  its sink is full
             |   the held |   | is full         v  |  (or its stream is blocked already: UNSYNCED)
             |   batch    |   +-------------> VICTIM
             |   went out +----------------------+
             +--------------------------------> SYNCED

A full sink blocks its stream. The batch that it refused is kept with the stream, if all kept batches together are
small. All other watchers of a blocked stream only keep the revision at which to continue, and read the events from the
file again. So a client that does not read costs at most one batch, however much it watches. An unsynced watcher's
events are read only if its sink has capacity.

Source: etcd server/mvcc watchable_store.go, watcher.go and watcher_group.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.mvcc.catch_up import CatchUp
from balsad.server.mvcc.event import Event, WatchBatch
from balsad.server.mvcc.watcher_group import GONE, SYNCED, UNSYNCED, VICTIM, Watcher, WatcherGroup

if TYPE_CHECKING:
    from balsad.server.mvcc.store import Store

AUTO_WATCH_ID: Final = 0
PROGRESS_ID: Final = -1

WATCHERS_PER_PASS: Final = 512

HELD_BYTES_MAX: Final = 32 << 20
"""Limit for all kept batches together; others are read again."""
ROOMY: Final = 1 << 60

Sink = Callable[[int, WatchBatch], bool]
FreeBytes = Callable[[], int]


class DuplicateWatchIdError(RequestError):
    message = "mvcc: duplicate watch ID provided on the WatchStream"


class EmptyWatchRangeError(RequestError):
    message = "mvcc: watcher range is empty"


class WatchHub:
    """All watchers of a store."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.synced = WatcherGroup()
        self.stream_count = 0
        self.watcher_count = 0
        self.event_count = 0
        # Streams with unsynced watchers, in the order in which they are served; a pass moves those it served to the
        # end.
        self._behind: dict[WatchStream, None] = {}
        self._blocked: dict[WatchStream, None] = {}
        self.held_bytes = 0
        self._catch_up = CatchUp(store)

    @property
    def slow_count(self) -> int:
        """The number of watchers that are not synced."""
        return self.watcher_count - self.synced.size

    @property
    def pending_count(self) -> int:
        """The number of events kept for clients whose sink is full."""
        return sum([len(stream.held[1].events) for stream in self._blocked if stream.held is not None])

    @property
    def wants_sync(self) -> bool:
        """Whether sync_step has something to do."""
        return bool(self._behind)

    @property
    def wants_retry(self) -> bool:
        """Whether retry_victims has something to do."""
        return bool(self._blocked)

    def open(self, sink: Sink, room: FreeBytes = lambda: ROOMY) -> WatchStream:
        """Open a stream, whose watchers share one sink.

        `room` returns the number of bytes of past events that the sink would accept now; with 0 it is asked again
        later. A single revision is always sent whole, even if it is larger.

        The sink is called with (watch_id, batch) and returns whether it accepts the batch. It
        must not call the hub, except for `resume`.
        """
        self.stream_count += 1
        return WatchStream(self, sink, room)

    def notify(self, events: list[Event], revision: int) -> None:
        """Send all events of a finished write, in order, to the synced watchers."""
        if len(events) == 1:
            event = events[0]
            shared: WatchBatch | None = None
            for watcher in self.synced.watching(event.key):
                if revision < watcher.min_revision or (watcher.no_delete if event.is_delete else watcher.no_put):
                    continue
                if shared is None:
                    shared = WatchBatch(revision, events)
                self._send_batch(watcher, shared, revision)
            return
        batches: dict[Watcher, WatchBatch] = {}
        for event in events:
            for watcher in self.synced.watching(event.key):
                if revision < watcher.min_revision or (watcher.no_delete if event.is_delete else watcher.no_put):
                    continue
                batch = batches.get(watcher)
                if batch is None:
                    batch = batches[watcher] = WatchBatch(revision, [])
                batch.events.append(event)
        for watcher, batch in batches.items():
            self._send_batch(watcher, batch, revision)

    @property
    def wants_sync_soon(self) -> bool:
        """Whether the last sync_step ended early, so that the next should come soon."""
        return self._catch_up.is_cut_short

    def sync_step(self) -> bool:
        """Send unsynced watchers a bounded batch; returns whether there is more to do at once."""
        chosen = self._choose()
        if chosen:
            store = self._store
            ready: list[Watcher] = []
            for watcher in chosen:
                if watcher.stream.is_blocked:
                    continue
                if watcher.min_revision < store.compact_revision:
                    self._end_compacted(watcher, store.compact_revision)
                elif watcher.min_revision > store.current_revision:
                    self._make_synced(watcher)
                elif watcher.stream.room() <= 0:
                    self._block(watcher.stream)
                else:
                    ready.append(watcher)
            self._catch_up.run(self, ready)
        return bool(self._behind)

    def retry_victims(self) -> bool:
        """Offer every blocked stream its kept batch again; returns whether one accepted it."""
        moved = False
        for stream in list(self._blocked):
            moved = self.retry(stream) or moved
        return moved

    def retry(self, stream: WatchStream) -> bool:
        if not stream.is_blocked or stream.is_offering:
            return False
        held = stream.held
        if held is None:
            if stream.room() <= 0:
                return False
            self._unblock(stream)
            return True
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
            stream.compacted_ids.add(watcher.id)
        elif watcher.min_revision > self._store.current_revision:
            self._make_synced(watcher)
        else:
            self._make_unsynced(watcher)
        return True

    def restart(self) -> None:
        """Prepare a replacement of the store's content: all watchers will continue after the last event they got."""
        next_revision = self._store.current_revision + 1
        for watcher in self.synced.all():
            watcher.min_revision = max(watcher.min_revision, next_revision)
            self.synced.remove(watcher)
            self._make_unsynced(watcher)

    def add(self, watcher: Watcher) -> None:
        self.watcher_count += 1
        current = self._store.current_revision
        if watcher.start_revision == 0 or watcher.start_revision > current:
            watcher.min_revision = max(watcher.start_revision, current + 1)
            self._make_synced(watcher)
        else:
            self._make_unsynced(watcher)

    def drop(self, watcher: Watcher) -> None:
        """Remove a watcher, in whatever state."""
        stream = watcher.stream
        if watcher.state == SYNCED:
            self.synced.remove(watcher)
        elif watcher.state == UNSYNCED:
            self._leave_unsynced(watcher)
        elif watcher.state == VICTIM:
            self._unblock(stream)
        else:
            return
        watcher.state = GONE
        self.watcher_count -= 1

    def leave(self, stream: WatchStream) -> None:
        """Remove a closed stream, whose watchers are removed already."""
        self.stream_count -= 1
        if stream.is_blocked:
            self._unblock(stream)

    def caught_up(self, watcher: Watcher, events: list[Event], min_revision: int) -> bool:
        """Send an unsynced watcher its missed events before `min_revision`, or as many as it has space for.

        Returns False if its sink is full.
        """
        current = self._store.current_revision
        if events:
            capacity = watcher.stream.room()
            if capacity <= 0:
                self._block(watcher.stream)
                return False
            taken = _fitting(events, capacity)
            if taken < len(events):
                min_revision = events[taken].mod_revision
                events = events[:taken]
        watcher.min_revision = min_revision
        if events:
            batch = WatchBatch(current, events)
            if not watcher.stream.sink(watcher.id, batch):
                self._leave_unsynced(watcher)
                self._hold(watcher, batch)
                return False
            self.event_count += len(events)
        if min_revision > current:
            self._make_synced(watcher)
        return True

    def _send_batch(self, watcher: Watcher, batch: WatchBatch, revision: int) -> None:
        stream = watcher.stream
        if stream.is_blocked:
            watcher.min_revision = revision
            self.synced.remove(watcher)
            self._make_unsynced(watcher)
            return
        watcher.min_revision = revision + 1
        if stream.sink(watcher.id, batch):
            self.event_count += len(batch.events)
        else:
            self.synced.remove(watcher)
            self._hold(watcher, batch)

    def _end_compacted(self, watcher: Watcher, compact_revision: int) -> None:
        stream = watcher.stream
        batch = WatchBatch(0, [], compact_revision)
        if stream.sink(watcher.id, batch):
            stream.forget(watcher)
            stream.compacted_ids.add(watcher.id)
        else:
            self._leave_unsynced(watcher)
            self._hold(watcher, batch)

    def _hold(self, watcher: Watcher, batch: WatchBatch) -> None:
        """Keep a refused batch, or only the revision at which to continue. The watcher is in no group then."""
        stream = watcher.stream
        size = _size(batch)
        self._block(stream)
        if size and self.held_bytes + size > HELD_BYTES_MAX:
            watcher.min_revision = batch.events[0].mod_revision
            self._make_unsynced(watcher)
            return
        watcher.state = VICTIM
        stream.held = (watcher, batch)
        self.held_bytes += size

    def _block(self, stream: WatchStream) -> None:
        stream.is_blocked = True
        self._blocked[stream] = None
        self._behind.pop(stream, None)

    def _unblock(self, stream: WatchStream) -> None:
        if stream.held is not None:
            self.held_bytes -= _size(stream.held[1])
            stream.held = None
        stream.is_blocked = False
        del self._blocked[stream]
        if stream.unsynced:
            self._behind[stream] = None

    def _make_synced(self, watcher: Watcher) -> None:
        if watcher in watcher.stream.unsynced:
            self._leave_unsynced(watcher)
        watcher.state = SYNCED
        self.synced.add(watcher)

    def _make_unsynced(self, watcher: Watcher) -> None:
        stream = watcher.stream
        watcher.state = UNSYNCED
        stream.unsynced[watcher] = None
        if not stream.is_blocked:
            self._behind[stream] = None

    def _leave_unsynced(self, watcher: Watcher) -> None:
        stream = watcher.stream
        del stream.unsynced[watcher]
        if not stream.unsynced:
            self._behind.pop(stream, None)

    def _choose(self) -> list[Watcher]:
        """Choose the watchers for a pass, and move them and their streams to the end of the queue."""
        chosen: list[Watcher] = []
        for stream in list(self._behind):
            for watcher in stream.unsynced:
                chosen.append(watcher)
                if len(chosen) == WATCHERS_PER_PASS:
                    break
            del self._behind[stream]
            self._behind[stream] = None
            if len(chosen) == WATCHERS_PER_PASS:
                break
        for watcher in chosen:
            unsynced = watcher.stream.unsynced
            del unsynced[watcher]
            unsynced[watcher] = None
        return chosen


def _discard(watch_id: int, batch: WatchBatch) -> bool:
    return True


def _no_room() -> int:
    return 0


class WatchStream:
    """The watchers of one client stream."""

    __slots__ = (
        "_closed",
        "_hub",
        "_next_id",
        "compacted_ids",
        "held",
        "is_blocked",
        "is_offering",
        "room",
        "sink",
        "unsynced",
        "watchers",
    )

    def __init__(self, hub: WatchHub, sink: Sink, room: FreeBytes) -> None:
        self._hub = hub
        self._next_id = 0
        self._closed = False
        self.sink = sink
        self.room = room
        self.watchers: dict[int, Watcher] = {}
        # Ids of watches that a compaction has ended. As in etcd they stay in use until the client cancels them.
        self.compacted_ids: set[int] = set()
        self.unsynced: dict[Watcher, None] = {}
        # While the sink has no space, none of the watchers gets events.
        self.is_blocked = False
        # The batch that the sink refused, and its watcher.
        self.held: tuple[Watcher, WatchBatch] | None = None
        self.is_offering = False

    def watch(
        self,
        key: bytes,
        end: bytes,
        start_revision: int,
        watch_id: int = AUTO_WATCH_ID,
        no_put: bool = False,
        no_delete: bool = False,
    ) -> int:
        """Begin to watch; returns the watch id. The sink is not called before this returns.

        `end` is as on the wire: b"" the key alone, b"\\0" no end. start_revision 0 means from now on.

        A negative one means from the first revision; if that is compacted, the watch is canceled.

        Raises: EmptyWatchRangeError, DuplicateWatchIdError.
        """
        if end not in (b"", b"\0") and key >= end:
            raise EmptyWatchRangeError
        if watch_id == AUTO_WATCH_ID:
            while self._next_id in self.watchers or self._next_id in self.compacted_ids:
                self._next_id += 1
            watch_id = self._next_id
            self._next_id += 1
        elif watch_id in self.watchers or watch_id in self.compacted_ids:
            raise DuplicateWatchIdError
        watcher = Watcher(self, watch_id, key, end, start_revision, no_put, no_delete)
        self.watchers[watch_id] = watcher
        self._hub.add(watcher)
        return watch_id

    def cancel(self, watch_id: int) -> bool:
        """Cancel a watch; False if there is none with this id."""
        watcher = self.watchers.get(watch_id)
        if watcher is not None:
            self.forget(watcher)
        elif watch_id in self.compacted_ids:
            self.compacted_ids.remove(watch_id)
        else:
            return False
        return True

    def request_progress(self, watch_id: int) -> bool:
        """Send the watch a progress notification if it is synced; returns whether it was sent."""
        watcher = self.watchers.get(watch_id)
        if watcher is None or not self._gets_progress(watcher):
            return False
        return self.sink(watch_id, WatchBatch(self._hub._store.current_revision, []))

    def progress_if_synced(self) -> bool:
        """Send one progress notification with id -1 if all watches of the stream are synced.

        Returns False if they are not synced or the sink is full: try again. A stream without watches gets none, nor
        does one with a watch that begins in the future: after a reconnect its client would continue from here.
        """
        is_silent = not self.watchers
        for watcher in self.watchers.values():
            if watcher.state != SYNCED:
                return False
            is_silent = is_silent or not self._gets_progress(watcher)
        return is_silent or self.sink(PROGRESS_ID, WatchBatch(self._hub._store.current_revision, []))

    def resume(self) -> bool:
        """Offer the refused batch again, as the sink has space, without waiting for retry_victims."""
        return self._hub.retry(self)

    def close(self) -> None:
        for watcher in list(self.watchers.values()):
            self.forget(watcher)
        if not self._closed:
            self._closed = True
            self._hub.leave(self)
            # The sink refers to its stream, and the held batch to a watcher: reference cycles.
            self.sink = _discard
            self.room = _no_room
            self.held = None

    def forget(self, watcher: Watcher) -> None:
        del self.watchers[watcher.id]
        self._hub.drop(watcher)

    def _gets_progress(self, watcher: Watcher) -> bool:
        """Whether a watcher gets progress notifications: not if it begins later than the next revision.

        A client continues after the revision in the notification, which would be too early then. A Kubernetes API
        server lists at the current revision and watches from the next one on, so it gets them. etcd 3.5.1 sends them in
        both cases, 3.5.28 in neither.
        """
        return watcher.state == SYNCED and self._hub._store.current_revision >= watcher.start_revision - 1


def _size(batch: WatchBatch) -> int:
    return sum([len(event.kv) for event in batch.events])


def _fitting(events: list[Event], capacity: int) -> int:
    """The number of events, in whole revisions, that fit into `capacity` bytes; the first revision always fits."""
    fitting = size = 0
    for at, event in enumerate(events):
        if at and event.mod_revision != events[at - 1].mod_revision:
            fitting = at
        size += len(event.kv)
        if size > capacity and fitting:
            return fitting
    return len(events)
