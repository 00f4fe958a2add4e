"""Reads a write-ahead log that may be damaged: finds every intact entry, and records where the damage is.

Each record stores the running checksum, so it can be verified with the checksum stored in the record before it. After
a damaged record the scan therefore continues at the next frame, or searches for one if the length field is damaged too.

    entry 7   entry 8 (damaged)   entry 9   entry 10        entries: 7, 9, 10; one Damage

Only the positions of entries are kept in memory.
"""

from __future__ import annotations

import mmap
import os
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from balsad.base.checksum import crc32c
from balsad.base.trailing_zeros import size_without_zeros
from balsad.base.wire import WireError
from balsad.server.env.real import real_env
from balsad.server.raft.codec import decode_entry_at, decode_hard_state
from balsad.server.raft.messages import Entry
from balsad.server.storage.wal import record
from balsad.server.storage.wal.record import FRAME_HEAD_BYTES, SECTOR_BYTES
from balsad.server.storage.wal.segments import SEGMENT_BYTES, WalNotFoundError, list_segments

# A length field below 4 GiB, followed by the start of a record: its type, and the tag of its checksum.
_FRAME: Final = re.compile(rb"(?=....\0\0\0[\0\x81-\x87]\x08[\x01-\x05]\x10)", re.DOTALL)
_RESTORED_TERM: Final = 1
"""`etcdutl snapshot restore` writes a snapshot of this term. A running member's snapshots have later terms."""


@dataclass(frozen=True, slots=True)
class Damage:
    """A part of a segment that cannot be read."""

    path: str
    offset: int
    reason: str
    is_torn: bool = False
    """Whether it looks like a last write that a crash interrupted: zeroed, or cut off beyond the preallocated size."""


class _Position(NamedTuple):
    term: int
    segment: mmap.mmap
    start: int
    end: int


@dataclass(slots=True)
class ScannedLog:
    """The intact content of a log."""

    positions: dict[int, _Position] = field(default_factory=dict)
    """By entry index, in ascending order."""
    damage: list[Damage] = field(default_factory=list)
    damage_at_end: list[Damage] = field(default_factory=list)
    """The damage after the last intact entry. It may hide further entries."""
    member_id: int = 0
    commit: int = 0
    snapshot_index: int = 0
    may_be_restored: bool = False
    """Whether the cluster may have begun with a restored db, whose keys are in no entry."""

    @property
    def last_index(self) -> int:
        """The highest index that the log is known to have had."""
        return max(next(reversed(self.positions), 0), self.commit)

    def unbroken_until(self, index: int) -> int:
        """The last index that can be reached from `index` without a missing entry."""
        while index + 1 in self.positions:
            index += 1
        return index

    def entries(self, indexes: Iterable[int]) -> Iterator[Entry]:
        """The intact entries among these indexes."""
        for index in indexes:
            if (position := self.positions.get(index)) is not None:
                yield decode_entry_at(position.segment[position.start : position.end], 0, position.end - position.start)

    def _drop_after(self, index: int) -> None:
        while self.positions and next(reversed(self.positions)) > index:
            self.positions.popitem()

    def add_damage(self, damage: Damage) -> None:
        self.damage.append(damage)
        self.damage_at_end.append(damage)
        # Damage at the beginning of the log may hide the snapshot record of a restore.
        if not self.positions or self._last_term() <= _RESTORED_TERM:
            self.may_be_restored = True

    def _last_term(self) -> int:
        return self.positions[next(reversed(self.positions))].term

    def add_record(self, kind: int, segment: mmap.mmap, start: int, end: int) -> None:
        """Add the intact record whose payload is `segment[start:end]`.

        As in raft, an entry replaces the earlier entries from its index on.
        """
        if kind == record.ENTRY:
            entry = decode_entry_at(segment[start:end], 0, end - start)
            if self.damage_at_end and self.positions and entry.term > self._last_term():
                # The damage may hide a new leader's entries that replaced the uncommitted ones.
                self._drop_after(self.commit)
            self._drop_after(entry.index - 1)
            self.positions[entry.index] = _Position(entry.term, segment, start, end)
            self.damage_at_end = []
        elif kind == record.METADATA:
            self.member_id = record.decode_metadata(segment[start:end])[0]
        elif kind == record.STATE:
            self.commit = decode_hard_state(segment[start:end]).commit
        elif kind == record.SNAPSHOT:
            snapshot = record.decode_wal_snapshot(segment[start:end])
            own = self.positions.get(snapshot.index)
            if snapshot.index > self.commit and (own is None or own.term != snapshot.term):
                self._drop_after(self.commit)  # a leader's snapshot replaces the uncommitted entries
            self.snapshot_index = max(self.snapshot_index, snapshot.index)
            self.may_be_restored |= snapshot.term == _RESTORED_TERM


@contextmanager
def scan_log(wal_dir: str) -> Iterator[ScannedLog]:
    """Scan all segments; their entries can be read until the block ends. Raises: OSError."""
    log = ScannedLog()
    try:
        segments = list_segments(real_env().disk, wal_dir)
    except WalNotFoundError as error:
        segments = []
        log.add_damage(Damage(wal_dir, 0, error.reason))
    with ExitStack() as files:
        for segment in segments:
            if not os.path.getsize(segment.path):
                log.add_damage(Damage(segment.path, 0, "the file is empty"))
                continue
            with open(segment.path, "rb") as file:
                mapping = files.enter_context(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
                end_of_data = min(size_without_zeros(file.fileno()), len(mapping))
            _scan_segment(log, segment.path, mapping, end_of_data, is_last=segment is segments[-1])
        yield log


def _scan_segment(log: ScannedLog, path: str, data: mmap.mmap, end_of_data: int, *, is_last: bool) -> None:
    """Add the intact records of one segment to `log`, and the damage between them. Only zeros follow `end_of_data`."""
    offset = 0
    if not end_of_data:
        log.add_damage(Damage(path, 0, "the file contains only zeros"))
    previous_crc: int | None = None  # None at the start, and after a search for the next frame
    while offset < end_of_data:
        start = offset + FRAME_HEAD_BYTES
        size, padding = record.decode_frame_head(data[offset:start], 0)
        following = start + size + padding
        try:
            if not size or following > len(data):
                raise WireError("invalid length field")
            frame = data[start : start + size]
            kind, crc, data_at, data_end = record.locate_data(frame, 0, size)
            is_intact = kind == record.CRC or (
                previous_crc is not None and crc == crc32c(frame[data_at:data_end], previous_crc)
            )
            reason = "" if is_intact and 0 < kind <= record.SNAPSHOT else "crc mismatch"
            if not reason:
                log.add_record(kind, data, start + data_at, start + data_end)
        except WireError as error:
            reason, crc = str(error), 0
        # The first record after lost bytes cannot be verified; it belongs to the same damage.
        if reason and (previous_crc is not None or not offset):
            is_torn = is_last and _is_torn(data, start, following)
            log.add_damage(Damage(path, offset, reason, is_torn))
        previous_crc = crc
        if reason:
            is_length_plausible = size and following < len(data) and _FRAME.match(data, following)
            if not is_length_plausible:
                following, previous_crc = _next_frame(data, start, end_of_data), None
        offset = following


def _is_torn(data: mmap.mmap, start: int, end: int) -> bool:
    """Whether the damaged record from `start` to `end` looks like a write that a crash interrupted."""
    if end == start:  # a length field of zero
        return not any(data[start : start + -start % SECTOR_BYTES])
    if end > len(data):
        # Segments are preallocated, so a crash cannot leave a shorter one: it was truncated or incompletely copied.
        return len(data) >= SEGMENT_BYTES and _next_frame(data, start, len(data)) == len(data)
    return record.is_torn(data[start:end], start)


def _next_frame(data: mmap.mmap, start: int, end: int) -> int:
    """The offset of the next plausible frame; `end` if there is none."""
    aligned = (match.start() for match in _FRAME.finditer(data, start, end) if match.start() % FRAME_HEAD_BYTES == 0)
    return next(aligned, end)
