"""Encoding of the write-ahead log: frames, records, and a running checksum.

A segment is a row of frames, each a multiple of 8 bytes:

    length field, 8 bytes little-endian     bits 0-55: size of the record
                                            bits 56-63: 0, or 0x80 | padding (1-7)
    record, `size` bytes                    walpb.Record{type=1, crc=2, data=3}
    padding, zeros

A length field of zero is preallocated space: the log ends before it. `crc` is
CRC-32C over the `data` of all records so far, this one included. A record of
type CRC opens every segment and carries the checksum on from the segment
before; the first one carries 0.

    08 00 00 00 00 00 00 00   ->   an Entry{type 0, term 2, index 5, data "a"} that follows checksum 0:
    14 00 00 00 00 00 00 84   08 02   10 xx xx xx xx xx   1a 09 08 00 10 02 18 05 22 01 61   00 00 00 00
    20 bytes, 4 of padding    type    checksum            the entry

Source: etcd server/wal/encoder.go, decoder.go, walpb/record.proto.
"""

from __future__ import annotations

from typing import Final

from balsad.base.checksum import crc32c
from balsad.base.wire import LAST, WireError, read_uvarint, skip_field, skip_unknown, uvarint
from balsad.server.raft.codec import decode_conf_state, encode_conf_state, entry_heads
from balsad.server.raft.messages import ConfState, Entry, HardState

METADATA: Final = 1
ENTRY: Final = 2
STATE: Final = 3
CRC: Final = 4
SNAPSHOT: Final = 5

FRAME_HEAD_BYTES: Final = 8
SECTOR_BYTES: Final = 512

_SIZE_MASK: Final = 0x00FFFFFFFFFFFFFF
_PADDING: Final = (b"", b"\x00", b"\x00" * 2, b"\x00" * 3, b"\x00" * 4, b"\x00" * 5, b"\x00" * 6, b"\x00" * 7)
# The bits of the padding in the length field, by its size.
_PADDING_BITS: Final = tuple(0 if padding == 0 else (0x80 | padding) << 56 for padding in range(8))
# Inner bytes of a varint. Checksums are random: in the large tables of `wire` each would miss the processor's cache.
_SEVEN_BITS: Final = [bytes((128 | bits,)) for bits in range(128)]


class WalSnapshot:
    """walpb.Snapshot: the log can be read from here on. Index 0 means its beginning."""

    __slots__ = ("conf_state", "index", "term")

    def __init__(self, index: int = 0, term: int = 0, conf_state: ConfState | None = None) -> None:
        self.index = index
        self.term = term
        self.conf_state = conf_state

    def __eq__(self, other: object) -> bool:
        return isinstance(other, WalSnapshot) and (self.index, self.term, self.conf_state) == (
            other.index,
            other.term,
            other.conf_state,
        )

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"WalSnapshot(index={self.index}, term={self.term}, {self.conf_state!r})"


def _frame_head(size: int) -> bytes:
    """The length field of a record."""
    return (size | _PADDING_BITS[-size & 7]).to_bytes(8, "little")


# Cache of encoded HardStates without commit index, by term and vote: between elections only the commit index changes.
_STATE_HEADS: Final[dict[tuple[int, int], bytes]] = {}
_HEADS_MAX: Final = 64

# Payloads up to this size are joined with their record first; larger ones are copied only once, into the batch.
JOINED_MAX: Final = 4 * 1024


def _state_head(term: int, vote: int) -> bytes:
    head = b"\x08%b\x10%b\x18" % (uvarint(term), uvarint(vote))
    if len(_STATE_HEADS) >= _HEADS_MAX:
        _STATE_HEADS.clear()
    _STATE_HEADS[term, vote] = head
    return head


def frame_record(kind: int, crc: int, data: bytes) -> bytes:
    """Encode a frame with a given checksum; empty data is omitted."""
    if data:
        record = b"\x08%b\x10%b\x1a%b%b" % (uvarint(kind), uvarint(crc), uvarint(len(data)), data)
    else:
        record = b"\x08%b\x10%b" % (uvarint(kind), uvarint(crc))
    size = len(record)
    return _frame_head(size) + record + _PADDING[-size & 7]


def encode_record(kind: int, data: bytes, crc: int) -> tuple[bytes, int]:
    """Encode the frame of a record after running checksum `crc`; returns it with the next checksum."""
    crc = crc32c(data, crc)
    return frame_record(kind, crc, data), crc


# Cache of `_around_entry` for checksums of five bytes, by the size of the data.
_AROUND_ENTRIES: Final[dict[int, tuple[bytes, bytes, bytes]]] = {}
_SIZES_MAX: Final = 4096


def _around_entry(crc_bytes: int, data_bytes: int) -> tuple[bytes, bytes, bytes]:
    """The bytes of an entry's frame before its checksum, between that and its data, and after the data."""
    middle = b"\x1a" + uvarint(data_bytes)
    size = 3 + crc_bytes + len(middle) + data_bytes
    return _frame_head(size) + b"\x08\x02\x10", middle, _PADDING[-size & 7]


def encode_batch(entries: list[Entry], hard_state: HardState | None, crc: int) -> tuple[bytes, int]:
    """Encode the frames of entries and a HardState; returns them with the next running checksum.

    A hot path: it runs for each put.
    """
    frames: list[bytes] = []
    heads = entry_heads(entries)
    for at, entry in enumerate(entries):
        payload = entry.data
        if len(payload) > JOINED_MAX:
            head = heads[at]
            crc = crc32c(payload, crc32c(head, crc))
            crc_varint = uvarint(crc)
            front, middle, padding = _around_entry(len(crc_varint), len(head) + len(payload))
            frames += (front, crc_varint, middle, head, payload, padding)
            continue
        data = heads[at] + payload
        crc = crc32c(data, crc)
        if crc < 268435456:  # 2**28: a varint of fewer than five bytes
            frames.append(frame_record(ENTRY, crc, data))
            continue
        # The usual record: its checksum takes five bytes.
        framing = _AROUND_ENTRIES.get(len(data))
        if framing is None:
            framing = _around_entry(5, len(data))
            if len(_AROUND_ENTRIES) < _SIZES_MAX:
                _AROUND_ENTRIES[len(data)] = framing
        front, middle, padding = framing
        parts = (
            front,
            _SEVEN_BITS[crc & 127],
            _SEVEN_BITS[crc >> 7 & 127],
            _SEVEN_BITS[crc >> 14 & 127],
            _SEVEN_BITS[crc >> 21 & 127],
            LAST[crc >> 28],
            middle,
            data,
            padding,
        )
        frames.append(b"".join(parts))
    if hard_state is not None and not hard_state.is_empty():
        head = _STATE_HEADS.get((hard_state.term, hard_state.vote)) or _state_head(hard_state.term, hard_state.vote)
        data = head + uvarint(hard_state.commit)
        crc = crc32c(data, crc)
        frames.append(frame_record(STATE, crc, data))
    return b"".join(frames), crc


def decode_frame_head(head: bytes, pos: int) -> tuple[int, int]:
    """The sizes of record and padding from the length field at `pos`."""
    field = int.from_bytes(head[pos : pos + 8], "little")
    has_padding = field >> 63
    padding = (field >> 56) & 7 if has_padding else 0
    return field & _SIZE_MASK, padding


def decode_record(buffer: bytes, pos: int, end: int) -> tuple[int, int, bytes]:
    """Type, checksum and data of the record in buffer[pos:end]. Raises WireError."""
    kind, crc, start, stop = locate_data(buffer, pos, end)
    return kind, crc, buffer[start:stop]


def locate_data(buffer: bytes, pos: int, end: int) -> tuple[int, int, int, int]:
    """Type and checksum of the record in buffer[pos:end], and start and end of its data. Raises WireError."""
    kind = 0
    crc = 0
    start = stop = pos
    while pos < end:
        tag = buffer[pos]
        if tag == 0x1A:
            size, pos = read_uvarint(buffer, pos + 1)
            if pos + size > end:
                raise WireError("unexpected end of message")
            start = pos
            pos += size
            stop = pos
        elif tag == 0x10:
            crc, pos = read_uvarint(buffer, pos + 1)
            crc &= 0xFFFFFFFF
        elif tag == 0x08:
            kind, pos = read_uvarint(buffer, pos + 1)
        else:
            pos = skip_unknown(buffer, pos)
    if pos != end:
        raise WireError("unexpected end of message")
    return kind, crc, start, stop


def is_torn(frame: bytes, offset: int) -> bool:
    """Whether part of a frame was not written to the disk: one of its sectors has only zeros.

    `frame` is a record with its padding, found at `offset` of its segment. Frames
    start at multiples of 8, so a length field is never torn itself.
    """
    pos = 0
    while pos < len(frame):
        end = pos + SECTOR_BYTES - (offset + pos) % SECTOR_BYTES
        if not any(frame[pos:end]):
            return True
        pos = end
    return False


def encode_wal_snapshot(snapshot: WalSnapshot) -> bytes:
    """Encode a WalSnapshot; conf_state only if there is one."""
    data = b"\x08%b\x10%b" % (uvarint(snapshot.index), uvarint(snapshot.term))
    if snapshot.conf_state is None:
        return data
    conf_state = encode_conf_state(snapshot.conf_state)
    return b"%b\x1a%b%b" % (data, uvarint(len(conf_state)), conf_state)


def decode_wal_snapshot(data: bytes) -> WalSnapshot:
    """Decode a WalSnapshot. Raises WireError."""
    snapshot = WalSnapshot()
    has_conf_state = False
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            snapshot.index, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            snapshot.term, pos = read_uvarint(data, pos)
        elif tag == 0x1A:
            size, pos = read_uvarint(data, pos)
            if pos + size > end:
                raise WireError("unexpected end of message")
            if has_conf_state:
                raise WireError("a conf state in pieces")
            has_conf_state = True
            snapshot.conf_state = decode_conf_state(data[pos : pos + size])
            pos += size
        else:
            pos = skip_field(data, pos, tag)
    return snapshot


def encode_metadata(node_id: int, cluster_id: int) -> bytes:
    """Encode etcdserverpb.Metadata, which identifies the log's member at the head of each segment."""
    return b"\x08%b\x10%b" % (uvarint(node_id), uvarint(cluster_id))


def decode_metadata(data: bytes) -> tuple[int, int]:
    """Member id and cluster id. Raises WireError."""
    node_id = 0
    cluster_id = 0
    pos = 0
    while pos < len(data):
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            node_id, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            cluster_id, pos = read_uvarint(data, pos)
        else:
            pos = skip_field(data, pos, tag)
    return node_id, cluster_id
