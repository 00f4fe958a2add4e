"""Stored KeyValues: fields of mvccpb.KeyValue, read and spliced without a message object.

    0a key   10 create_revision   18 mod_revision   20 version   [2a value]   [30 lease]

This is the order in which etcd writes the fields; a tombstone is only `0a key`.
"""

from __future__ import annotations

from balsad.base.wire import WireError, read_uvarint, skip_field, skip_unknown, to_int64, uvarint


def key_of(kv: bytes) -> bytes:
    """The key. Raises WireError if the first field is not a key.

    A restore that raises the revision writes a row without fields, which has the empty key.
    """
    if not kv:
        return b""
    if kv[0] != 0x0A:
        raise WireError("a stored KeyValue does not begin with its key")
    size = kv[1]
    if size < 128:
        return kv[2 : 2 + size]
    size, pos = read_uvarint(kv, 1)
    return kv[pos : pos + size]


def after_key(kv: bytes) -> int:
    """The offset after the key field."""
    if not kv:
        return 0
    size = kv[1]
    if size < 128:
        return 2 + size
    size, pos = read_uvarint(kv, 1)
    return pos + size


def create_and_version(kv: bytes) -> tuple[int, int]:
    """create_revision and version of a stored KeyValue."""
    create = version = 0
    pos = after_key(kv)
    end = len(kv)
    while pos < end:
        tag = kv[pos]
        if tag > 0x20:
            break
        number, pos = read_uvarint(kv, pos + 1)
        if tag == 0x10:
            create = number
        elif tag == 0x20:
            version = number
    return create, version


def value_bounds(kv: bytes) -> tuple[int, int, int]:
    """The offsets of the value's tag and of the start and end of its bytes; all three are equal if it is empty."""
    pos = after_key(kv)
    end = len(kv)
    while pos < end:
        tag = kv[pos]
        if tag == 0x2A:
            size, start = read_uvarint(kv, pos + 1)
            return pos, start, start + size
        if tag > 0x2A:
            return pos, pos, pos
        if tag & 7:
            pos = skip_field(kv, pos + 1, tag)
            continue
        pos += 2
        while pos <= end and kv[pos - 1] > 127:
            pos += 1
    if pos > end:
        raise WireError("unexpected end of message")
    return end, end, end


def value_of(kv: bytes) -> bytes:
    _, start, end = value_bounds(kv)
    return kv[start:end]


def lease_of(kv: bytes) -> int:
    """The lease id, 0 without a lease."""
    pos = value_bounds(kv)[2]
    if pos < len(kv) and kv[pos] == 0x30:
        return to_int64(read_uvarint(kv, pos + 1)[0])
    return 0


def check_fields(rows: bytes, pos: int, end: int) -> int:
    """Check the fields that follow the key, from `pos` to the row's `end`, without reading the value.

    Returns the lease id, 0 without a lease. Raises WireError if a client could not decode them.
    """
    lease = 0
    while pos < end:
        tag = rows[pos]
        if tag >> 3 > 6:
            pos = skip_unknown(rows, pos)
            continue
        if pos + 2 < end and rows[pos + 2] < 128 <= rows[pos + 1]:  # short varints are read inline, for speed
            number = rows[pos + 1] - 128 + (rows[pos + 2] << 7)
            pos += 3
        elif pos + 1 < end and rows[pos + 1] < 128:
            number = rows[pos + 1]
            pos += 2
        else:
            number, pos = read_uvarint(rows, pos + 1)
        if tag == 0x2A:
            pos += number
        elif tag == 0x30:
            lease = to_int64(number)
        elif tag not in (0x10, 0x18, 0x20):
            raise WireError(f"unexpected tag {tag} in a stored KeyValue")
    if pos != end:
        raise WireError("unexpected end of message")
    return lease


def without_value(kv: bytes) -> bytes:
    """The KeyValue with its value left out, as a keys-only range shows it."""
    tag, _, end = value_bounds(kv)
    return kv[:tag] + kv[end:]


def key_field(key: bytes) -> bytes:
    """Field 1 of a KeyValue, which is also a whole tombstone."""
    return b"\x0a" + uvarint(len(key)) + key
