"""Entries with strings that are not UTF-8, such as a user name that was typed in a legacy code page.

etcd accepts them up to 3.6, so in a mixed cluster they can reach the log. The protobuf library cannot decode them.
"""

from __future__ import annotations

from typing import Any, Final

from balsad.base.wire import bytes_field, read_uvarint, skip_field
from balsad.server.proto import raft_internal_pb2

_WITHOUT_TEXT: Final = frozenset(("range", "put", "delete_range", "txn"))

Originals = dict[str, dict[str, str]]
"""The invalid strings of each message, by the names of the fields, as text with surrogate escapes."""


def replace_invalid_text(data: bytes) -> tuple[bytes, Originals]:
    """An InternalRaftRequest with U+FFFD in place of invalid bytes, and what they were. Raises: WireError."""
    originals: Originals = {}
    return _replace(data, raft_internal_pb2.InternalRaftRequest.DESCRIPTOR, "", originals), originals


def _replace(message: bytes, descriptor: Any, name: str, originals: Originals) -> bytes:
    pieces: list[bytes] = []
    position = 0
    while position < len(message):
        tag, after_tag = read_uvarint(message, position)
        end = skip_field(message, after_tag, tag)
        piece = message[position:end]
        field = descriptor.fields_by_number.get(tag >> 3) if tag & 7 == 2 else None
        if field is not None and field.name not in _WITHOUT_TEXT:
            value = message[read_uvarint(message, after_tag)[1] : end]
            if field.type == field.TYPE_MESSAGE:
                piece = bytes_field(field.number, _replace(value, field.message_type, field.name, originals))
            elif field.type == field.TYPE_STRING and (valid := value.decode("utf-8", "replace").encode()) != value:
                originals.setdefault(name, {})[field.name] = value.decode("utf-8", "surrogateescape")
                piece = bytes_field(field.number, valid)
        pieces.append(piece)
        position = end
    return b"".join(pieces)


class _WithOriginals:
    """A message in which some fields have other values."""

    def __init__(self, message: Any, values: dict[str, str]) -> None:
        self._message = message
        self.__dict__.update(values)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._message, name)


def with_originals(message: Any, field: str, originals: Originals) -> Any:
    """The message of this field of the entry, for reading, with its strings as they were proposed."""
    return _WithOriginals(message, originals[field]) if field in originals else message
