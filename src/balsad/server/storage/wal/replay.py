"""Replay of a write-ahead log: reads all records of its segments, and verifies each checksum.

The end of the log is one of these:

    END      a length field of zero, or the end of the last file: the whole log was read
    torn     WalTornError: the last record of the last file is cut off or has a sector of zeros;
             the machine crashed during the write; `repair` removes it
    broken   any other WalError: the file is corrupt

Source: etcd server/wal/decoder.go, wal.go.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Final

from balsad.base.checksum import crc32c
from balsad.base.wire import WireError
from balsad.server.env.protocols import Disk
from balsad.server.raft.codec import decode_entry_at, decode_hard_state
from balsad.server.raft.messages import Entry, HardState
from balsad.server.storage.errors import StorageError, os_error
from balsad.server.storage.wal.record import (
    CRC,
    ENTRY,
    FRAME_HEAD_BYTES,
    METADATA,
    SECTOR_BYTES,
    SNAPSHOT,
    STATE,
    WalSnapshot,
    decode_frame_head,
    decode_wal_snapshot,
    is_torn,
    locate_data,
)
from balsad.server.storage.wal.segments import Segment, list_segments, segments_from

END: Final = 0  # result of Decoder.next at the end of the log, instead of a record type

_CHUNK_BYTES: Final = 1 << 20
_NO_FRAME: Final = bytes(FRAME_HEAD_BYTES)


class WalError(StorageError):
    """The log is corrupt."""


class WalTornError(WalError):
    """The log's last record is incomplete; use `repair`."""


class WalCrcError(WalError):
    """A checksum does not match."""


class WalMetadataConflictError(WalError):
    """Two segments belong to different members."""


class WalSnapshotMismatchError(WalError):
    """The log has the requested index with another term."""


class WalSnapshotNotFoundError(WalError):
    """The log has no record of the snapshot from which it is to be read."""


class WalGapError(WalError):
    """An entry is missing."""


class Replay:
    """The content of a log after its starting point.

    `is_from_leader`: the log has no entry for the starting point, as it is a snapshot that came from a leader.
    """

    __slots__ = ("entries", "hard_state", "is_from_leader", "metadata")

    def __init__(
        self, metadata: bytes, hard_state: HardState, entries: list[Entry], *, is_from_leader: bool = False
    ) -> None:
        self.is_from_leader = is_from_leader
        self.metadata = metadata
        self.hard_state = hard_state
        self.entries = entries


class Decoder:
    """Reads the records of consecutive segments.

    After `next`, `data` is the record's content, `start` and `offset` its
    beginning and end in the current segment, `crc` the running checksum.
    """

    __slots__ = (
        "_at",
        "_base",
        "_buffer",
        "_data_at",
        "_data_end",
        "_disk",
        "_fd",
        "_own_fd",
        "_segments",
        "_stop_when_torn",
        "crc",
        "offset",
        "start",
    )

    def __init__(self, disk: Disk, segments: list[Segment], *, stop_when_torn: bool = False) -> None:
        """Segments that are not open (`fd` -1) are opened when they are read.

        With `stop_when_torn`, a torn last record counts as the end of the log instead of an error.
        """
        self._disk = disk
        self._segments = segments
        self._stop_when_torn = stop_when_torn
        self._at = -1  # the position of the current segment in `_segments`; -1 before the first
        self._fd = -1
        self._own_fd = False
        self._buffer = b""
        self._base = 0  # the buffer's offset in the file
        self.start = 0
        self.offset = 0
        self.crc = 0
        # Start and end of the record's content in the buffer.
        self._data_at = 0
        self._data_end = 0

    @property
    def data(self) -> bytes:
        return self._buffer[self._data_at : self._data_end]

    @property
    def path(self) -> str:
        """The path of the present segment."""
        return self._segments[max(0, self._at)].path

    def close(self) -> None:
        """Close the segment if this decoder has opened it."""
        if self._own_fd:
            self._disk.close(self._fd)
            self._own_fd = False
        self._fd = -1

    def next(self) -> int:
        """Read the next record into `data`; returns its type, or END. Raises WalError."""
        try:
            return self._next()
        except WalTornError:
            if self._stop_when_torn:
                return END
            raise

    def _next(self) -> int:
        if self._at < 0 and not self._next_segment():
            return END
        while True:
            have = self._available(self.offset, FRAME_HEAD_BYTES)
            at = self.offset - self._base
            if have == FRAME_HEAD_BYTES:
                if self._buffer[at : at + FRAME_HEAD_BYTES] != _NO_FRAME:
                    break
            elif have:
                raise self._cut_off("wal: the file ends in a length field")
            if not self._next_segment():
                return END
        size, padding = decode_frame_head(self._buffer, at)
        total = size + padding
        begin = self.offset + FRAME_HEAD_BYTES
        if total > _CHUNK_BYTES and total > self._disk.size(self._fd) - begin:
            raise self._cut_off(f"wal: max entry size limit exceeded: a record of {size} bytes goes beyond the file")
        if self._available(begin, total) < total:
            raise self._cut_off(f"wal: the file ends in a record of {size} bytes")
        at = begin - self._base
        try:
            kind, crc, data_at, data_end = locate_data(self._buffer, at, at + size)
        except WireError as error:
            broken = self._torn_or(WalError(self.path, f"wal: no record: {error}", offset=self.offset), at, total)
            if "unexpected end" in str(error) and self._is_last() and self._is_end_of_data(begin + total):
                # etcd's decoder reports this as io.ErrUnexpectedEOF, which it repairs.
                raise WalTornError(self.path, broken.reason, offset=self.offset) from error
            raise broken from error
        if kind == END:
            # A record of type 0 must not be mistaken for the end of the log.
            broken = WalError(self.path, "wal: unexpected block type 0", offset=self.offset)
            raise self._torn_or(broken, at, total)
        if kind != CRC:
            expected = crc32c(memoryview(self._buffer)[data_at:data_end], self.crc)
            if crc != expected:
                broken = WalCrcError(
                    self.path, f"wal: crc mismatch: expected {expected:08x}, found {crc:08x}", offset=self.offset
                )
                raise self._torn_or(broken, at, total)
        # The first record of a decoder may have any checksum.
        elif self.crc and self.crc != crc:
            raise WalCrcError(
                self.path,
                f"wal: crc mismatch: the segment should carry on {self.crc:08x}, found {crc:08x}",
                offset=self.offset,
            )
        self.crc = crc
        self._data_at = data_at
        self._data_end = data_end
        self.start = self.offset
        self.offset = begin + total
        return kind

    def _is_last(self) -> bool:
        return self._at == len(self._segments) - 1

    def _is_end_of_data(self, offset: int) -> bool:
        """Whether the sector after the one that contains `offset` is all zeros."""
        return not any(self._disk.pread(self._fd, SECTOR_BYTES, offset + -offset % SECTOR_BYTES))

    def _cut_off(self, reason: str) -> WalError:
        """Return the error for a file that ends within a frame. Only the last file counts as torn."""
        if self._is_last():
            return WalTornError(self.path, reason, offset=self.offset)
        return WalError(self.path, reason, offset=self.offset)

    def _torn_or(self, error: WalError, at: int, total: int) -> WalError:
        """The error, or WalTornError for a torn record, which is only possible in the last file."""
        if self._is_last() and is_torn(self._buffer[at : at + total], self.offset + FRAME_HEAD_BYTES):
            return WalTornError(self.path, "wal: torn record: part of it was never written", offset=self.offset)
        return error

    def _next_segment(self) -> bool:
        """Move to the start of the next segment; returns False if there is none."""
        if self._is_last():
            return False
        self.close()
        self._at += 1
        segment = self._segments[self._at]
        self._fd = segment.fd
        if self._fd < 0:
            try:
                self._fd = self._disk.open(segment.path, os.O_RDONLY)
            except OSError as error:
                raise os_error(segment.path, "open", error) from error
            self._own_fd = True
        self._buffer = b""
        self._base = 0
        self.start = 0
        self.offset = 0
        return True

    def _available(self, offset: int, count: int) -> int:
        """Read up to `count` bytes from `offset` into the buffer; returns how many are available, at most `count`."""
        have = self._base + len(self._buffer) - offset
        if have >= count:
            return count
        # Read the rest of the buffer again: that takes less time than joining it with new data.
        wanted = max(_CHUNK_BYTES, count)
        parts: list[bytes] = []
        have = 0
        try:
            while have < count:
                chunk = self._disk.pread(self._fd, wanted - have, offset + have)
                if not chunk:
                    break
                parts.append(chunk)
                have += len(chunk)
        except OSError as error:
            raise os_error(self.path, "read", error, offset=offset + have) from error
        self._buffer = parts[0] if len(parts) == 1 else b"".join(parts)
        self._base = offset
        return min(have, count)

    # Content of the present record.

    def entry(self) -> Entry:
        try:
            return decode_entry_at(self._buffer, self._data_at, self._data_end)
        except WireError as error:
            raise self.error(f"wal: no entry: {error}") from error

    def hard_state(self) -> HardState:
        try:
            return decode_hard_state(self.data)
        except WireError as error:
            raise self.error(f"wal: no hard state: {error}") from error

    def snapshot(self) -> WalSnapshot:
        try:
            return decode_wal_snapshot(self.data)
        except WireError as error:
            raise self.error(f"wal: no snapshot record: {error}") from error

    def error(self, reason: str) -> WalError:
        """The error for an invalid record."""
        return WalError(self.path, reason, offset=self.start)


def replay(
    decoder: Decoder, start: WalSnapshot, abridge: Callable[[Entry], Entry] | None = None, *, is_recorded: bool = True
) -> Replay:
    """Read a log to its end, without entries that were replaced later.

    Entries above the HardState's commit index may still be replaced, so they must not be applied yet.
    `abridge` returns what is kept in memory of an entry. Without `is_recorded`, `start` is any committed index.
    Raises: WalTornError, and other WalErrors for an invalid log.
    """
    metadata: bytes | None = None
    hard_state = HardState()
    entries: list[Entry] = []
    found_snapshot = False
    is_from_leader = start.index > 0
    first = start.index + 1
    while True:
        kind = decoder.next()
        if kind == ENTRY:
            entry = decoder.entry() if abridge is None else abridge(decoder.entry())
            place = entry.index - first
            if place == len(entries):
                entries.append(entry)
            elif place > len(entries):
                raise WalGapError(
                    decoder.path,
                    f"wal: slice bounds out of range: expected index {first + len(entries)} or less, "
                    f"found {entry.index}",
                    offset=decoder.start,
                )
            elif place >= 0:
                # An entry of a new leader: the previous entries from here on were never committed.
                del entries[place:]
                entries.append(entry)
            elif place == -1:
                # The log has the entry at the snapshot's index, so this member took the snapshot itself.
                is_from_leader = False
        elif kind == STATE:
            hard_state = decoder.hard_state()
        elif kind == METADATA:
            if metadata is not None and metadata != decoder.data:
                raise WalMetadataConflictError(
                    decoder.path,
                    f"wal: conflicting metadata found: expected {metadata.hex()}, found {decoder.data.hex()}",
                    offset=decoder.start,
                )
            metadata = decoder.data
        elif kind == SNAPSHOT:
            snapshot = decoder.snapshot()
            if snapshot.index == start.index:
                if snapshot.term != start.term:
                    raise WalSnapshotMismatchError(
                        decoder.path,
                        f"wal: snapshot mismatch: expected index {start.index} in term {start.term}, "
                        f"found term {snapshot.term}",
                        offset=decoder.start,
                    )
                found_snapshot = True
        elif kind == END:
            break
        elif kind != CRC:
            raise decoder.error(f"unexpected block type {kind}")
    if is_recorded and not found_snapshot:
        raise WalSnapshotNotFoundError(decoder.path, f"wal: snapshot not found: index {start.index}, term {start.term}")
    return Replay(metadata or b"", hard_state, entries, is_from_leader=is_from_leader)


def read_log(disk: Disk, path: str, start: WalSnapshot, abridge: Callable[[Entry], Entry] | None = None) -> Replay:
    """Read a log after `start`, without locking it; a torn end is ignored.

    Raises: WalNotFoundError, WalError. Source: etcd OpenForRead and ReadAll.
    """
    decoder = Decoder(disk, segments_from(disk, path, start.index), stop_when_torn=True)
    try:
        return replay(decoder, start, abridge)
    finally:
        decoder.close()


def valid_snapshot_entries(disk: Disk, path: str, since: int = 0) -> list[WalSnapshot]:
    """The log's snapshot records that are committed, oldest first.

    A .snap file only counts with such a record: after a crash the file may exist
    without it. With `since`, the segments before the one with that index are not read.
    Raises: WalNotFoundError, WalError.
    """
    segments = segments_from(disk, path, since) if since else list_segments(disk, path)
    decoder = Decoder(disk, segments, stop_when_torn=True)
    snapshots: list[WalSnapshot] = []
    commit = 0
    try:
        while True:
            kind = decoder.next()
            if kind == SNAPSHOT:
                snapshots.append(decoder.snapshot())
            elif kind == STATE:
                commit = decoder.hard_state().commit
            elif kind == END:
                break
    finally:
        decoder.close()
    return [snapshot for snapshot in snapshots if snapshot.index <= commit]
