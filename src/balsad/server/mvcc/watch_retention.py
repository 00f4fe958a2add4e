"""Retention of compacted revisions for watchers that have fallen behind, or that began at a past revision.

A large revision or a burst of writes puts a watcher behind, however fast its client reads. A compaction takes effect
for all other requests at once, but deletes nothing until these watchers have passed it:

    revisions    ... deleted | retained for lagging watchers | readable by all ...
                             ^ oldest_revision               ^ Store.compact_revision

It waits only for a prompt reader, and not at all if the space is needed: near the quota, or after an operator has
asked for it. Time is counted in ticks.

A *prompt reader* is a client that keeps reading its events. `watcher.min_revision` is the next revision that a watcher
needs. A *resuming* watcher is one that was created at a past revision.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.server.mvcc.watcher_group import Watcher

TICK_S: Final = 0.25
CLIENT_TICKS_MAX: Final = 20
"""A client that has blocked a lagging watcher for this long, in total, is not a prompt reader."""
WAIT_TICKS_MAX: Final = 240
"""The longest wait of a compaction, including the time in which the member encodes the events."""


class WatchRetention:
    """Tracks the lagging watchers, and decides when a compaction may begin to delete."""

    __slots__ = ("_urgent_revision", "is_space_short", "lagging", "oldest_revision", "ticks")

    def __init__(self) -> None:
        # For each watcher, the ticks for which it has waited for its client since it fell behind.
        self.lagging: dict[Watcher, int] = {}
        self.oldest_revision = -1
        """The oldest revision that is still stored in full: that of the last compaction that was allowed to delete."""
        self.ticks = 0
        self.is_space_short: Callable[[], bool] | None = None
        """Returns whether the database is near its quota. None means that it never is."""
        self._urgent_revision = -1
        """Compactions up to this revision do not wait."""

    def add_resuming(self, watcher: Watcher, compact_revision: int) -> None:
        """Let later compactions wait for a watcher that begins in the past. It never holds up an earlier one."""
        # A watcher exactly at the compaction revision is added only if that compaction has stopped waiting.
        if watcher.min_revision > compact_revision or watcher.min_revision == compact_revision == self.oldest_revision:
            self.lagging[watcher] = 0

    def tick(self) -> None:
        """Charge one tick to each watcher that waits for its client."""
        self.ticks += 1
        for watcher in self.lagging:
            # `unread` returns the bytes that the client has not read yet, and is None if the stream cannot tell.
            # Without unread bytes, the delay is the member's or the client budget's, and is not charged.
            unread = watcher.stream.unread
            if unread is not None and unread() > 0:
                self.lagging[watcher] += 1

    def stop_waiting(self, revision: int) -> None:
        """Let the compactions up to `revision` proceed, and so cancel the watchers behind it."""
        self._urgent_revision = revision

    def try_release(self, revision: int, since_tick: int) -> bool:
        """Give up the revisions before `revision`; False if its compaction, begun at `since_tick`, has to wait."""
        if revision <= self.oldest_revision:
            return True
        if self._may_wait(revision, since_tick):
            for watcher in self.lagging:
                if self._needs_before(watcher, revision) and self._is_prompt(watcher):
                    return False
        self.oldest_revision = revision
        return True

    def retains(self, watcher: Watcher) -> bool:
        """Whether a watcher may continue, even if its next revision is compacted."""
        return watcher.min_revision >= self.oldest_revision and watcher in self.lagging

    def _needs_before(self, watcher: Watcher, revision: int) -> bool:
        """Whether a retained watcher still has to read a revision before this one."""
        if not self.retains(watcher):
            return False
        if not watcher.wants_previous:
            return watcher.min_revision < revision
        # With prev_kv, sending an event reads the revision before it, hence `<=` below. If the stream holds an unsent
        # batch of this watcher, the first event of that batch is the oldest one still to send.
        held = watcher.stream.held
        if held is not None:
            held_watcher, held_batch = held
            if held_watcher is watcher:
                return held_batch.events[0].mod_revision <= revision
        return watcher.min_revision <= revision

    def _may_wait(self, revision: int, since_tick: int) -> bool:
        """Whether the compaction to `revision`, begun at `since_tick`, may still wait for any watcher."""
        if self.is_space_short is not None and self.is_space_short():
            return False
        return revision > self._urgent_revision and self.ticks - since_tick < WAIT_TICKS_MAX

    def _is_prompt(self, watcher: Watcher) -> bool:
        """Whether the watcher's client reads fast enough to be waited for."""
        stream = watcher.stream
        if stream.unread is None:  # no ticks are charged to it, so only its present state counts
            return not stream.is_blocked
        return self.lagging[watcher] < CLIENT_TICKS_MAX
