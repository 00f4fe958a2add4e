"""Retention of the raft log after a snapshot: which entries stay in memory, and which stay readable on disk.

    removed | on disk only, for followers that lag | in memory | snapshot | in memory
            ^ disk_from                            ^ memory_from

Memory keeps `--snapshot-catchup-entries` entries before the snapshot, within half of the raft log budget. A leader
serves older entries from its WAL files to a follower that

- would have been served from memory if the log were limited by entry count alone, or
- was sent a snapshot and has not caught up yet. Otherwise a transfer that takes longer than the log lasts would be
  followed by another one, for ever.

Entries on disk are limited to twice the size of the db, or eight raft log budgets if that is more. Beyond that a
snapshot is cheaper.

Between snapshots, memory keeps the last KEPT_ENTRIES applied entries, and on a leader those that a follower lacks. The
older ones stay part of the log, on disk.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Final

from balsad.server.config.budgets import budgets_of
from balsad.server.raft.errors import CompactedError
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.reader import EntryReader

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.parts import Parts
    from balsad.server.raft.messages import Entry

log = logging.getLogger(__name__)

DISK_BUDGETS: Final = 8
KEPT_ENTRIES: Final = 10_000
"""A follower does not know what the others lack, and may have to serve them as the next leader."""
EVICTED_MIN: Final = 1000
"""The number of applied entries between two evictions."""
EVICTED_MAX: Final = 5000
"""The most entries that are evicted in one event-loop iteration."""


class LogRetention:
    """Decides how far the log is cut, and reads evicted entries back. A cut's index is the last entry it removes."""

    def __init__(self, parts: Parts, driver: Driver) -> None:
        booted = parts.booted
        self._config = parts.config
        self._budget_bytes = budgets_of(parts.config).raft_log
        self._driver = driver
        self._backend = booted.backend
        self._wal = booted.wal
        self._log = booted.log_storage
        self._reader = EntryReader(parts.env.disk, booted.data_dir.wal, self._log.term)
        self._log.read_evicted = self._read
        self._recovering: dict[int, int] = {}  # by follower: index of the snapshot that raft sent it
        self._marks = deque([(booted.snapshot_index, 0)])  # snapshots: index, and bytes written to the WAL by then
        self._unreadable_to = 0  # entries up to this index could not be read from the WAL
        self._evict_at = 0  # the applied index at which `evict_unneeded` acts again

    def on_snapshot_sent(self, member_id: int, index: int) -> None:
        self._recovering[member_id] = index

    def evict_unneeded(self, applied_index: int) -> None:
        """Drop the entries from memory that no follower is expected to ask for."""
        if applied_index < self._evict_at:
            return
        self._evict_at = applied_index + EVICTED_MIN
        status = self._driver.node.status()
        index = min(applied_index, status.applied) - max(KEPT_ENTRIES, self._config.snapshot_catchup_entries)
        index = min([index, *(progress.match for progress in status.progress.values())])
        self._log.evict(min(index, self._log.first_in_memory() - 1 + EVICTED_MAX))

    def memory_from(self, snapshot_index: int) -> int:
        """The index after which entries stay in memory once this snapshot is taken."""
        by_count = max(1, snapshot_index - self._config.snapshot_catchup_entries)
        by_size = self._log.start_within(by_count, snapshot_index, self._budget_bytes // 2)
        # A sole voter applies entries before raft hands them out, which it does from memory.
        return min(by_size, self._driver.node.status().applied)

    def disk_from(self, snapshot_index: int, memory_from: int, *, is_early: bool) -> int:
        """The oldest position that a follower needs; `snapshot_index` if none lags.

        `is_early`: the snapshot was triggered by size, before `--snapshot-count` entries.
        """
        config, driver = self._config, self._driver
        oldest = max(self._oldest_on_disk(snapshot_index), self._log.first_index() - 1, self._unreadable_to)
        # `by_count` is where the log would begin if only the entry count limited it. `oldest` is the oldest position
        # that can still be served. `progress.match` is the last entry that a follower is known to have.
        by_count = snapshot_index - config.snapshot_catchup_entries - (config.snapshot_count if is_early else 0)
        needed = snapshot_index
        recovering: dict[int, int] = {}
        for member_id, progress in driver.node.status().progress.items():
            sent = self._recovering.get(member_id)
            if sent is not None and driver.links.active_since(member_id):
                # This follower was sent a snapshot, and continues after it. It is tracked until memory can serve it.
                position = max(progress.match, sent)
                if progress.match < max(memory_from, sent):
                    recovering[member_id] = sent
            elif progress.match >= by_count:
                position = progress.match
            else:
                continue  # it is too far behind, and will get a snapshot
            if position >= oldest:
                needed = min(needed, position)
        self._recovering = recovering
        if needed >= self._log.first_in_memory() - 1:
            self._reader.close()
        return needed

    def _oldest_on_disk(self, snapshot_index: int) -> int:
        """Record this snapshot; returns the index of the oldest one whose later entries fit the limit on disk."""
        written, marks = self._wal.written_bytes, self._marks
        marks.append((snapshot_index, written))
        limit = max(2 * self._backend.size_in_use, DISK_BUDGETS * self._budget_bytes)
        while written - marks[0][1] > limit:
            marks.popleft()
        return marks[0][0]

    def _read(self, low: int, high: int, size_max: int) -> list[Entry]:
        """Raises: CompactedError if the files cannot be read, so that raft sends a snapshot instead."""
        if low <= self._unreadable_to:
            raise CompactedError
        try:
            return self._reader.read(low, high, size_max)
        except StorageError as error:
            log.warning(
                "cannot read entries from the WAL for a follower; sending a snapshot instead",
                extra={"index": low, "error": str(error)},
            )
            self._reader.close()
            self._unreadable_to = high - 1
            raise CompactedError from error

    def close(self) -> None:
        self._reader.close()
