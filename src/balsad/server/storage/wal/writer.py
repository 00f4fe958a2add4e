"""Writer of the write-ahead log: saved entries are on disk before they are reported as saved.

    create ──────────────────────────────► writing ──► closed
    open ──► reading ── read_all ────────►    │
                                              └── a failed write or sync ──► failed: refuses everything

A batch is encoded into one buffer, written with one call and synced with one fdatasync. When a segment is full, the
next one is used, which is prepared before: sync the old segment, write and sync the head of the new one (checksum,
metadata, HardState), then rename it. That is a "cut", as in etcd. On a slow disk a helper process, the "waiter", does
the syncs and cuts (see `syncer`).

Source: etcd server/wal/wal.go, file_pipeline.go.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

from balsad.base.mypyc_compat import mypyc_attr
from balsad.server.env.protocols import Disk
from balsad.server.raft.messages import Entry, HardState
from balsad.server.storage.errors import StorageError, os_error
from balsad.server.storage.wal.options import AUTO, HELPER, NO_SYNC, WalOptions
from balsad.server.storage.wal.record import (
    CRC,
    METADATA,
    SNAPSHOT,
    WalSnapshot,
    encode_batch,
    encode_record,
    encode_wal_snapshot,
    frame_record,
)
from balsad.server.storage.wal.repair import repair
from balsad.server.storage.wal.replay import Decoder, Replay, WalTornError, replay
from balsad.server.storage.wal.segments import (
    Segment,
    open_locked,
    open_patiently,
    segment_name,
    segments_from,
    wal_exists,
    write_all,
)
from balsad.server.storage.wal.sync_choice import INLINE_SECONDS_MAX, SyncChoice
from balsad.server.storage.wal.syncer import Syncer
from balsad.server.storage.wal.waiter import measure_sync

# The first write to allocated space also changes the file system's metadata, and the sync waits for its journal. So
# zeros are written ahead of the log, up to the next multiple of this: syncing a batch of 17 kB took 0.11 ms instead of
# 0.18, and one in 700 single puts takes the time for all. Large batches gain less than the zeros cost.
_ZEROS_BYTES: Final = 256 * 1024
_ZEROS_BATCH_MAX: Final = 64 * 1024


@mypyc_attr(allow_interpreted_subclasses=True)
class Wal:
    """A log for writing; one that is opened has to be read first."""

    def __init__(self, disk: Disk, path: str, options: WalOptions | None = None) -> None:
        """Use `create` or `open` instead."""
        self._disk = disk
        self._options = WalOptions() if options is None else options
        self._segment_bytes = self._options.segment_bytes
        self._on_sync = self._options.on_sync
        self._on_write = self._options.on_write
        self._clock = self._options.clock
        self._no_sync = self._options.sync == NO_SYNC
        self._syncer = Syncer(self._options.make_waiter, self._clock, self._options.cpu_wait_s)
        self._segments: list[Segment] = []
        self._decoder: Decoder | None = None  # set between `open` and `read_all`
        self._start = WalSnapshot()  # the point from which `read_all` reads
        self._fd = -1  # of the last segment
        self._offset = 0  # offset of the next record
        self._zeroed = 0  # end of the written part of the segment: records, then zeros
        self._crc = 0
        self._metadata = b""
        self._state = HardState()
        self._last_index = 0
        self._next: Segment | None = None  # the prepared segment
        self._next_number = 0  # counts prepared segments, which are named 0.tmp and 1.tmp alternately
        self._done: Callable[[], None] | None = None  # the callback of the save that waits for the helper
        # Callbacks of `save_snapshot`: for records that the sync in progress covers, and for those written later.
        self._covered: list[Callable[[], None]] = []
        self._uncovered: list[Callable[[], None]] = []
        self._cutting: Segment | None = None  # the segment to which the waiter is moving
        self._error: StorageError | None = None
        self._closed = False
        self.written_bytes = 0
        """Bytes of records written since the log was opened."""
        self.path = path
        self.failed = self._options.failed  # receives the error of a sync that ends after `save` has returned

    def on_watch(self, watch: Callable[[int, bool], None]) -> None:
        """Set `watch`, which is called with a `fileno`: True to watch it from now on, False to stop."""
        self._syncer.watch_by(watch)

    # Create, open, read

    @classmethod
    def create(cls, disk: Disk, path: str, metadata: bytes, options: WalOptions | None = None) -> Wal:
        """Create a new log that only has its member's metadata.

        Its first segment is renamed when it is complete, so it is atomic. (etcd renames the dir, which it cannot do
        with the mount point of a disk.)
        Raises: StorageError, also if there is a log already.
        """
        if wal_exists(disk, path):
            raise StorageError(path, "file already exists")
        wal = cls(disk, path, options)
        try:
            if not disk.exists(path):
                disk.makedirs(path)
                disk.sync_dir(os.path.dirname(path.rstrip("/")) or ".")
            wal._begin(metadata)
            disk.sync_dir(path)
        except OSError as error:
            wal.abandon()
            raise os_error(path, "create", error) from error
        except StorageError:
            wal.abandon()
            raise
        wal._ready()
        return wal

    def _begin(self, metadata: bytes) -> None:
        """Write the first segment under a temporary name, sync it, and rename it."""
        temporary = os.path.join(self.path, "0.tmp")
        segment = Segment(os.path.join(self.path, segment_name(0, 0)), 0, 0)
        segment.fd = open_locked(self._disk, temporary, os.O_RDWR | os.O_CREAT)
        self._segments.append(segment)
        self._fd = segment.fd
        self._metadata = metadata
        self._disk.ftruncate(segment.fd, 0)
        self._disk.fallocate(segment.fd, 0, self._segment_bytes)
        head = frame_record(CRC, 0, b"")
        record, self._crc = encode_record(METADATA, metadata, 0)
        head += record
        record, self._crc = encode_record(SNAPSHOT, encode_wal_snapshot(WalSnapshot()), self._crc)
        self._write(head + record)
        if not self._no_sync:
            self._disk.fsync(segment.fd)
        self._disk.rename(temporary, segment.path)

    def abandon(self) -> None:
        """Close all files without another write or sync."""
        if self._closed:
            return
        self._done = None
        self._closed = True
        self._syncer.close()
        for segment in self._segments:
            self._disk.close(segment.fd)
        if self._next is not None:
            self._disk.close(self._next.fd)

    @classmethod
    def open(cls, disk: Disk, path: str, start: WalSnapshot, options: WalOptions | None = None) -> Wal:
        """Open and lock a log; call `read_all` before any write.

        Raises: WalNotFoundError, WalLockedError.
        """
        wal = cls(disk, path, options)
        wal._start = start
        for segment in segments_from(disk, path, start.index):
            try:
                segment.fd = open_patiently(disk, segment.path)
            except StorageError:
                wal.abandon()
                raise
            wal._segments.append(segment)
        wal._decoder = Decoder(disk, wal._segments)
        return wal

    @classmethod
    def open_and_read(
        cls, disk: Disk, path: str, start: WalSnapshot, options: WalOptions | None = None
    ) -> tuple[Wal, Replay]:
        """Open a log and read it; a torn end is repaired, once.

        Raises: WalNotFoundError, WalLockedError, WalError. Source: etcd server/etcdserver/storage.go readWAL.
        """
        for repaired in (False, True):
            wal = cls.open(disk, path, start, options)
            try:
                return wal, wal.read_all()
            except WalTornError:
                wal.close()
                if repaired:
                    raise
                repair(disk, path)
            except StorageError:
                wal.close()
                raise
        raise AssertionError("not reached")

    def read_all(self) -> Replay:
        """Read the log after its starting point; afterwards it can be written.

        Raises: WalTornError, which `repair` can fix once this Wal is closed; WalError; StorageError.
        """
        decoder = self._decoder
        assert decoder is not None, "a log is read once, after it was opened"
        result = replay(decoder, self._start)
        self._decoder = None
        tail = self._segments[-1]
        self._fd = tail.fd
        self._offset = self._zeroed = decoder.offset
        self._crc = decoder.crc
        self._metadata = result.metadata
        self._state = result.hard_state
        self._last_index = result.entries[-1].index if result.entries else self._start.index
        # After a length field of zero there may be parts of later writes, left by a crash. When
        # partly overwritten they would look like broken records, so they are removed.
        try:
            size = self._disk.size(tail.fd)
            self._disk.ftruncate(tail.fd, self._offset)
            size = max(size, self._segment_bytes)
            if size > self._offset:
                self._disk.fallocate(tail.fd, self._offset, size - self._offset)
            if not self._no_sync:
                # If a crash lost the truncation, but not the records written after it, the old
                # bytes would follow the new ones.
                self._disk.fdatasync(tail.fd)
        except OSError as error:
            raise os_error(tail.path, "preallocate", error, offset=self._offset) from error
        self._ready()
        return result

    def _ready(self) -> None:
        """Choose how to wait for the disk, and prepare the next segment."""
        mode = self._options.sync
        if mode == AUTO:
            cpu_wait_s = self._options.cpu_wait_s
            try:
                seconds = measure_sync(self._disk, self._fd, self._offset, lambda: self._clock() - cpu_wait_s(0))
            except OSError as error:
                raise os_error(self._segments[-1].path, "fdatasync", error, offset=self._offset) from error
            self._syncer.choice = SyncChoice(by_helper=seconds > INLINE_SECONDS_MAX)
            if seconds > INLINE_SECONDS_MAX:
                mode = HELPER
        if mode == HELPER and not self._syncer.start_now(self._fd, self.path) and self._options.sync == HELPER:
            raise StorageError(self.path, "cannot start the WAL sync helper process")
        self._prepare_next()

    # Writing

    def save(
        self,
        hard_state: HardState | None,
        entries: list[Entry],
        must_sync: bool = True,
        done: Callable[[], None] | None = None,
        meanwhile: Callable[[], None] | None = None,
    ) -> None:
        """Append entries and then the HardState, each if there is one.

        With `done` None it returns when all is on disk. Otherwise it calls `done` then: on a fast disk before `save`
        returns, with a call of `meanwhile` between write and sync; on a slow disk from `on_readable`. Until then
        nothing else may be saved, and effects of `meanwhile` must not be visible. A new commit index alone needs no
        sync (`must_sync` False); entries, term and vote always get one. Raises: StorageError, also for all later calls;
        the error of a later sync goes to `failed`.
        """
        if self._error is not None:
            raise self._error
        assert self._fd >= 0 and not self._closed, "the log was not read, or is closed"
        assert self._done is None, "the save before this one is not done"
        if hard_state is not None and hard_state.is_empty():
            hard_state = None
        if entries or hard_state is not None:
            begin = self._offset
            data, crc = encode_batch(entries, hard_state, self._crc)
            self._write(data, must_sync or bool(entries))
            self._crc = crc
            if entries:
                self._last_index = entries[-1].index
                must_sync = True
            if hard_state is not None:
                if hard_state.term != self._state.term or hard_state.vote != self._state.vote:
                    must_sync = True
                self._state = hard_state
            if self._offset >= self._segment_bytes:
                if self._cut(done):
                    return
            elif must_sync:
                waiter = self._syncer.helper(self._fd) if done is not None else None
                if waiter is not None:
                    self._begin_wait(done)
                    waiter.sync()
                    return
                if meanwhile is not None and not self._no_sync:
                    self._disk.begin_write(self._fd, begin, self._offset - begin)
                    meanwhile()
                self._sync()
        if done is not None:
            done()

    def _begin_wait(self, done: Callable[[], None] | None) -> None:
        """Prepare a sync by the helper, which covers all records written so far."""
        self._done = done
        self._covered.extend(self._uncovered)
        self._uncovered.clear()

    def save_snapshot(self, snapshot: WalSnapshot, done: Callable[[], None] | None = None) -> None:
        """Write a snapshot record, from which the log can be read; with `done` None it returns when that is on disk.

        During a save in progress `done` is called after the next sync, otherwise at once.
        Raises: StorageError.
        """
        if self._error is not None:
            raise self._error
        assert self._fd >= 0 and not self._closed, "the log was not read, or is closed"
        if snapshot.index and snapshot.conf_state is None:
            raise ValueError(f"saved (not-initial) snapshot is missing ConfState: {snapshot!r}")
        self._wait_for_cut()
        record, crc = encode_record(SNAPSHOT, encode_wal_snapshot(snapshot), self._crc)
        self._write(record)
        self._crc = crc
        self._last_index = max(self._last_index, snapshot.index)
        if done is not None:
            self._uncovered.append(done)
            if self._done is not None:
                return
        self._sync_uncovered()

    def sync(self) -> None:
        """Wait until all records are on disk. Raises StorageError."""
        if self._error is not None:
            raise self._error
        self._wait_for_cut()
        self._sync()

    def _write(self, data: bytes, with_zeros: bool = False) -> None:
        """Write at the end of the log, without a sync. `with_zeros` allows writing zeros ahead (see _ZEROS_BYTES)."""
        begin = self._offset
        end = begin + len(data)
        zeros = 0
        if with_zeros and end > self._zeroed:
            zeros = self._zeros_after(begin, end)
        began = self._clock()
        try:
            written = self._disk.pwrite(self._fd, data + bytes(zeros) if zeros else data, begin)
            if begin + written < end:
                write_all(self._disk, self._fd, data[written:], begin + written)
        except OSError as error:
            self._fail(os_error(self._segments[-1].path, "write", error, offset=begin))
            # Remove the partly written batch, which would look like a broken record at the next start.
            try:
                self._disk.ftruncate(self._fd, begin)
            except OSError:
                pass
            assert self._error is not None
            raise self._error from error
        self._offset = end
        self.written_bytes += len(data)
        self._on_write(len(data), self._clock() - began)

    def _zeros_after(self, begin: int, end: int) -> int:
        """The number of zeros to write after a batch; they also mark the end of the log."""
        target = min((end // _ZEROS_BYTES + 1) * _ZEROS_BYTES, self._segment_bytes)
        if end - begin > _ZEROS_BATCH_MAX or target <= end or self._no_sync:
            return 0
        self._zeroed = target
        return target - end

    def _sync(self) -> None:
        if self._no_sync:
            return
        began = self._clock()
        try:
            self._disk.fdatasync(self._fd)
        except OSError as error:
            failure = os_error(self._segments[-1].path, "fdatasync", error)
            self._fail(failure)
            raise failure from error
        self._record_sync(self._clock() - began)

    def _record_sync(self, seconds: float) -> None:
        self._syncer.note(seconds)
        if self._on_sync is not None:
            self._on_sync(seconds)

    def _fail(self, error: StorageError) -> None:
        """Refuse all further writes: after a failed write or sync the content of the disk is unknown."""
        self._error = error
        self._done = None

    # Waiting for the disk

    def fileno(self) -> int:
        """The descriptor that the event loop must watch, to call `on_readable`; -1 if there is none."""
        return self._syncer.fileno()

    def expect_rush(self, for_s: float) -> None:
        """Expect large writes to the disk, besides the log, for `for_s` seconds: syncs use the helper then."""
        if not self._closed:
            self._syncer.expect_rush(for_s, self._fd)

    def on_readable(self) -> None:
        """Process the helper's response: call `done` or `failed`."""
        if (waiter := self._syncer.waiter) is None:
            return
        if self._syncer.is_starting:
            self._syncer.started(self.path)
            return
        # No sync is pending, so the descriptor may be readable because the helper has exited.
        if self._done is None and self._syncer.replaces_helper(self._fd):
            return
        try:
            seconds = waiter.result(self._segments[-1].path)
            if self._cutting is not None:
                self._adopt()
        except StorageError as error:
            was_reported = self._error is not None
            self._fail(error)
            if self.failed is not None and not was_reported:
                self.failed(error)
            return
        done = self._done
        if done is None:
            return
        self._done = None
        if seconds:
            self._record_sync(seconds)
        covered, self._covered = self._covered, []
        done()
        for callback in covered:
            callback()
        if self._uncovered and not self._is_saving() and self._error is None:
            try:
                self._sync_uncovered()
            except StorageError as error:
                if self.failed is not None:
                    self.failed(error)

    def _is_saving(self) -> bool:
        # A method, because mypyc would assume that `_done` still has the value last assigned, despite calls between.
        return self._done is not None

    def _sync_uncovered(self) -> None:
        """Sync inline, and call the callbacks of the snapshot records that no earlier sync has covered."""
        self._sync()
        uncovered, self._uncovered = self._uncovered, []
        for callback in uncovered:
            callback()

    def _wait_for_cut(self) -> None:
        """Wait for a change of segment in progress; its `done` is still called from the event loop."""
        if self._cutting is None:
            return
        waiter = self._syncer.waiter
        assert waiter is not None
        try:
            seconds = waiter.result(self._segments[-1].path)
            self._adopt()
        except StorageError as error:
            self._fail(error)
            raise
        self._record_sync(seconds)
        waiter.nudge()

    # Segments

    def _cut(self, done: Callable[[], None] | None) -> bool:
        """Move to the next segment; returns whether the helper does it, and will call `done`."""
        old = self._segments[-1]
        if self._next is None:
            self._prepare_next(must=True)
        new = self._next
        assert new is not None
        self._next = None
        temporary = new.path
        new.sequence = old.sequence + 1
        new.index = self._last_index + 1
        new.path = os.path.join(self.path, segment_name(new.sequence, new.index))
        head = frame_record(CRC, self._crc, b"")
        record, crc = encode_record(METADATA, self._metadata, self._crc)
        head += record
        if not self._state.is_empty():
            record, crc = encode_batch([], self._state, crc)
            head += record
        try:
            # Free the unused part of the preallocated space.
            self._disk.ftruncate(old.fd, self._offset)
            write_all(self._disk, new.fd, head, 0)
            waiter = self._syncer.helper(old.fd) if done is not None else None
            if waiter is not None:
                directory = self._disk.open(self.path, os.O_RDONLY)
                self._crc = crc
                self._offset = len(head)
                self._begin_wait(done)
                self._cutting = new
                waiter.cut(new.fd, directory, temporary, new.path)
                self._disk.close(directory)
                return True
            if not self._no_sync:
                self._sync()
                self._disk.fdatasync(new.fd)
            self._disk.rename(temporary, new.path)
            self._disk.sync_dir(self.path)
        except OSError as error:
            failure = os_error(new.path, "move to the next segment", error)
            self._fail(failure)
            raise failure from error
        self._crc = crc
        self._offset = len(head)
        self._cutting = new
        self._adopt()
        if self._syncer.waiter is not None:
            self._syncer.waiter.use(self._fd)
        return False

    def _adopt(self) -> None:
        """Use the renamed new segment as the last one."""
        new = self._cutting
        assert new is not None
        self._cutting = None
        self._segments.append(new)
        self._fd = new.fd
        self._zeroed = 0
        self._on_write(self._offset, 0.0)
        self._prepare_next()

    def _prepare_next(self, must: bool = False) -> None:
        """Allocate the next segment, so that the change takes no time.

        Unless it `must` succeed, lack of space is ignored until the segment is needed.
        """
        path = os.path.join(self.path, f"{self._next_number % 2}.tmp")
        fd = -1
        try:
            fd = open_locked(self._disk, path, os.O_RDWR | os.O_CREAT)
            # Remove remains of an interrupted change, which must not follow the new head.
            self._disk.ftruncate(fd, 0)
            self._disk.fallocate(fd, 0, self._segment_bytes)
        except (OSError, StorageError) as error:
            if fd >= 0:
                self._disk.close(fd)
            if must:
                failure = error if isinstance(error, StorageError) else os_error(path, "preallocate", error)
                self._fail(failure)
                raise failure from error
            return
        self._next_number += 1
        self._next = Segment(path, 0, 0, fd)

    def release_lock_to(self, index: int) -> None:
        """Unlock the segments that only have entries before `index`, so that they can be purged.

        The newest segment that begins before `index` is kept, as it may have the entry `index`.
        """
        segments = self._segments
        keep = len(segments) - 1
        for at, segment in enumerate(segments):
            if segment.index >= index:
                keep = at - 1
                break
        if keep <= 0:
            return
        for segment in segments[:keep]:
            self._disk.close(segment.fd)
        del segments[:keep]

    @property
    def metadata(self) -> bytes:
        return self._metadata

    @property
    def segment_paths(self) -> list[str]:
        """The paths of the locked segments, oldest first."""
        return [segment.path for segment in self._segments]

    @property
    def is_inline(self) -> bool:
        """Whether `save` waits for the disk itself at present."""
        return self._syncer.is_inline

    def close(self) -> None:
        """Sync the log, unless it has failed, and close all files. Raises StorageError."""
        if self._closed:
            return
        try:
            if self._error is None and self._fd >= 0:
                self._wait_for_cut()
                self._sync()
        finally:
            self._done = None
            self._closed = True
            self._syncer.close()
            for segment in self._segments:
                self._disk.close(segment.fd)
            if self._next is not None:
                self._disk.unlink(self._next.path)
                self._disk.close(self._next.fd)
