"""The watchers of one client stream: their ids, their sink, and progress notifications.

Source: etcd server/mvcc watcher.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.mvcc.event import WatchBatch
from balsad.server.mvcc.watcher_group import SYNCED, Watcher

if TYPE_CHECKING:
    from balsad.server.mvcc.watch import WatchHub

AUTO_WATCH_ID: Final = 0
PROGRESS_ID: Final = -1

Sink = Callable[[int, WatchBatch], bool]
FreeBytes = Callable[[], int]


class DuplicateWatchIdError(RequestError):
    message = "mvcc: duplicate watch ID provided on the WatchStream"


class EmptyWatchRangeError(RequestError):
    message = "mvcc: watcher range is empty"


def _discard(watch_id: int, batch: WatchBatch) -> bool:
    return True


def _no_capacity() -> int:
    return 0


class WatchStream:
    """The watchers of one client stream. `WatchHub.open` makes it, and explains its callbacks."""

    __slots__ = (
        "_closed",
        "_hub",
        "_next_id",
        "capacity",
        "compacted_ids",
        "held",
        "is_blocked",
        "is_offering",
        "sink",
        "takes_encoded",
        "unread",
        "unsynced",
        "watchers",
    )

    def __init__(
        self,
        hub: WatchHub,
        sink: Sink,
        capacity: FreeBytes,
        takes_encoded: bool = False,
        unread: Callable[[], int] | None = None,
    ) -> None:
        self.takes_encoded = takes_encoded
        self._hub = hub
        self._next_id = 0
        self._closed = False
        self.sink = sink
        self.capacity = capacity
        # Returns the bytes that wait for the client. With it, `watch_retention` recognizes a slow reader.
        self.unread = unread
        self.watchers: dict[int, Watcher] = {}
        # Ids of watches that a compaction has ended. As in etcd they stay in use until the client cancels them.
        self.compacted_ids: dict[int, None] = {}  # an empty set would take 150 bytes more for each stream
        self.unsynced: dict[Watcher, None] = {}
        # While the sink has no space, none of the watchers gets events.
        self.is_blocked = False
        # The batch that the sink refused, and its watcher.
        self.held: tuple[Watcher, WatchBatch] | None = None
        # Whether `WatchHub.retry` is passing that batch to the sink right now.
        self.is_offering = False

    def watch(
        self,
        key: bytes,
        end: bytes,
        start_revision: int,
        watch_id: int = AUTO_WATCH_ID,
        no_put: bool = False,
        no_delete: bool = False,
        wants_previous: bool = False,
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
        watcher = Watcher(self, watch_id, key, end, start_revision, no_put, no_delete, wants_previous)
        self.watchers[watch_id] = watcher
        self._hub.add(watcher)
        return watch_id

    def cancel(self, watch_id: int) -> bool:
        """Cancel a watch; False if there is none with this id."""
        watcher = self.watchers.get(watch_id)
        if watcher is not None:
            self.forget(watcher)
        elif watch_id in self.compacted_ids:
            del self.compacted_ids[watch_id]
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
            self.capacity = _no_capacity
            self.unread = None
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
