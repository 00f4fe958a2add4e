"""Response messages, assembled from stored bytes.

Between two responses of a member only the revision in the header differs (and the term, after an election), so the rest
is made once. Stored KeyValues go into a response as they are.

The byte literals are protobuf tags: 8 times the field's number, plus 2 if a length follows.

    ResponseHeader        08 cluster_id   10 member_id   18 revision   20 raft_term
    RangeResponse         0a header   12 kvs         18 more        20 count
    PutResponse           0a header   12 prev_kv
    DeleteRangeResponse   0a header   10 deleted     1a prev_kvs
    TxnResponse           0a header   10 succeeded   1a responses

`MORE` and `LAST` are tables of varint bytes for 14 bits of a number: bits that more follow, and the last ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.base.wire import LAST, MORE, uvarint, varint

EMPTY_HEADER: Final = b"\x0a\x00"

# Tag and size of the field `kvs` of a range's response.
KV_HEADS_MAX: Final = 2048
KV_HEADS: Final = [b"\x12" + LAST[size] for size in range(KV_HEADS_MAX)]


class HeaderBytes:
    """The bytes of field 1, `header`, of every response of this member."""

    __slots__ = ("_after", "_before", "_high", "_stem", "_tail", "last", "last_revision", "term")

    def __init__(self, *, cluster_id: int, member_id: int) -> None:
        # The fields before `revision`. `_tail` is the field after it, `raft_term`.
        self._stem = b"\x08" + uvarint(cluster_id) + b"\x10" + uvarint(member_id)
        self.term = -1
        self._tail = b""
        # The bytes before and after a revision's low 14 bits; valid while the higher bits stay the same.
        self._high = -1
        self._before = b""
        self._after = b""
        self.last = b""
        """The last header made; `last_revision` is the revision in it."""
        self.last_revision = -1
        self.set_term(0)

    def set_term(self, term: int) -> None:
        """Set the raft term of all further headers."""
        if term == self.term:
            return
        self.term = term
        self._tail = b"\x20" + uvarint(term) if term else b""
        self._high = -1
        self.last = b""
        self.last_revision = -1

    def at(self, revision: int) -> bytes:
        """The header with `revision`; 0 leaves the field out, as protobuf does."""
        if revision == self.last_revision:
            return self.last
        high = revision >> 14
        if high != self._high:
            self._set_high(high)
        if high:
            header = self._before + MORE[revision & 16383] + self._after
        else:
            number = b"\x18" + LAST[revision] if revision else b""
            header = b"\x0a%b%b%b%b" % (
                uvarint(len(self._stem) + len(number) + len(self._tail)),
                self._stem,
                number,
                self._tail,
            )
        self.last = header
        self.last_revision = revision
        return header

    def _set_high(self, high: int) -> None:
        self._high = high
        digits = uvarint(high)
        # 3: the tag of `revision`, and the two bytes for its low 14 bits.
        size = len(self._stem) + 3 + len(digits) + len(self._tail)
        self._before = b"\x0a%b%b\x18" % (uvarint(size), self._stem)
        self._after = digits + self._tail


def inner_header(revision: int) -> bytes:
    """The header of an operation inside a txn: it has only the revision."""
    # From 2**14 to 2**28, two table entries make the varint: 3 bytes below 2**21, else 4.
    if 16384 <= revision < 268435456:
        digits = MORE[revision & 16383] + LAST[revision >> 14]
        return (b"\x0a\x04\x18" if revision < 2097152 else b"\x0a\x05\x18") + digits
    if revision == 0:
        return EMPTY_HEADER
    digits = b"\x18" + uvarint(revision)
    return b"\x0a" + uvarint(len(digits)) + digits


def put_response(header: bytes, previous: bytes | None) -> bytes:
    if previous is None:
        return header
    return header + b"\x12" + uvarint(len(previous)) + previous


def delete_response(header: bytes, deleted: int, previous: Sequence[bytes]) -> bytes:
    tail = b"\x10" + uvarint(deleted) if deleted else b""
    return b"%b%b%b" % (header, tail, delete_rows(previous)) if previous else header + tail


def delete_rows(previous: Sequence[bytes]) -> bytes:
    """Previous KeyValues, as fields of a DeleteRangeResponse."""
    parts: list[bytes] = []
    for kv in previous:
        parts.append(b"\x1a" + uvarint(len(kv)))
        parts.append(kv)
    return b"".join(parts)


def get_response(header: bytes, kv: bytes | None) -> bytes:
    """The RangeResponse for one key; `kv` is None if there is no such key."""
    if kv is None:
        return header
    size = len(kv)
    return b"%b%b%b\x20\x01" % (header, KV_HEADS[size] if size < KV_HEADS_MAX else b"\x12" + uvarint(size), kv)


def range_rows(kvs: Sequence[bytes]) -> bytes:
    """KeyValues, as fields of a RangeResponse."""
    parts = [b""] * (2 * len(kvs))
    parts[::2] = [KV_HEADS[len(kv)] if len(kv) < KV_HEADS_MAX else b"\x12" + uvarint(len(kv)) for kv in kvs]
    parts[1::2] = kvs
    return b"".join(parts)


def range_rows_size(kvs: list[bytes]) -> int:
    """The length of `range_rows(kvs)`, without copying them."""
    size = 0
    for kv in kvs:
        length = len(kv)
        size += length + (len(KV_HEADS[length]) if length < KV_HEADS_MAX else 1 + len(uvarint(length)))
    return size


def range_response(header: bytes, kvs: Sequence[bytes], *, more: bool, count: int) -> bytes:
    tail = b"\x18\x01" if more else b""
    if count:
        tail += b"\x20" + varint(count)
    if not kvs:
        return header + tail
    # The header, then tag and size and the KeyValue for each key, then `more` and `count`.
    parts = [header] * (2 * len(kvs) + 2)
    parts[1:-1:2] = [KV_HEADS[len(kv)] if len(kv) < KV_HEADS_MAX else b"\x12" + uvarint(len(kv)) for kv in kvs]
    parts[2:-1:2] = kvs
    parts[-1] = tail
    return b"".join(parts)


def txn_head(header: bytes, succeeded: bool) -> bytes:
    """The start of a TxnResponse; its ResponseOps follow."""
    return header + b"\x10\x01" if succeeded else header


# ResponseOps: 1a length, then the kind's tag and length around the response itself. `parts` gets the pieces.

RANGE_TAG: Final = 0x0A
PUT_TAG: Final = 0x12
DELETE_TAG: Final = 0x1A
TXN_TAG: Final = 0x22


def response_head(tag: int, size: int) -> bytes:
    """The ResponseOp's bytes before a response of `size` bytes."""
    digits = uvarint(size)
    return b"\x1a%b%c%b" % (uvarint(1 + len(digits) + size), tag, digits)


def add_response(parts: list[bytes], tag: int, message: bytes) -> None:
    parts.append(response_head(tag, len(message)))
    parts.append(message)


def add_put(parts: list[bytes], header: bytes, previous: bytes | None) -> None:
    if previous is None:
        size = len(header)
        # Both lengths fit in one byte. 2: the tag and length of the PutResponse.
        parts.append(b"\x1a%c\x12%c%b" % (size + 2, size, header))
    else:
        add_response(parts, PUT_TAG, put_response(header, previous))


def add_found(parts: list[bytes], header: bytes, kv: bytes | None) -> None:
    """Append the response to a range of one key; `kv` is None if there is no such key."""
    if kv is None:
        size = len(header)
        parts.append(b"\x1a%c\x0a%c%b" % (size + 2, size, header))
        return
    size = len(kv)
    kv_size = uvarint(size)
    # 3: the tag of `kvs`, and the two bytes of `count` (20 01).
    length = len(header) + 3 + len(kv_size) + size
    op_size = uvarint(length)
    parts.append(b"\x1a%b\x0a%b%b\x12%b" % (uvarint(length + 1 + len(op_size)), op_size, header, kv_size))
    parts.append(kv)
    parts.append(b"\x20\x01")
