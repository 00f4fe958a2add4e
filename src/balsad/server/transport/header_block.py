"""Decoding of HPACK, and encoding of literals.

HPACK is the compression of HTTP/2 header blocks. Its dynamic table makes a block depend on the earlier ones.

Clients follow our table size of 0 as soon as they have our settings. Without a dynamic table equal bytes always decode
to equal fields, so results are cached by the block's bytes. Earlier blocks are decoded with the connection's table.

Source: RFC 7541.
"""

from __future__ import annotations

from typing import Final

from hpack.exceptions import HPACKError
from hpack.huffman import HuffmanEncoder
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from balsad.base.http2_frames import string_literal

Field = tuple[bytes, bytes]

_STATIC: Final[list[Field]] = [(b"", b"")] + [(bytes(a), bytes(b)) for a, b in list(HeaderTable.STATIC_TABLE)]
_STATIC_SIZE: Final = 61

# Cache of decoded Huffman strings: clients send the same few again and again.
_HUFFMAN_SEEN: Final[dict[bytes, bytes]] = {}
_HUFFMAN_SEEN_MAX: Final = 4096
_HUFFMAN_KEPT_BYTES: Final = 128

FIELD_OVERHEAD: Final = 32  # added to each field's bytes for the size of a header list


_TIMEOUT_NAME: Final = b"grpc-timeout"
_TIMEOUT_PLAIN: Final = bytes((len(_TIMEOUT_NAME),)) + _TIMEOUT_NAME
_TIMEOUT_CODE: Final = HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH).encode(_TIMEOUT_NAME)
_TIMEOUT_HUFFMAN: Final = bytes((len(_TIMEOUT_CODE) | 0x80,)) + _TIMEOUT_CODE


class HeaderBlockError(ValueError):
    """The bytes are not a valid header block."""


class HeaderListTooLargeError(HeaderBlockError):
    """The decoded block is larger than the limit."""


def read_integer(data: bytes, pos: int, mask: int) -> tuple[int, int]:
    """The prefixed integer at `pos` and the offset after it. Raises HeaderBlockError."""
    size = len(data)
    if pos >= size:
        raise HeaderBlockError("header block ends inside a field")
    value = data[pos] & mask
    pos += 1
    if value < mask:
        return value, pos
    shift = 0
    while pos < size:
        byte = data[pos]
        pos += 1
        value += (byte & 127) << shift
        if byte < 128:
            return value, pos
        shift += 7
        if shift > 28:
            raise HeaderBlockError("header block has an integer that is too large")
    raise HeaderBlockError("header block ends inside an integer")


def read_string(data: bytes, pos: int) -> tuple[bytes, int]:
    """The string literal at `pos` and the offset after it. Raises HeaderBlockError."""
    length, start = read_integer(data, pos, 127)
    stop = start + length
    if stop > len(data):
        raise HeaderBlockError("header block ends inside a string")
    raw = data[start:stop]
    if data[pos] < 128:
        return raw, stop
    return read_huffman(raw), stop


def read_huffman(raw: bytes) -> bytes:
    """Decode a Huffman-coded string. Raises HeaderBlockError."""
    text = _HUFFMAN_SEEN.get(raw)
    if text is not None:
        return text
    text = decode_huffman_once(raw)
    if len(raw) <= _HUFFMAN_KEPT_BYTES:
        if len(_HUFFMAN_SEEN) >= _HUFFMAN_SEEN_MAX:
            _HUFFMAN_SEEN.clear()
        _HUFFMAN_SEEN[raw] = text
    return text


def decode_huffman_once(raw: bytes) -> bytes:
    """`read_huffman` without the cache, for strings that are not repeated."""
    try:
        return bytes(decode_huffman(raw))
    except HPACKError as error:
        raise HeaderBlockError(str(error)) from error


def decode_stateless(block: bytes, list_size_max: int) -> list[Field]:
    """The fields of a block that uses no dynamic table. Raises HeaderBlockError."""
    return decode_block(block, list_size_max, None)


def decode_block(block: bytes, list_size_max: int, table: HeaderTable | None) -> list[Field]:
    """The fields of a block, which may change the dynamic `table`. Raises HeaderBlockError."""
    pos = 0
    size = len(block)
    remaining = list_size_max
    fields: list[Field] = []
    while pos < size:
        byte = block[pos]
        if byte & 0x80:  # an indexed field
            index, pos = read_integer(block, pos, 127)
            field = _indexed_field(index, table)
        elif byte & 0xE0 == 0x20:  # a new size of the dynamic table
            new_size, pos = read_integer(block, pos, 31)
            if new_size > (0 if table is None else HeaderTable.DEFAULT_SIZE):
                raise HeaderBlockError("header table grown beyond what was allowed")
            if fields:
                raise HeaderBlockError("header table resized inside a block")
            if table is not None:
                table.maxsize = new_size
            continue
        else:  # a literal field
            adds_to_table = byte & 0x40 != 0
            index, pos = read_integer(block, pos, 63 if adds_to_table else 15)
            if index == 0:
                name, pos = read_string(block, pos)
            else:
                name = _indexed_field(index, table)[0]
            value, pos = read_string(block, pos)
            field = (name, value)
            if adds_to_table and table is not None:
                table.add(name, value)
        remaining -= len(field[0]) + len(field[1]) + FIELD_OVERHEAD
        if remaining < 0:
            raise HeaderListTooLargeError("header list too large")
        fields.append(field)
    return fields


def _indexed_field(index: int, table: HeaderTable | None) -> Field:
    """Raises HeaderBlockError."""
    if 0 < index <= _STATIC_SIZE:
        return _STATIC[index]
    if table is None or not 0 < index - _STATIC_SIZE <= len(table.dynamic_entries):
        raise HeaderBlockError(f"header block refers to entry {index}, which does not exist")
    field: Field = table.dynamic_entries[index - _STATIC_SIZE - 1]
    return field


def literal(name: bytes, value: bytes) -> bytes:
    """Encode a field without Huffman code and without any table."""
    return b"\x00" + string_literal(name) + string_literal(value)


def status_field(status: int) -> bytes:
    """The `:status` field of a response."""
    if status == 200:
        return b"\x88"
    return literal(b":status", b"%d" % status)


def find_timeout(block: bytes) -> int:
    """The offset of the length of a grpc-timeout value in a block, or -1.

    It only searches for the bytes, which may also be part of another value:
    `is_timeout_field` checks that.
    """
    pos = block.find(_TIMEOUT_HUFFMAN)
    if pos > 0:
        return pos + len(_TIMEOUT_HUFFMAN)
    pos = block.find(_TIMEOUT_PLAIN)
    if pos > 0:
        return pos + len(_TIMEOUT_PLAIN)
    return -1


def is_timeout_field(block: bytes, pos: int, list_size_max: int) -> bool:
    """Whether the offset from `find_timeout` is really a grpc-timeout field."""
    plain = block.startswith(_TIMEOUT_PLAIN, pos - len(_TIMEOUT_PLAIN))
    start = pos - len(_TIMEOUT_PLAIN if plain else _TIMEOUT_HUFFMAN) - 1
    # The first byte of a literal field with a new name: not indexed, never indexed, or added to the table.
    if start < 0 or block[start] not in (0x00, 0x10, 0x40):
        return False
    try:
        decode_stateless(block[:start], list_size_max)
    except HeaderBlockError:
        return False
    return True


def encode(fields: list[Field]) -> bytes:
    return b"".join([literal(name, value) for name, value in fields])
