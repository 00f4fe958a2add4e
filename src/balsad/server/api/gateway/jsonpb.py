"""Conversion of messages from and to JSON, like golang/protobuf's jsonpb.

    {"key":"YQ==","limit":"3"}   bytes in base64, 64-bit numbers as text or number, names as in the .proto or lowerCamel

Zero and empty fields are not written; unknown fields and `null` are ignored.

A `Span` is the start and end of a value in the text, and `Ends` caches where objects and arrays end; see go_scan.py.
`raw` is the JSON text of one value.

Source: golang/protobuf 1.5.2 jsonpb/decode.go, encode.go; grpc-gateway 1.16 runtime.JSONPb{OrigName: true}.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from balsad.base.go import json as go_json
from balsad.base.go.quote import quote_go
from balsad.server.api.gateway.go_scan import (
    Ends,
    GoJsonError,
    Span,
    array_items,
    kind_of,
    mismatch,
    object_fields,
    text_of,
    whole,
)
from balsad.server.proto.fields import is_repeated

NESTED_MAX: Final = 200
"""Maximum depth of nested messages: the next reader would refuse deeper ones."""
INTS: Final = {
    FieldDescriptor.CPPTYPE_INT32: ("int32", -(1 << 31), (1 << 31) - 1),
    FieldDescriptor.CPPTYPE_INT64: ("int64", -(1 << 63), (1 << 63) - 1),
    FieldDescriptor.CPPTYPE_UINT32: ("uint32", 0, (1 << 32) - 1),
    FieldDescriptor.CPPTYPE_UINT64: ("uint64", 0, (1 << 64) - 1),
}
_QUOTED: Final = (FieldDescriptor.CPPTYPE_INT64, FieldDescriptor.CPPTYPE_UINT64)
_RENDERED_WHOLE: Final = frozenset(("KeyValue", "Event", "ResponseHeader", "LeaseStatus"))
"""Messages without repeated fields."""
_BASE64: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/-_"


def parse(text: bytes, span: Span, ends: Ends, message: Message, depth: int = 0) -> None:
    """Set the fields of `message` from the JSON value at `span` of a text that was scanned. Raises GoJsonError."""
    fields = {} if _is_null(text, span) else object_fields(text, span[0], ends)
    if depth > NESTED_MAX:
        raise GoJsonError("exceeded max depth")
    for field in message.DESCRIPTOR.fields:
        # With both spellings, the one in lowerCamel counts.
        value = fields.get(field.json_name) or fields.get(field.name)
        if value is None or _is_null(text, value):
            continue
        if is_repeated(field):
            items = array_items(text, value[0], ends)
            target = getattr(message, field.name)
            for item in items:
                if field.cpp_type == FieldDescriptor.CPPTYPE_MESSAGE:
                    parse(text, item, ends, target.add(), depth + 1)
                else:
                    target.append(_scalar(text[slice(*item)], field))
        elif field.cpp_type == FieldDescriptor.CPPTYPE_MESSAGE:
            inner = getattr(message, field.name)
            inner.Clear()
            inner.SetInParent()
            parse(text, value, ends, inner, depth + 1)
        else:
            setattr(message, field.name, _scalar(text[slice(*value)], field))


def _is_null(text: bytes, span: Span) -> bool:
    return span[1] - span[0] == 4 and text.startswith(b"null", span[0])


def _scalar(raw: bytes, field: Any) -> Any:
    """Convert the JSON text of a field that is not a message to its value. Raises GoJsonError."""
    kind = field.cpp_type
    if kind in INTS:
        return _integer(_unquoted(raw), *INTS[kind])
    if kind == FieldDescriptor.CPPTYPE_BOOL:
        if raw == b"null":
            return False
        if kind_of(raw) != "bool":
            raise mismatch(raw, "bool")
        return raw == b"true"
    if kind == FieldDescriptor.CPPTYPE_ENUM:
        return _enum(raw, field)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _bytes(raw)
    if raw == b"null":
        return ""
    if kind_of(raw) != "string":
        raise mismatch(raw, "string")
    return text_of(raw)


def _unquoted(raw: bytes) -> bytes:
    return raw[1:-1] if len(raw) >= 2 and raw[:1] == b'"' == raw[-1:] else raw


def _integer(raw: bytes, go_type: str, low: int, high: int) -> int:
    """Parse a decimal integer from `low` to `high`; null is 0. Raises GoJsonError, which names `go_type`."""
    raw = whole(raw)
    if raw == b"null":
        return 0
    if kind_of(raw) != "number":
        raise mismatch(raw, go_type)
    digits = raw[1:] if raw[:1] == b"-" else raw
    is_in_range = digits.isdigit() and len(digits) <= 20 and low <= int(raw) <= high
    has_forbidden_sign = low == 0 and raw[:1] == b"-"  # Go refuses even -0 for an unsigned type
    if not is_in_range or has_forbidden_sign:
        raise mismatch(raw, go_type, with_number=True)
    return int(raw)


def _enum(raw: bytes, field: FieldDescriptor) -> int:
    enum = field.enum_type
    assert enum is not None
    if raw[:1] == b'"':
        enum_value = enum.values_by_name.get(raw[1:-1].decode("utf-8", "replace"))
        if enum_value is None:
            shown = quote_go(raw.decode("utf-8", "replace"))
            raise GoJsonError(f"unknown value {shown} for enum {enum.full_name}")
        number: int = enum_value.number
        return number
    return _integer(raw, "protoreflect.EnumNumber", -(1 << 31), (1 << 31) - 1)


def _bytes(raw: bytes) -> bytes:
    """Parse bytes, given as a base64 string or as an array of numbers. Raises GoJsonError."""
    if raw == b"null":
        return b""
    if raw[:1] == b"[":
        items = [raw[start:end] for start, end in array_items(raw, 0, {})]
        return bytes(_byte(item) for item in items)
    if raw[:1] != b'"':
        raise mismatch(raw, "[]uint8")
    needs_unescaping = b"\\" in raw or not raw.isascii()
    return decode_base64(text_of(raw).encode() if needs_unescaping else raw[1:-1])


def _byte(raw: bytes) -> int:
    """One item of bytes that are given as an array of numbers. Raises GoJsonError."""
    if kind_of(raw) != "number":
        raise mismatch(raw, "uint8")
    return _integer(raw, "uint8", 0, 255)


def decode_base64(text: bytes) -> bytes:
    """Standard or URL-safe, padded. Raises GoJsonError with the offset that Go names."""
    padding = text.translate(None, _BASE64)
    is_plain = len(text) % 4 == 0 and padding in (b"", b"=", b"==") and text.endswith(padding)
    bad = -1 if is_plain else _base64_error(text)
    if bad >= 0:
        raise GoJsonError(f"illegal base64 data at input byte {bad}")
    return base64.b64decode(text.translate(bytes.maketrans(b"-_", b"+/"), b"\r\n"))


def _base64_error(text: bytes) -> int:
    """The offset at which Go reports an error; -1 if there is none. Source: encoding/base64 decodeQuantum."""
    pos, size = 0, len(text)
    while True:
        count = 0
        while count < 4:
            if pos == size:
                return -1 if count == 0 else pos - count
            char = text[pos]
            pos += 1
            if char in _BASE64:
                count += 1
            elif char in b"\r\n":
                continue
            elif char != ord("="):
                return pos - 1
            else:
                return _padding_error(text, pos, count)


def _padding_error(text: bytes, pos: int, count: int) -> int:
    """`_base64_error` from `pos`, just after a "=" that follows `count` characters of a group of four."""
    size = len(text)
    if count < 2:
        return pos - 1
    if count == 2:
        while pos < size and text[pos] in b"\r\n":
            pos += 1
        if pos == size:
            return size
        if text[pos] != ord("="):
            return pos - 1
        pos += 1
    while pos < size and text[pos] in b"\r\n":
        pos += 1
    return pos if pos < size else -1


def render(message: Message) -> str:
    """The message as JSON, in the order of its fields."""
    return "{" + ",".join(f'"{field.name}":{_render(value, field)}' for field, value in message.ListFields()) + "}"


def render_parts(message: Message) -> Iterator[str]:
    """The text of `render` in parts, at least one for each item of a repeated field."""
    if message.DESCRIPTOR.name in _RENDERED_WHOLE:
        yield render(message)
        return
    yield "{"
    for position, (field, value) in enumerate(message.ListFields()):
        separator = "," if position else ""
        opening = "[" if field.is_repeated else ""
        yield f'{separator}"{field.name}":{opening}'
        for number, item in enumerate(value if field.is_repeated else (value,)):
            if number:
                yield ","
            if field.cpp_type == FieldDescriptor.CPPTYPE_MESSAGE:
                yield from render_parts(item)
            else:
                yield _render_one(item, field)
        if field.is_repeated:
            yield "]"
    yield "}"


def _render(value: Any, field: FieldDescriptor) -> str:
    if is_repeated(field):
        return "[" + ",".join(_render_one(item, field) for item in value) + "]"
    return _render_one(value, field)


def _render_one(value: Any, field: FieldDescriptor) -> str:
    kind = field.cpp_type
    if kind == FieldDescriptor.CPPTYPE_MESSAGE:
        return render(value)
    if kind in _QUOTED:
        return f'"{value}"'
    if kind == FieldDescriptor.CPPTYPE_BOOL:
        return "true" if value else "false"
    if kind == FieldDescriptor.CPPTYPE_ENUM:
        assert field.enum_type is not None
        enum_value = field.enum_type.values_by_number.get(value)
        return str(value) if enum_value is None else f'"{enum_value.name}"'
    if field.type == FieldDescriptor.TYPE_BYTES:
        return f'"{base64.b64encode(value).decode()}"'
    if kind == FieldDescriptor.CPPTYPE_STRING:
        return go_json.quote(value)
    return str(value)
