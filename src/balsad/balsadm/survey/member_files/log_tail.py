"""Tests whether a WAL has writes that its db file lacks, without transferring the WAL.

A member commits its db file every 100 ms, so after a crash the last acknowledged writes are only in the WAL.
Only the end of the last segment is read. That piece usually begins inside a record. But records start at multiples of
8 bytes, and each checksum continues the one before it, so a chain of checksums identifies them.
"""

from __future__ import annotations

from typing import NamedTuple

from balsad.balsadm.hosts.last_segment import read_used_end
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.survey.member_files.log_summary import write_in
from balsad.base.checksum import crc32c
from balsad.base.wire import WireError
from balsad.server.raft.codec import decode_entry
from balsad.server.raft.messages import Entry
from balsad.server.storage.wal.record import ENTRY, FRAME_HEAD_BYTES, decode_frame_head, decode_record


class _Record(NamedTuple):
    checksum: int
    data: bytes
    entry: Entry | None
    """None for a record of another type."""
    end: int


def may_have_writes_after(host: MemberHost, wal_dir: str, index: int) -> bool:
    """Return False only if all entries after `index` were read, and none is a client's v3 write. Raises Problem."""
    piece = read_used_end(machine_of(host), wal_dir)
    entries = [] if piece is None else _last_entries(piece)
    has_all_later_entries = any(entry.index <= index + 1 for entry in entries)
    if not has_all_later_entries:
        return True
    return any(write_in(entry) is not None for entry in entries if entry.index > index)


def _last_entries(piece: bytes) -> list[Entry]:
    """Decode the entries of the unbroken chain with which a piece of a segment ends. A torn end has none."""
    entries: list[Entry] = []
    previous: _Record | None = None
    position, used_bytes = 0, len(piece.rstrip(b"\0"))
    while position < used_bytes:
        record = _record_at(piece, position)
        if record is None or previous is None or record.checksum != crc32c(record.data, previous.checksum):
            entries.clear()
        elif record.entry is not None:
            entries.append(record.entry)
        previous = record
        position = position + FRAME_HEAD_BYTES if record is None else record.end
    return entries


def _record_at(piece: bytes, position: int) -> _Record | None:
    """Decode the record whose length field is at this position; None if the bytes there cannot be one."""
    size, padding = decode_frame_head(piece, position)
    start = position + FRAME_HEAD_BYTES
    end = start + size + padding
    if size == 0 or end > len(piece) or end % FRAME_HEAD_BYTES:
        return None
    try:
        kind, checksum, data = decode_record(piece, start, start + size)
        return _Record(checksum, data, decode_entry(data) if kind == ENTRY else None, end)
    except WireError:
        return None
