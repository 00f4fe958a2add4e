"""Fast reader of plain JSON requests, which mean the same in every dialect. Nearly all requests are plain.

    {"success":[{"requestPut":{"key":"YQ==","lease":"7"}}]}   -->   TxnRequest(success=[{"request_put": {...}}])

A plain request is one object in UTF-8 whose fields are each given once, with padded standard base64, decimal integers
and known enum values. Unknown fields and nulls are skipped. Letters and digits are not escaped. This reader refuses
nothing: the dialect's own parser reads every other body, and words the errors.
"""

from __future__ import annotations

import json
import re
from binascii import a2b_base64
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from balsad.server.proto.fields import is_repeated

_DEPTH_MAX: Final = 32
_INTEGER: Final = re.compile(rb"0|-?[1-9][0-9]{0,19}")
_INTEGER_TYPES: Final = (
    FieldDescriptor.CPPTYPE_INT32,
    FieldDescriptor.CPPTYPE_INT64,
    FieldDescriptor.CPPTYPE_UINT32,
    FieldDescriptor.CPPTYPE_UINT64,
)
# The dialect of 3.5 does not unescape integers and the names of enum values.
_ESCAPED_WORD: Final = re.compile(rb"\\u00(?:2[dD]|3[0-9]|4[1-9a-fA-F]|5[0-9aAfF]|6[1-9a-fA-F]|7[0-9aA])")


class _NotPlainError(ValueError):
    """The body is not plain, so the dialect's parser must read it."""


def _refuse_constant(name: str) -> None:
    raise _NotPlainError


# An object becomes a tuple of pairs, which keeps repeated names. An integer stays as it was written, in bytes.
_decode: Final = json.JSONDecoder(object_pairs_hook=tuple, parse_int=str.encode, parse_constant=_refuse_constant).decode


class _Field(NamedTuple):
    name: str
    oneof: Any
    is_repeated: bool
    message_type: Any
    convert: Callable[[Any], Any]
    """For a field that is not a message."""


def read_plain(body: bytes, kind: type[Message]) -> bytes | None:
    """The encoded request; None if the body is not plain. It takes about a microsecond for each JSON value."""
    if _ESCAPED_WORD.search(body):
        return None
    try:
        return kind(**_message(_decode(body.decode()), kind.DESCRIPTOR, 0)).SerializeToString()
    except (ValueError, RecursionError):  # protobuf raises ValueError for a number that is out of range
        return None


def _message(pairs: Any, descriptor: Any, depth: int) -> dict[str, Any]:
    """Convert a decoded JSON object to the keyword arguments of its message class. Raises ValueError."""
    if type(pairs) is not tuple or depth > _DEPTH_MAX:
        raise _NotPlainError
    fields = _fields(descriptor)
    values: dict[str, Any] = {}
    # This has the names of the fields that have occurred, and the descriptors of the oneofs that are set.
    given: set[Any] = set()
    for given_name, value in pairs:
        field = fields.get(given_name)
        if field is None:
            continue
        name, oneof, is_list, message_type, convert = field
        if name in given:
            raise _NotPlainError
        given.add(name)
        if value is None:
            continue
        if oneof is not None:
            if oneof in given:
                raise _NotPlainError
            given.add(oneof)
        if not is_list:
            values[name] = convert(value) if message_type is None else _message(value, message_type, depth + 1)
        elif type(value) is not list:
            raise _NotPlainError
        elif message_type is None:
            values[name] = [convert(item) for item in value]
        else:
            values[name] = [_message(item, message_type, depth + 1) for item in value]
    return values


@cache
def _fields(descriptor: Any) -> dict[str, _Field]:
    """The fields of a message by both of their names."""
    fields: dict[str, _Field] = {}
    for field in descriptor.fields:
        entry = _Field(field.name, field.containing_oneof, is_repeated(field), field.message_type, _converter(field))
        fields[field.name] = fields[field.json_name] = entry
    return fields


def _converter(field: Any) -> Callable[[Any], Any]:
    """Return the function that checks and converts a decoded JSON value for a field."""
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _bytes
    if field.cpp_type in _INTEGER_TYPES:
        return _integer
    if field.enum_type is not None:
        numbers: dict[str | bytes, int] = {}
        for value in field.enum_type.values:
            numbers[value.name] = numbers[b"%d" % value.number] = value.number
        return partial(_enum, numbers)
    return partial(_exactly, bool if field.type == FieldDescriptor.TYPE_BOOL else str)


def _bytes(value: Any) -> bytes:
    if type(value) is not str:
        raise _NotPlainError
    data = a2b_base64(value, strict_mode=True)
    # Some releases of Python accept excess padding.
    if len(value) != (len(data) + 2) // 3 * 4:
        raise _NotPlainError
    return data


def _integer(value: Any) -> int:
    digits = value.encode() if type(value) is str else value
    if type(digits) is not bytes or _INTEGER.fullmatch(digits) is None:
        raise _NotPlainError
    return int(digits)


def _enum(numbers: dict[str | bytes, int], value: Any) -> int:
    """Look up an enum value. `numbers` has each one by its name (str), and by its digits (bytes)."""
    if type(value) not in (str, bytes) or value not in numbers:
        raise _NotPlainError
    return numbers[value]


def _exactly(kind: type, value: Any) -> Any:
    if type(value) is not kind:
        raise _NotPlainError
    return value
