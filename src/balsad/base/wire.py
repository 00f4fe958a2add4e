"""Protocol-buffer varints and fields.

Everything else goes through the generated classes in `balsad.server.proto`. What is
here exists because building a message object costs more than the whole rest
of a put: varints come from tables, stored bytes are spliced, never rebuilt.
"""

from __future__ import annotations

from typing import Final


def _two_bytes(bit: int) -> list[bytes]:
    """Two bytes for every number from 2**7 below 2**14: seven bits and a continuation bit, seven bits and `bit`."""
    # Every program runs this at its start, and `split` is much faster than a loop. Only the separators are zero.
    table = bytearray(3 * 127 * 128 - 1)
    table[::3] = bytes(range(128, 256)) * 127
    table[1::3] = b"".join(bytes((high | bit,)) * 128 for high in range(1, 128))
    return bytes(table).split(b"\0")


# Strings for every number below 2**14: LAST ends a varint, MORE carries the continuation bit,
# so a number below 2**28 costs two look-ups. Loops over numbers that grow look up the low 14 bits
# and keep the rest.
LAST: Final[list[bytes]] = [bytes((i,)) for i in range(128)] + _two_bytes(0)
MORE: Final[list[bytes]] = [bytes((128 | i, 128)) for i in range(128)] + _two_bytes(128)

UINT64_MASK: Final = 0xFFFFFFFFFFFFFFFF
_FIELD_NUMBER_MAX: Final = (1 << 29) - 1
GROUPS_MAX: Final = 100
"""Maximum depth of nested groups; no message of etcd has any."""

# Wire types: the low three bits of a tag. The bits above them are the field's number.
_VARINT: Final = 0
_FIXED_64: Final = 1
_LENGTH_DELIMITED: Final = 2
_GROUP_START: Final = 3
_GROUP_END: Final = 4
_FIXED_32: Final = 5


class WireError(ValueError):
    """The bytes are not a valid protocol-buffer message."""


def uvarint(value: int) -> bytes:
    """The varint of a number 0 <= value < 2**64."""
    if value < 16384:
        return LAST[value]
    if value < 268435456:  # 2**28
        return MORE[value & 16383] + LAST[value >> 14]
    if value < 4398046511104:  # 2**42
        return MORE[value & 16383] + MORE[(value >> 14) & 16383] + LAST[value >> 28]
    return MORE[value & 16383] + MORE[(value >> 14) & 16383] + uvarint(value >> 28)


def varint(value: int) -> bytes:
    """The varint of an int64 (negative numbers take ten bytes, as protobuf has it)."""
    return uvarint(value & UINT64_MASK)


def read_uvarint(data: bytes, pos: int) -> tuple[int, int]:
    """The number at `pos` and the offset after it. Raises WireError."""
    try:
        byte = data[pos]
        pos += 1
        if byte < 128:
            return byte, pos
        value = byte & 127
        shift = 7
        while True:
            byte = data[pos]
            pos += 1
            value |= (byte & 127) << shift
            if byte < 128:
                # Compiled code needs an int object to apply the mask, which only a tenth byte can exceed.
                return (value & UINT64_MASK if shift == 63 else value), pos
            shift += 7
            if shift > 63:
                raise WireError("varint overflows 64 bits")
    except IndexError:
        raise WireError("unexpected end of message") from None


def to_int64(value: int) -> int:
    """The int64 with the bits of an unsigned 64-bit number."""
    return value - (1 << 64) if value >> 63 else value


def skip_field(data: bytes, pos: int, tag: int) -> int:
    """The offset after the field whose tag was just read. Raises WireError."""
    kind = tag & 7
    if kind == _GROUP_START:
        return _skip_group(data, pos, tag)
    if not 0 < tag >> 3 <= _FIELD_NUMBER_MAX:
        raise WireError(f"field number {tag >> 3}")
    if kind == _VARINT:
        return read_uvarint(data, pos)[1]
    if kind == _LENGTH_DELIMITED:
        size, pos = read_uvarint(data, pos)
        pos += size
    elif kind == _FIXED_32:
        pos += 4
    elif kind == _FIXED_64:
        pos += 8
    else:
        raise WireError(f"illegal wire type {kind}")
    if pos > len(data):
        raise WireError("unexpected end of message")
    return pos


def skip_unknown(data: bytes, pos: int) -> int:
    """The offset after an unknown field at `pos`, for decoders that compare tags as single bytes. Raises WireError."""
    tag, after = read_uvarint(data, pos)
    if tag < 128 and after > pos + 1:
        # It may be a known field whose tag has a second, empty byte. No encoder writes that.
        raise WireError("a tag longer than it need be")
    return skip_field(data, after, tag)


def _skip_group(data: bytes, pos: int, tag: int) -> int:
    """The offset after the group that `tag` opens, including nested groups."""
    # A loop, as recursion could overflow the stack, which ends a compiled process.
    open_tags = [tag]
    while True:
        if not 0 < tag >> 3 <= _FIELD_NUMBER_MAX:
            raise WireError(f"field number {tag >> 3}")
        tag, pos = read_uvarint(data, pos)
        kind = tag & 7
        if kind == _GROUP_END:
            if open_tags.pop() != tag - 1:
                raise WireError("group ends with another field number")
            if not open_tags:
                return pos
        elif kind == _GROUP_START:
            if len(open_tags) == GROUPS_MAX:
                raise WireError("groups within groups")
            open_tags.append(tag)
        else:
            pos = skip_field(data, pos, tag)


def bytes_field(number: int, value: bytes) -> bytes:
    """A length-delimited field, also when it is empty."""
    return uvarint(number << 3 | _LENGTH_DELIMITED) + uvarint(len(value)) + value


def split_field(message: bytes, number: int) -> tuple[list[bytes], bytes]:
    """The values of a length-delimited field, and the message without that field. Raises: WireError."""
    values: list[bytes] = []
    others: list[bytes] = []
    pos = 0
    while pos < len(message):
        tag, after_tag = read_uvarint(message, pos)
        end = skip_field(message, after_tag, tag)
        if tag == number << 3 | _LENGTH_DELIMITED:
            values.append(message[read_uvarint(message, after_tag)[1] : end])
        else:
            others.append(message[pos:end])
        pos = end
    return values, b"".join(others)
