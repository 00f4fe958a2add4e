"""Conversion of a large response to JSON while it arrives, with one KeyValue in memory at a time.

It relies on how this server encodes: fields in the order of their numbers, and none with its default value.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any, Final

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from balsad.base.wire import read_uvarint
from balsad.server.api.gateway.jsonpb import render
from balsad.server.proto.fields import is_repeated

_WHOLE_BYTES_MAX: Final = 64 << 10
_FIELD_HEAD_BYTES_MAX: Final = 15
_LENGTH_DELIMITED: Final = 2


class Transcoder:
    """Converts one encoded message of type `kind` and `size` bytes. Its generators yield when they need more input."""

    def __init__(self, kind: type[Message], size: int) -> None:
        self._input = bytearray()
        self._output: list[str] = []
        self._work = self._message(kind, size)

    def feed(self, data: bytes) -> str:
        """Take the next bytes of the message; returns the JSON text that they complete."""
        self._input += data
        next(self._work, None)
        text = "".join(self._output)
        self._output.clear()
        return text

    def _peek(self, size: int) -> Generator[None, None, bytes]:
        while len(self._input) < size:
            yield
        return bytes(self._input[:size])

    def _message(self, kind: type[Message], left: int) -> Iterator[None]:
        """Write the JSON object for the next `left` bytes of input, field by field."""
        write = self._output.append
        write("{")
        previous_number, closing = 0, ""
        while left:
            head = yield from self._peek(min(left, _FIELD_HEAD_BYTES_MAX))
            tag, head_size = read_uvarint(head, 0)
            length_or_value, head_size = read_uvarint(head, head_size)
            size = length_or_value if tag & 7 == _LENGTH_DELIMITED else 0
            left -= head_size + size
            field: Any = kind.DESCRIPTOR.fields_by_number[tag >> 3]
            opening = f'"{field.name}":[' if is_repeated(field) else f'"{field.name}":'
            if field.number == previous_number:
                write(",")
            else:
                write(f"{closing},{opening}" if previous_number else opening)
            previous_number = field.number
            closing = "]" if is_repeated(field) else ""
            if field.message_type is not None and size > _WHOLE_BYTES_MAX:
                del self._input[:head_size]
                yield from self._message(GetMessageClass(field.message_type), size)
            else:
                data = yield from self._peek(head_size + size)
                del self._input[: len(data)]
                # Render a message with only this field, and keep its value.
                write(render(kind.FromString(data)).removeprefix("{" + opening).removesuffix(closing + "}"))
        write(closing + "}")
