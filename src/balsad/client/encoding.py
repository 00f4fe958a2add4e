"""Encoding and decoding of protocol-buffer messages, by the table of fields that each class has (`codec`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

if TYPE_CHECKING:
    from balsad.client.codec import Message

M = TypeVar("M", bound="Message")

# Kinds of fields. Those up to BOOL are varints (wire type 0), the others are length-delimited (wire type 2).
INT64: Final = 0
"""A varint that may be negative; also int32 and enums."""
UINT64: Final = 1
BOOL: Final = 2
BYTES: Final = 3
STRING: Final = 4
MESSAGE: Final = 5
ENUM: Final = INT64

_MASK: Final = (1 << 64) - 1
_NEGATIVE: Final = 1 << 63
_LONG_VARINT_BYTES_MIN: Final = 9
_LONG_VARINTS_CACHED_MAX: Final = 256
HEADER: Final = "_header"
"""The attribute with the undecoded `header` of a response; see `Field.is_bytes`."""
_new: Final = object.__new__

# The fields of each class, built when its first message is decoded.
_names: Final[dict[type[Message], dict[str, Field]]] = {}
_tags: Final[dict[type[Message], dict[int, Field]]] = {}


class CodecError(ValueError):
    """The bytes are not a valid message of the expected type."""


class Field:
    """One field of a message: its number, name, kind, and for MESSAGE the class."""

    __slots__ = ("is_bytes", "is_number", "key", "kind", "name", "number", "repeated", "tag", "target")

    def __init__(self, number: int, name: str, kind: int, target: type[Message] | None, repeated: bool) -> None:
        self.number = number
        self.name = name
        self.key = HEADER if name == "header" else name
        """The attribute that holds it after decoding."""
        self.kind = kind
        self.target = target
        self.repeated = repeated
        self.is_bytes = name == "header" or (not repeated and kind == BYTES)
        """Kept undecoded. That includes the header: every response has one and few callers read it, so it is decoded on
        access.
        """
        self.is_number = not repeated and kind == INT64
        """Whether `decode` stores its varint directly."""
        self.tag = uvarint(number << 3 | (0 if kind <= BOOL else 2))


_ONE_BYTE: Final = tuple(bytes((value,)) for value in range(128))


def uvarint(value: int) -> bytes:
    """The varint of a number 0 <= value < 2**64."""
    if value < 128:
        return _ONE_BYTE[value]
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


def blob(tag: bytes, value: bytes) -> bytes:
    """Encode a bytes field; an empty one is omitted."""
    if not value:
        return b""
    size = len(value)
    return tag + (_ONE_BYTE[size] if size < 128 else uvarint(size)) + value


def by_name(kind: type[Message]) -> dict[str, Field]:
    """Return the fields of a message class by name, from a cache."""
    table = _names.get(kind)
    if table is None:
        if not hasattr(kind, "FIELDS"):
            raise TypeError(f"expected a message of balsad.client.messages, not {kind.__name__}")
        table = _names[kind] = {item.name: item for item in kind.FIELDS}
    return table


def encode(message: Message) -> bytes:
    """The bytes of a message, fields in order of their numbers, zero values left out."""
    kind = type(message)
    fields = _names.get(kind) or by_name(kind)
    values = message.__dict__
    parts: list[bytes] = []
    previous_number = 0
    for name, value in values.items():
        item = fields.get(name)
        if item is None:
            # A received header is still undecoded. Reading the attribute decodes it, and then the encoding starts
            # again.
            if name == HEADER and "header" not in values:
                getattr(message, "header")  # noqa: B009
                return encode(message)
            continue
        if item.number < previous_number:
            # The fields were not set in the order of their numbers.
            message.__dict__ = {field.name: values[field.name] for field in kind.FIELDS if field.name in values}
            return encode(message)
        previous_number = item.number
        if value:
            if item.repeated:
                _append_all(parts, item, value)
            elif item.kind == BYTES:
                parts.append(blob(item.tag, value))
            else:
                _append(parts, item, value)
        elif value is not None and getattr(kind, name) is None:
            # The default is None, as in a oneof, so a zero value counts.
            _append(parts, item, value)
    return b"".join(parts)


def _append_all(parts: list[bytes], item: Field, values: Sequence[Any]) -> None:
    """Append the encoding of a repeated field. Numbers are packed into one length-delimited value."""
    if item.kind <= BOOL:
        packed = b"".join([uvarint(int(value) & _MASK) for value in values])
        parts += (uvarint(item.number << 3 | 2), uvarint(len(packed)), packed)
    else:
        for value in values:
            _append(parts, item, value)


def _append(parts: list[bytes], item: Field, value: object) -> None:
    """Append the tag and the encoding of one value, even if it is zero."""
    if item.kind <= BOOL:
        if not isinstance(value, int):
            raise TypeError(f"{item.name} must be an integer, not {value!r}")
        parts += (item.tag, uvarint(value & _MASK))
        return
    if item.kind == BYTES:
        assert isinstance(value, bytes)
        raw = value
    elif item.kind == STRING:
        assert isinstance(value, str)
        raw = value.encode("utf-8", "surrogateescape")
    else:
        raw = encode(cast("Message", value))
    parts += (item.tag, uvarint(len(raw)), raw)


def _by_tag(kind: type[Message]) -> dict[int, Field]:
    """Build and cache a class's fields by tag. A repeated number has two tags: unpacked and packed."""
    table = {item.number << 3 | (0 if item.kind <= BOOL else 2): item for item in kind.FIELDS}
    for item in kind.FIELDS:
        if item.repeated and item.kind <= BOOL:
            table[item.number << 3 | 2] = item
    _tags[kind] = table
    return table


def decode(kind: type[M], data: bytes, pos: int = 0, end: int = -1) -> M:
    """The message of class `kind` in `data`, or in the part from `pos` to `end`. Raises CodecError."""
    if end < 0:
        end = len(data)
    table = _tags.get(kind) or _by_tag(kind)
    message = _new(kind)
    values = message.__dict__
    try:
        while pos < end:
            # `number` is the varint after the tag: the value of a numeric field, the length of any other.
            tag, number = data[pos], data[pos + 1]
            pos += 2
            item = table.get(tag)
            if item is None:
                # A tag of two bytes, or a field that is not known.
                tag, pos = _read_uvarint(data, pos - 2)
                item = table.get(tag)
                if item is None:
                    pos = _skip(data, pos, tag)
                    continue
                number = data[pos]
                pos += 1
            if number > 127:
                # Varints of two and three bytes are decoded inline, for speed.
                second = data[pos]
                pos += 1
                number += (second << 7) - 128
                if second > 127:
                    third = data[pos]
                    pos += 1
                    number += (third << 14) - (128 << 7)
                    if third > 127:
                        number, pos = _read_uvarint(data, pos - 3)
            if item.is_bytes:
                # An overlong field moves `pos` past the end, which is checked after the loop.
                stop = pos + number
                values[item.key] = data[pos:stop]
                pos = stop
            elif item.is_number:
                values[item.name] = number if number < _NEGATIVE else number - (1 << 64)
            elif item.kind <= BOOL:
                pos = _decode_scalar(values, item, tag, number, data, pos)
            else:
                stop = pos + number
                if stop > end:
                    raise CodecError("unexpected end of message")
                value: object
                if item.kind == MESSAGE:
                    assert item.target is not None
                    value = decode(item.target, data, pos, stop)
                else:
                    value = data[pos:stop] if item.kind == BYTES else data[pos:stop].decode("utf-8", "surrogateescape")
                pos = stop
                if item.repeated:
                    _add(values, item, value)
                else:
                    values[item.name] = value
    except IndexError:
        raise CodecError("unexpected end of message") from None
    if pos != end:
        raise CodecError("unexpected end of message")
    return message


def _add(values: dict[str, Any], item: Field, value: object) -> None:
    """Append a decoded value to a repeated field."""
    kept = values.get(item.name)
    if kept is None:
        values[item.name] = [value]
    else:
        kept.append(value)


def _decode_scalar(values: dict[str, Any], item: Field, tag: int, number: int, data: bytes, pos: int) -> int:
    """Decode a varint that is not a plain number; also returns the offset after it."""
    if tag & 7 == 2:
        return _read_packed(values, item, data, pos, pos + number)
    if item.repeated:
        _add(values, item, _scalar(item.kind, number))
    else:
        values[item.name] = _scalar(item.kind, number)
    return pos


def _read_packed(values: dict[str, Any], item: Field, data: bytes, pos: int, stop: int) -> int:
    """Append the packed varints from `pos` to `stop` to a repeated field, and return `stop`."""
    numbers: list[object] = []
    while pos < stop:
        number, pos = _read_uvarint(data, pos)
        numbers.append(_scalar(item.kind, number))
    if pos != stop:
        raise CodecError("unexpected end of message")
    values[item.name] = [*values.get(item.name, ()), *numbers]
    return pos


def _scalar(code: int, number: int) -> object:
    """The value of a varint. It is not annotated as `int`, because compiled code would convert True to 1."""
    if code == BOOL:
        return number != 0
    return number - (1 << 64) if code == INT64 and number >> 63 else number


_long_varints: dict[bytes, tuple[int, int]] = {}
"""Cache of varints of nine bytes or more, with their sizes: every response contains the cluster and member IDs."""


def _read_uvarint(data: bytes, pos: int) -> tuple[int, int]:
    """Return the varint at `pos` and the offset after it. Raises IndexError if it is cut off, and CodecError."""
    first = data[pos]
    if first < 128:
        return first, pos + 1
    second = data[pos + 1]
    if second < 128:
        return first & 127 | second << 7, pos + 2
    third = data[pos + 2]
    if third < 128:
        return first & 127 | (second & 127) << 7 | third << 14, pos + 3
    fourth = data[pos + 3]
    if fourth < 128:
        return first & 127 | (second & 127) << 7 | (third & 127) << 14 | fourth << 21, pos + 4
    head = data[pos : pos + 10]
    known = _long_varints.get(head)
    if known is not None:
        return known[0], pos + known[1]
    start = pos
    value = shift = 0
    while True:
        byte = data[pos]
        pos += 1
        value |= (byte & 127) << shift
        if byte < 128:
            value &= _MASK
            if pos - start >= _LONG_VARINT_BYTES_MIN:
                if len(_long_varints) >= _LONG_VARINTS_CACHED_MAX:
                    _long_varints.clear()
                _long_varints[head] = value, pos - start
            return value, pos
        shift += 7
        if shift > 63:
            raise CodecError("varint overflows 64 bits")


def _skip(data: bytes, pos: int, tag: int) -> int:
    """The offset after an unknown field's value. Wire types: 0 varint, 1 fixed64, 2 length-delimited, 5 fixed32."""
    kind = tag & 7
    if kind == 0:
        return _read_uvarint(data, pos)[1]
    if kind == 1:
        return pos + 8
    if kind == 5:
        return pos + 4
    if kind == 2:
        size, pos = _read_uvarint(data, pos)
        return pos + size
    raise CodecError(f"illegal wire type {kind}")
