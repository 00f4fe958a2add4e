"""Retention of compacted revisions for watchers that were synced and have fallen behind.

A large revision or a burst of writes puts a watcher behind, however fast its client reads. A compaction takes effect
for all other requests at once, but deletes nothing until these watchers have passed it:

    revisions    ... deleted | retained for lagging watchers | readable by all ...
                             ^ oldest_revision               ^ Store.compact_revision

It does not wait for a client that has stopped reading, and not without limit. Time is counted in ticks.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.server.mvcc.watch_stream import WatchStream
    from balsad.server.mvcc.watcher_group import Watcher

TICK_S: Final = 0.25
STALL_TICKS: Final = 8
"""A blocked stream of which nothing is read for this long is stalled."""
WAIT_TICKS_MAX: Final = 240
"""The longest wait of a compaction. A client that reads slower than others write would fill the database."""


class WatchRetention:
    __slots__ = ("lagging", "oldest_revision", "ticks")

    def __init__(self) -> None:
        self.lagging: dict[Watcher, None] = {}
        self.oldest_revision = -1
        self.ticks = 0

    def tick(self, blocked: Iterable[WatchStream]) -> None:
        """Record which of the blocked streams were read since the last tick."""
        self.ticks += 1
        for stream in blocked:
            if stream.unread is None:
                continue
            unread_bytes = stream.unread()
            # A stream without unread bytes waits for the client budget, not for its client.
            is_idle = unread_bytes > 0 and unread_bytes == stream.last_unread_bytes
            stream.idle_ticks = stream.idle_ticks + 1 if is_idle else 0
            stream.last_unread_bytes = unread_bytes

    def try_release(self, revision: int, since_tick: int) -> bool:
        """Give up the revisions before `revision`; False if its compaction, begun at `since_tick`, has to wait."""
        if revision <= self.oldest_revision:
            return True
        if self.ticks - since_tick < WAIT_TICKS_MAX:
            for watcher in self.lagging:
                if self._needs_before(watcher, revision) and not _is_stalled(watcher.stream):
                    return False
        self.oldest_revision = revision
        return True

    def retains(self, watcher: Watcher) -> bool:
        """Whether a watcher may continue, even if its next revision is compacted."""
        return watcher.min_revision >= self.oldest_revision and watcher in self.lagging

    def _needs_before(self, watcher: Watcher, revision: int) -> bool:
        if not self.retains(watcher):
            return False
        if not watcher.wants_previous:
            return watcher.min_revision < revision
        # Previous values are read, from the preceding revision, when a batch is sent.
        held = watcher.stream.held
        if held is not None and held[0] is watcher:
            return held[1].events[0].mod_revision <= revision
        return watcher.min_revision <= revision


def _is_stalled(stream: WatchStream) -> bool:
    return stream.is_blocked and (stream.unread is None or stream.idle_ticks >= STALL_TICKS)
