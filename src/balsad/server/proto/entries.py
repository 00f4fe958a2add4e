"""Decoder for the requests in log entries, including those that etcd accepts and the protobuf library does not.

These are strings that are not UTF-8, such as a user name that was typed in a legacy code page, and txns that are nested
deeper than the library reads. This server rejects both from its own clients, but a log that etcd wrote can have them.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError, bytes_field, read_uvarint, skip_field, split_field
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import TxnRequest

_WITHOUT_TEXT: Final = frozenset(("range", "put", "delete_range"))
"""Requests that have no string fields, so `_replace` need not search them."""
# Field numbers: InternalRaftRequest.txn, TxnRequest.success and .failure, RequestOp.request_txn.
_REQUEST_TXN: Final = 6
_SUCCESS: Final = 2
_FAILURE: Final = 3
_OPERATION_TXN: Final = 4
_FRAMES_PER_BYTE: Final = 2
"""A level of a txn takes at least four bytes, and at most eight frames of the functions that walk it."""

Originals = dict[str, dict[str, str]]
"""The strings that were not UTF-8, with surrogate escapes: `{"auth_user_add": {"name": TEXT}}`."""


def decode_entry(data: bytes) -> InternalRaftRequest:
    """The request of an entry that is not a bare v2 request, with U+FFFD for invalid text. Raises: DecodeError."""
    try:
        return InternalRaftRequest.FromString(data)
    except DecodeError:
        return decode_leniently(data)[0]


def decode_leniently(data: bytes) -> tuple[InternalRaftRequest, Originals]:
    """The slow path of `decode_entry`, which also returns the strings that it replaced. Raises: DecodeError."""
    originals: Originals = {}
    try:
        # `split_field` returns the values of one field, and the message without it. Protobuf merges a field that
        # occurs more than once, which joining the values does too.
        txns, rest = split_field(data, _REQUEST_TXN)
        request = InternalRaftRequest.FromString(_replace(rest, InternalRaftRequest.DESCRIPTOR, "", originals))
        if txns:
            _merge_txn(request.txn, b"".join(txns))
    except WireError as error:
        raise DecodeError(str(error)) from error
    return request, originals


@contextmanager
def recursion_limit_for(data: bytes) -> Iterator[None]:
    """Let recursive functions reach the bottom of this entry's txn, which etcd limits only by `--max-txn-ops`."""
    limit = sys.getrecursionlimit()
    sys.setrecursionlimit(limit + len(data) * _FRAMES_PER_BYTE)
    try:
        yield
    finally:
        sys.setrecursionlimit(limit)


def _merge_txn(outermost: TxnRequest, encoded: bytes) -> None:
    """Decode `encoded` into `outermost`, one level at a time, so that the library never sees a nested txn."""
    remaining = [(outermost, encoded)]
    while remaining:
        txn, rest = remaining.pop()
        txn.SetInParent()  # even an empty txn must count as set
        for number, branch in ((_SUCCESS, txn.success), (_FAILURE, txn.failure)):
            operations, rest = split_field(rest, number)
            for raw in operations:
                operation = branch.add()
                if nested := split_field(raw, _OPERATION_TXN)[0]:
                    remaining.append((operation.request_txn, b"".join(nested)))
                else:
                    operation.MergeFromString(raw)
        txn.MergeFromString(rest)


def _replace(message: bytes, descriptor: Any, name: str, originals: Originals) -> bytes:
    """Return an encoded message with U+FFFD for invalid text in its strings, including those of nested messages.

    `descriptor` is its type. The old strings are added to `originals`, under `name`: the field that holds the message.
    """
    pieces: list[bytes] = []
    position = 0
    while position < len(message):
        tag, after_tag = read_uvarint(message, position)
        end = skip_field(message, after_tag, tag)
        piece = message[position:end]
        # A tag is `field number << 3 | wire type`. Strings and messages have wire type 2: a length, then the value.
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
