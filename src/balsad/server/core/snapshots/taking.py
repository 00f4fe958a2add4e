"""Regular snapshots: one every `--snapshot-count` entries, or earlier if the entries fill half of the raft log budget.
Then the log is compacted (see `retention`), and old files are removed. A restart replays the log from the last
snapshot, so this also limits the memory of the replay.

    v2 tree saved, in slices --> backend committed --> .snap file --> WAL snapshot record --> log compacted
        --> WAL segments released

Files are written and removed in a thread, so no request waits for the disk.

Source: etcd server/etcdserver/server.go (snapshot, purgeFile).
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Final

from balsad.server.config.budgets import budgets_of
from balsad.server.raft.errors import SnapshotOutOfDateError
from balsad.server.raft.log_storage import ENTRY_OVERHEAD
from balsad.server.raft.messages import Snapshot
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.segments import purge_files

if TYPE_CHECKING:
    from balsad.server.core.apply.dispatch import Applier
    from balsad.server.core.parts import Parts
    from balsad.server.core.snapshots.retention import LogRetention
    from balsad.server.core.snapshots.tree_saves import TreeSaves

log = logging.getLogger(__name__)

PURGE_INTERVAL_S: Final = 30.0
ENTRIES_AT_ONCE: Final = 5000


class Snapshots:
    """Takes the snapshots of one member.

    `after_batch` begins one. Each later stage is a callback: `_save` writes the file, `_saved` and `_record` add the
    WAL record, and `_recorded` and `_compact_log` cut the log. A snapshot from the leader may arrive between any two
    stages, and then ends this one.
    """

    def __init__(self, parts: Parts, applier: Applier, saves: TreeSaves, retention: LogRetention) -> None:
        config, booted = parts.config, parts.booted
        self._config = config
        self._observed = parts.metrics.snap_save_s.observe  # records the duration of a file write
        self._began = 0.0  # when the write of `_saving` began
        self._applier = applier
        self._log_storage = booted.log_storage
        self._saves = saves
        self._wal = booted.wal
        self._snapshotter = booted.snapshotter
        self._commits = parts.commits
        self._disk = parts.env.disk
        self._data_dir = booted.data_dir
        self._last_index = booted.snapshot_index  # of the last snapshot that was begun or received
        self._retention = retention
        self._bytes_max = budgets_of(config).raft_log // 2  # the size of new entries that triggers a snapshot
        # The value of `wal.written_bytes` at the last snapshot. That counter begins at 0 in each process, so the first
        # value is negative: the replayed entries then count as written since the snapshot.
        self._last_bytes = -booted.log_storage.bytes_between(0, booted.log_storage.last_index())
        self._tree_bytes = 0  # the size of the v2 tree in the last snapshot
        self._is_early = False  # whether the last snapshot was triggered by size, not by count
        self._failed = parts.failed  # reports a fatal error
        self._is_forced = False
        self._loop = asyncio.get_running_loop()
        self._saving: Snapshot | None = None  # the one whose file is being written
        self._next: Snapshot | None = None  # waits until `_saving` is written
        self._purging = False
        self._stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether no snapshot file is being written."""
        return self._saving is None

    def note(self, index: int) -> None:
        """Record a snapshot at `index` that was not taken here, so that the next one is counted from it."""
        self._last_index = max(self._last_index, index)
        self._last_bytes = self._wal.written_bytes

    def force(self) -> None:
        """Take a snapshot soon, so that an older etcd, started on this data dir, finds no entries that it cannot read.

        Source: etcd ForceSnapshot (3.6).
        """
        self._is_forced = True

    def after_batch(self) -> None:
        """Begin a snapshot if enough entries were applied since the last one."""
        applier = self._applier
        index = applier.applied_index
        self._retention.evict_unneeded(index)
        # `count` and `size` measure the log since the last snapshot. The size includes entries that are not applied
        # yet. Counting those takes longer, so it is done only if the first test passes.
        count = index - self._last_index
        is_due = count > self._config.snapshot_count or self._is_forced
        size = self._wal.written_bytes - self._last_bytes + count * ENTRY_OVERHEAD
        if not is_due and (size <= self._bytes_max or count <= 0):
            return
        unapplied = self._log_storage.bytes_between(index, self._log_storage.last_index())
        # A snapshot saves the whole v2 tree. With a large tree, wait until the log has grown by the tree's size, or the
        # snapshots would write more than the log itself.
        if not is_due and size - unapplied <= max(self._bytes_max, self._tree_bytes):
            return
        self._is_early = not is_due
        # Entries that are not applied yet count towards the next snapshot.
        self._last_bytes = self._wal.written_bytes - unapplied
        log.info(
            "triggering snapshot",
            extra={
                "local-member-applied-index": index,
                "local-member-snapshot-index": self._last_index,
                "local-member-snapshot-count": self._config.snapshot_count,
                "snapshot-forced": self._is_forced,
            },
        )
        self._is_forced = False
        self._last_index = index
        term, conf_state = applier.applied_term, applier.conf_state

        def saved(data: bytes) -> None:
            # The db must contain the snapshot's state before the log is cut.
            snapshot = Snapshot(index, term, conf_state, data)
            self._tree_bytes = len(data)
            self._commits.commit_then(lambda: self._save(snapshot))

        self._saves.save(saved)

    def _save(self, snapshot: Snapshot) -> None:
        """Write the .snap file in a thread; `_saved` continues."""
        if self._stopped:
            return
        if self._saving is not None:
            self._next = snapshot  # one after the other, like their records in the log
            return
        try:
            self._log_storage.create_snapshot(snapshot.index, snapshot.conf_state, snapshot.data)
        except SnapshotOutOfDateError:
            return  # while the db was committed, a newer one came from the leader
        self._saving = snapshot
        self._began = self._loop.time()
        self._loop.run_in_executor(None, self._snapshotter.save, snapshot).add_done_callback(self._saved)

    def _saved(self, saved: asyncio.Future[None]) -> None:
        """Handle the end of the file write: record the snapshot in the WAL, and begin the one that waits."""
        snapshot, self._saving = self._saving, None
        assert snapshot is not None
        error = saved.exception()  # Read it in any case: asyncio logs an unread exception.
        if self._stopped:
            return
        if error is not None:
            self._failed(error)
            return
        self._observed(self._loop.time() - self._began)
        try:
            self._record(snapshot)
        except StorageError as failure:
            self._failed(failure)
            return
        waiting, self._next = self._next, None
        if waiting is not None:
            self._save(waiting)

    def _record(self, snapshot: Snapshot) -> None:
        """Record the written file in the log, and compact the log."""
        if self._log_storage.snapshot().index != snapshot.index:
            return  # while it was written, a newer one came from the leader
        record = WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state)
        self._wal.save_snapshot(record, lambda: self._recorded(snapshot))

    def _recorded(self, snapshot: Snapshot) -> None:
        """Release old WAL segments and compact the log, now that the WAL has the snapshot's record."""
        if self._stopped or snapshot.index < self._log_storage.first_index():
            return  # a snapshot of the leader has replaced all older entries
        # Entries after `memory_from` stay in memory. Those after `disk_from` stay in the WAL, for followers that lag.
        memory_from = self._retention.memory_from(snapshot.index)
        disk_from = self._retention.disk_from(snapshot.index, memory_from, is_early=self._is_early)
        self._wal.release_lock_to(disk_from)  # allows `purge` to remove the older segments
        log.info("saved snapshot", extra={"snapshot-index": snapshot.index})
        if memory_from > 1:
            self._compact_log(memory_from, min(disk_from, memory_from))

    def _compact_log(self, memory_from: int, keep_from: int) -> None:
        """Remove the entries up to `keep_from` from the log, and evict those up to `memory_from` from memory.

        An evicted entry is still part of the log, and is read from the WAL if a follower needs it. `keep_from` is at
        most `memory_from`. Each call handles ENTRIES_AT_ONCE entries and schedules the next: freeing them all in one
        iteration of the event loop would delay requests.
        """
        storage = self._log_storage
        if self._stopped:
            return
        evicted_to = storage.first_in_memory() - 1
        slice_end = min(memory_from, evicted_to + ENTRIES_AT_ONCE)
        removes_entries = min(slice_end, keep_from) >= storage.first_index()
        if removes_entries:
            storage.compact(min(slice_end, keep_from))
        storage.evict(slice_end)
        if slice_end < memory_from:
            self._loop.call_soon(self._compact_log, memory_from, keep_from)
        elif slice_end > evicted_to or removes_entries:  # the last slice, unless it had nothing to do
            log.info("compacted Raft logs", extra={"compact-index": keep_from})

    def stop(self) -> None:
        """Begin no more snapshots, and drop an unfinished one."""
        self._stopped = True
        self._retention.close()

    def begin_purge(self) -> None:
        """Run `purge` in a thread: removing a log segment may take as long as writing it."""
        if not self._purging and not self._stopped:
            self._purging = True
            self._loop.run_in_executor(None, self.purge).add_done_callback(self._purged)

    def _purged(self, purged: asyncio.Future[None]) -> None:
        self._purging = False
        error = purged.exception()
        if error is not None and not self._stopped:
            self._failed(error)

    def purge(self) -> None:
        """Remove the oldest snapshots and released WAL segments, down to `--max-snapshots` and `--max-wals`."""
        if self._config.max_snapshots:
            for path in self._snapshotter.purge(self._config.max_snapshots):
                log.info("purged", extra={"path": path})
        if self._config.max_wals:
            for path in purge_files(self._disk, self._data_dir.wal, ".wal", self._config.max_wals):
                log.info("purged", extra={"path": path})
