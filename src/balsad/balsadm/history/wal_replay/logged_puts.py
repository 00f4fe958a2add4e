"""The fingerprints of the puts in a write-ahead log, in a temporary file, so that memory does not grow with the log.

value_check.py compares them with the rows of a db, which have no checksum. A put is *unconditional* if it is outside a
transaction and depends on no lease or earlier value.

Each put has one record, in the order of the log. Both branches of a transaction count, so most logs have more records
than their db has rows. Only the entries after the log's last gap are kept.

    CRC of the key | size of the key | size of the value | CRC of the value | 2 * index + is unconditional
    \\________________ the same key _______________________/
                     \\___________________ the same value _________________/
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from typing import IO, Final, NamedTuple

from google.protobuf.message import DecodeError

from balsad.balsadm.history.wal_replay.log_entries import possible_puts, store_request
from balsad.base.checksum import crc32c
from balsad.base.wire import WireError, read_uvarint
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import AlarmRequest
from balsad.server.raft.codec import decode_entry_at
from balsad.server.raft.messages import Entry
from balsad.server.storage.wal import record
from balsad.server.storage.wal.segments import SEGMENT_BYTES

SAME_KEY: Final = slice(0, 12)
SAME_VALUE: Final = slice(4, 16)
_FINGERPRINT: Final = struct.Struct("<IIII")
_RECORD: Final = struct.Struct("<IIIIQ")
_KEPT_VALUE: Final = 0xFFFFFFFF
"""The size of the value of a put with `ignore_value`."""
_BLOCK_RECORDS: Final = 8192
_READ_BYTES: Final = 1 << 18
_FRAME_HEAD: Final = struct.Struct("<IxxxB")
"""The head of a WAL frame: the record's size, and a byte whose low three bits count the padding after it."""
_NORMAL_ENTRY: Final = re.compile(
    rb"\x08\x02\x10V\x1aV\x08\x00\x10V\x18(V)\x22V".replace(b"V", rb"[\x80-\xff]*+[\x00-\x7f]")
)
"""A record of the WAL up to the request in its entry. `V` stands for a varint, and the group is the entry's index."""


class LoggedPut(NamedTuple):
    position: int
    """Its number among the records."""
    fingerprint: bytes
    entry_index: int
    is_unconditional: bool


def fingerprint(key: bytes, value: bytes) -> bytes:
    """Return the first four fields of the record that a put of this key and value has."""
    return fingerprints([key], [value])[0]


def fingerprints(keys: Sequence[bytes], values: Sequence[bytes]) -> list[bytes]:
    """`fingerprint` for many puts. It loops in C."""
    return list(map(_FINGERPRINT.pack, map(crc32c, keys), map(len, keys), map(len, values), map(crc32c, values)))


def kept_value_fingerprint(key: bytes) -> bytes:
    """Return the fingerprint of a put with `ignore_value`, which changes only the lease."""
    return _FINGERPRINT.pack(crc32c(key), len(key), _KEPT_VALUE, 0)


@lru_cache(maxsize=128)
def _first_fields(count: int) -> struct.Struct:
    """Reads the fingerprints of this many records."""
    return struct.Struct(f"{_FINGERPRINT.size}s{_RECORD.size - _FINGERPRINT.size}x" * count)


class LoggedPuts:
    """Add all entries first, and then search. `file` is empty, and belongs to the caller. Raises OSError."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.count = 0
        self.last_index = 0
        self.may_reject_until = 0
        """The index of the last entry before which an alarm or a missing permission may have rejected any put."""
        self.has_kept_values = False
        """Whether any put has `ignore_value`, so that a search must also try `kept_value_fingerprint`."""
        # The block of records that was read last, and the position of its first one; -1 if none is cached.
        self._block, self._block_start = b"", -1

    # ---- adding

    def add_entries(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            self._add(entry.index, store_request(entry))

    def add_segment(self, stream: IO[bytes]) -> None:
        """Read the next segment file. For speed it verifies no checksum, so its records are no basis for a repair."""
        data, at = b"", 0
        unpack_head, match_entry, parse = _FRAME_HEAD.unpack_from, _NORMAL_ENTRY.match, InternalRaftRequest.FromString
        while block := stream.read(_READ_BYTES):
            data, at = data[at:] + block, 0
            available = len(data)
            while (start := at + record.FRAME_HEAD_BYTES) <= available:
                size, padding = unpack_head(data, at)
                if not 2 <= size <= SEGMENT_BYTES:  # its end, or damage, which leaves a gap
                    while stream.read(_READ_BYTES):  # a sender would fail on a closed pipe
                        pass
                    return
                end = start + size
                if end + (padding & 7) > available:
                    break
                at = end + (padding & 7)
                if data[start + 1] != record.ENTRY:
                    continue
                try:
                    if match := match_entry(data, start, end):
                        self._add(read_uvarint(match[1], 0)[0], parse(data[match.end() : end]))
                        continue
                except (DecodeError, WireError):  # such as a request of the v2 API
                    pass
                self._add_record(data[start:end])

    def _add_record(self, data: bytes) -> None:
        """Decode a WAL record in full. This is the slow path for one that `_NORMAL_ENTRY` does not handle."""
        try:
            content = record.decode_record(data, 0, len(data))[2]
            self.add_entries([decode_entry_at(content, 0, len(content))])
        except WireError:
            pass  # the next entry shows the gap

    def _add(self, index: int, request: InternalRaftRequest | None) -> None:
        """Append a record for each put of the entry at `index`. `request` is None if it has none for the store."""
        if index != self.last_index + 1:
            # A new leader replaces entries. Rows from a gap would seem to contradict the puts before it.
            self._truncate(self.count_until(index - 1) if index <= self.last_index else 0)
        self.last_index, self._block_start = index, -1
        if request is None:
            return
        if request.HasField("put"):
            puts, is_unconditional = [request.put], True
        elif request.HasField("txn"):
            puts, is_unconditional = possible_puts(request.txn), False
        else:
            if request.HasField("auth_disable") or request.alarm.action != AlarmRequest.GET:
                self.may_reject_until = index
            return
        records = []
        for put in puts:
            key, value = put.key, put.value
            # `mark` is the record's last field: twice the index, plus 1 for an unconditional put.
            size, mark = len(value), 2 * index + (is_unconditional and not (put.lease or put.ignore_lease))
            if not size and put.ignore_value:
                size, mark, self.has_kept_values = _KEPT_VALUE, 2 * index, True
            records.append(_RECORD.pack(crc32c(key), len(key), size, crc32c(value), mark))
        self._file.write(b"".join(records))
        self.count += len(records)

    def _truncate(self, count: int) -> None:
        self._file.truncate(self._file.seek(count * _RECORD.size))
        self.count = count

    # ---- searching

    def __getitem__(self, position: int) -> LoggedPut:
        start = position - position % _BLOCK_RECORDS
        offset = (position - start) * _RECORD.size
        data = self._read_block(start)[offset : offset + _RECORD.size]
        index, is_unconditional = divmod(_RECORD.unpack(data)[-1], 2)
        return LoggedPut(position, data[: _FINGERPRINT.size], index, bool(is_unconditional))

    def before(self, end: int) -> Iterator[LoggedPut]:
        """Yield the puts at the positions below `end`, the newest first."""
        return map(self.__getitem__, reversed(range(end)))

    def count_until(self, index: int) -> int:
        """The number of puts in the entries up to this one."""
        return next((put.position + 1 for put in self.before(self.count) if put.entry_index <= index), 0)

    def ends_with(self, wanted: Sequence[bytes], end: int) -> bool:
        """Whether the puts just before the position `end` have exactly these fingerprints, in this order."""
        start = end - len(wanted)
        if start < 0:
            return False
        self._file.flush()
        records = os.pread(self._file.fileno(), len(wanted) * _RECORD.size, start * _RECORD.size)
        return _first_fields(len(wanted)).unpack(records) == tuple(wanted)

    def find(self, pattern: bytes, start: int, end: int, offset: int = 0) -> int:
        """The last position in `range(start, end)` whose fingerprint has `pattern` at `offset`; -1 if there is none."""
        while end > start:
            first = end - 1 - (end - 1) % _BLOCK_RECORDS
            block = self._block if first == self._block_start else self._read_block(first)
            match_at = block.rfind(pattern, 0, (end - first) * _RECORD.size)
            # Skip the matches that are not at the wanted field of a record.
            while match_at >= 0 and match_at % _RECORD.size != offset:
                match_at = block.rfind(pattern, 0, match_at + len(pattern) - 1)
            if match_at >= 0:
                position = first + match_at // _RECORD.size
                return position if position >= start else -1
            end = first
        return -1

    def _read_block(self, first: int) -> bytes:
        if first != self._block_start:
            self._file.flush()
            self._block = os.pread(self._file.fileno(), _BLOCK_RECORDS * _RECORD.size, first * _RECORD.size)
            self._block_start = first
        return self._block
