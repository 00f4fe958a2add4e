"""Segment: a file with all changes of a range of revisions.

    changes/1ffab5c9fbd3e060/0000000000048211907-0000000000048212400-20261218T150004.512Z
            directory        first revision      last revision       when the last change was seen, UTC

It is compressed and encrypted like the parts of a full backup. Unpacked, it is one protobuf message: etcd's
WatchResponse, with the events as the watch delivered them, and four additional fields:

    a0 06      format      100, varint: FORMAT. Readers refuse a higher one, and skip fields that they do not know
    aa 06      moment      101, repeated: revision (1), time_ms (2), since_ms (3)
    b2 06      lease       102, repeated: id (1), granted TTL in seconds (2)
    ba 06      lease list  103, repeated: first (1), last (2), time_ms (3), packed pairs of ID difference and TTL (4)
    5a         event       11, repeated: etcd's mvccpb.Event

    age -d -i KEY FILE | zstd -d | protoc --decode=etcdserverpb.WatchResponse rpc.proto

Concatenated protobuf messages form one message, which is how segments are merged. A revision is never split.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final, NamedTuple

from balsad.base.wire import WireError, read_uvarint, skip_field, to_int64, uvarint, varint

SEGMENTS_PREFIX: Final = "changes/"
FORMAT: Final = 1
HEAD: Final = b"\xa0\x06" + uvarint(FORMAT)
"""What each segment begins with."""
EVENT: Final = 0x5A
_FORMAT: Final = 100 << 3
_MOMENT: Final = 101 << 3 | 2
_LEASE: Final = 102 << 3 | 2
_LEASE_LIST: Final = 103 << 3 | 2
_RECORDS: Final = (_MOMENT, _LEASE, _LEASE_LIST)
_LISTED_LEASES: Final = 4 << 3 | 2
# The tags within an mvccpb.Event, and within its KeyValue.
_EVENT_TYPE: Final = 0x08
_EVENT_KV: Final = 0x12
_KV_KEY: Final = 0x0A
_KV_MOD_REVISION: Final = 0x18
_KV_VALUE: Final = 0x2A
_KV_LEASE: Final = 0x30
_NAME: Final = re.compile(r"(\d{19})-(\d{19})-(\d{8}T\d{6})\.(\d{3})Z")


class SegmentError(ValueError):
    """The bytes are not a segment, or one of a newer balsad."""


class NewerFormatError(SegmentError):
    """The segment is intact, but this release cannot read it."""


@dataclass(frozen=True, slots=True, order=True)
class Segment:
    """A segment by its name: revisions `first` to `last`, both included."""

    first: int
    last: int
    time_ms: int
    """When its last change was seen, in milliseconds since 1970."""
    size: int = 0

    @property
    def name(self) -> str:
        seconds, milliseconds = divmod(self.time_ms, 1000)
        at = datetime.fromtimestamp(seconds, UTC)
        return f"{self.first:019}-{self.last:019}-{at:%Y%m%dT%H%M%S}.{milliseconds:03}Z"

    @property
    def at(self) -> datetime:
        return datetime.fromtimestamp(self.time_ms / 1000, UTC)


def parse_name(name: str, size: int = 0) -> Segment | None:
    """The segment of that name; None for any other file."""
    match = _NAME.fullmatch(name)
    if match is None:
        return None
    try:
        at = datetime.strptime(match[3], "%Y%m%dT%H%M%S").replace(tzinfo=UTC)
    except ValueError:
        return None
    return Segment(int(match[1]), int(match[2]), int(at.timestamp()) * 1000 + int(match[4]), size)


@dataclass(frozen=True, slots=True, order=True)
class Moment:
    """At `time_ms` the cluster had reached `revision`.

    With `since_ms`, the archiver was disconnected or behind: the changes were made at some time between the two.
    """

    revision: int
    time_ms: int
    since_ms: int = 0

    def may_precede(self, time_ms: int) -> bool:
        """Whether its range of times begins at or before `time_ms`."""
        return 0 < self.since_ms <= time_ms

    def encode(self) -> bytes:
        body = b"\x08" + uvarint(self.revision) + b"\x10" + uvarint(self.time_ms)
        if self.since_ms:
            body += b"\x18" + uvarint(self.since_ms)
        return uvarint(_MOMENT) + uvarint(len(body)) + body


def encode_lease_ttl(lease_id: int, ttl_s: int) -> bytes:
    """The field that holds the granted TTL of a lease."""
    body = b"\x08" + varint(lease_id) + b"\x10" + uvarint(ttl_s)
    return uvarint(_LEASE) + uvarint(len(body)) + body


@dataclass(frozen=True, slots=True)
class LeaseList:
    """The granted TTLs of all leases at `time_ms`, when the cluster had a revision from `first` to `last`."""

    first: int
    last: int
    time_ms: int
    ttls: Mapping[int, int]

    @property
    def position(self) -> tuple[int, int]:
        return self.last, self.time_ms

    def encode(self) -> bytes:
        # etcd allocates IDs from a counter, so their differences are short.
        pairs, previous = bytearray(), 0
        for unsigned, ttl_s in sorted((lease % (1 << 64), ttl_s) for lease, ttl_s in self.ttls.items()):
            pairs += uvarint(unsigned - previous) + uvarint(ttl_s)
            previous = unsigned
        body = b"\x08" + uvarint(self.first) + b"\x10" + uvarint(self.last) + b"\x18" + uvarint(self.time_ms)
        body += uvarint(_LISTED_LEASES) + uvarint(len(pairs)) + pairs
        return uvarint(_LEASE_LIST) + uvarint(len(body)) + body


class Change(NamedTuple):
    """An event, as offsets in the segment's bytes: its KeyValue is `data[start:end]`, the key ends at `key_end`."""

    revision: int
    is_deletion: bool
    lease: int
    start: int
    key_start: int
    key_end: int
    end: int


def read_change(data: bytes, at: int, end: int) -> Change:
    """The event between two offsets. Raises SegmentError."""
    is_deletion = False
    if data[at] == _EVENT_TYPE:
        is_deletion = data[at + 1] == 1
        at += 2
    if data[at] != _EVENT_KV:
        raise SegmentError(f"offset {at}: expected the key and value of an event, found {data[at : at + 4].hex()}")
    size, start = read_uvarint(data, at + 1)
    stop = start + size
    if stop > end or data[start] != _KV_KEY:
        raise SegmentError(f"offset {start}: expected a key, found {data[start : start + 4].hex()}")
    size, key_start = read_uvarint(data, start + 1)
    at = key_end = key_start + size
    revision = lease = 0
    while at < stop:
        tag = data[at]
        number, at = read_uvarint(data, at + 1)
        if tag == _KV_MOD_REVISION:
            revision = number
            if is_deletion:
                break
        elif tag == _KV_VALUE:
            at += number
        elif tag == _KV_LEASE:
            lease = to_int64(number)
    return Change(revision, is_deletion, lease, start, key_start, key_end, stop)


def fields(data: bytes, *, with_events: bool = True) -> Iterator[tuple[int, int, int]]:
    """The tag, start and end of each field; for a varint, its value twice. Raises SegmentError.

    Without `with_events`, most events are skipped.
    """
    at, end = 0, len(data)
    try:
        while at < end:
            if data[at] == EVENT:  # Nearly all fields are, with a size of one or two bytes.
                size, start = data[at + 1], at + 2
                if size > 127:
                    size, start = size - 128 + (data[start] << 7), start + 1
                if data[start - 1] < 128 and start + size <= end:
                    at = start + size
                    if with_events:
                        yield EVENT, start, at
                    continue
            tag, at = read_uvarint(data, at)
            # The low three bits are protobuf's wire type: 2 has a length and bytes, and 0 is a varint.
            if tag & 7 == 2:
                size, at = read_uvarint(data, at)
                if at + size > end:
                    raise SegmentError(f"offset {at}: a field of {size} bytes goes beyond the end")
                yield tag, at, at + size
                at += size
            elif tag & 7 == 0:
                number, at = read_uvarint(data, at)
                if tag == _FORMAT and number > FORMAT:
                    raise NewerFormatError(f"format {number}: a newer balsad wrote it")
                yield tag, number, number
            else:
                at = skip_field(data, at, tag)
    except (WireError, IndexError) as error:
        raise SegmentError(f"offset {at}: {error}") from error


def changes(data: bytes) -> Iterator[Change]:
    """All events, in order. Raises SegmentError."""
    for tag, start, end in fields(data):
        if tag == EVENT:
            yield read_change(data, start, end)


def whole_changes(segment: Segment, data: bytes) -> Iterator[Change]:
    """All events of a segment, which must contain every revision in its name, each with an event.

    Raises SegmentError.
    """
    last = segment.first - 1
    for change in changes(data):
        if change.revision not in (last, last + 1):
            raise SegmentError(f"revision {change.revision} follows on {last}")
        last = change.revision
        yield change
    if last != segment.last:
        raise SegmentError(f"it ends at revision {last}")


def without_events(data: bytes) -> bytes:
    """The times and leases of a segment, which are much quicker to search alone. Raises SegmentError."""
    records = ((tag, data[start:end]) for tag, start, end in fields(data, with_events=False) if tag in _RECORDS)
    return b"".join(uvarint(tag) + uvarint(len(body)) + body for tag, body in records)


def moments(data: bytes) -> list[Moment]:
    """The times of revisions, in order. Raises SegmentError."""
    recorded = []
    for tag, start, end in fields(data, with_events=False):
        if tag == _MOMENT:
            numbers = _numbers(data[start:end])
            recorded.append(Moment(numbers.get(1, 0), numbers.get(2, 0), numbers.get(3, 0)))
    return recorded


def lease_ttls(data: bytes) -> dict[int, int]:
    """Granted TTLs by lease. Raises SegmentError."""
    ttls = {}
    for tag, start, end in fields(data, with_events=False):
        if tag == _LEASE:
            numbers = _numbers(data[start:end])
            ttls[to_int64(numbers.get(1, 0))] = numbers.get(2, 0)
    return ttls


def lease_lists(data: bytes) -> Iterator[LeaseList]:
    """Yield the lease lists of a segment, in order. Raises SegmentError."""
    for tag, start, end in fields(data, with_events=False):
        if tag == _LEASE_LIST:
            body = data[start:end]
            numbers = _numbers(body)
            yield LeaseList(numbers.get(1, 0), numbers.get(2, 0), numbers.get(3, 0), _listed_ttls(body))


def _listed_ttls(body: bytes) -> dict[int, int]:
    """Decode the TTLs by lease ID from a lease list. Each ID is stored as its difference from the previous one."""
    pairs = b"".join(body[start:end] for tag, start, end in fields(body) if tag == _LISTED_LEASES)
    ttls, at, unsigned = {}, 0, 0
    try:
        while at < len(pairs):
            difference, at = read_uvarint(pairs, at)
            ttl_s, at = read_uvarint(pairs, at)
            unsigned = (unsigned + difference) % (1 << 64)
            ttls[to_int64(unsigned)] = ttl_s
    except (WireError, IndexError) as error:
        raise SegmentError(f"offset {at} of a lease list: {error}") from error
    return ttls


def _numbers(data: bytes) -> dict[int, int]:
    """The numbers of a small message, by field."""
    return {tag >> 3: number for tag, number, _ in fields(data) if tag & 7 == 0}
