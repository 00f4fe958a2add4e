"""Decoder of a client's TxnRequest, which names the limit if the protobuf library finds it nested too deep."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from balsad.base.slices import checkpoint
from balsad.base.wire import WireError, read_uvarint, skip_field
from balsad.errors import InternalError
from balsad.server.api.v3.interceptor import decode
from balsad.server.core.kv.checks import NESTED_MAX, NESTED_TOO_DEEP
from balsad.server.core.kv.requests import TXN
from balsad.server.proto import rpc_pb2

_BRANCH_TAGS: Final = (0x12, 0x1A)
"""The tags of a TxnRequest's `success` and `failure` operations."""


def decode_txn(raw: bytes) -> rpc_pb2.TxnRequest:
    """Raises: InternalError."""
    try:
        return decode(rpc_pb2.TxnRequest, raw)
    except InternalError:
        if _is_too_deep(raw):
            raise InternalError(NESTED_TOO_DEEP) from None
        raise


def _is_too_deep(raw: bytes) -> bool:
    """Whether txns are nested deeper than NESTED_MAX. False for a message that is malformed before that depth."""
    txns = [(0, len(raw), 0)]  # start, stop and depth of those not yet visited
    try:
        while txns:
            start, stop, depth = txns.pop()
            if depth > NESTED_MAX:
                return True
            for operation in _fields(raw, start, stop, _BRANCH_TAGS):
                txns += [(*nested, depth + 1) for nested in _fields(raw, *operation, (TXN,))]
    except WireError:
        return False
    return False


def _fields(raw: bytes, pos: int, stop: int, tags: tuple[int, ...]) -> Iterator[tuple[int, int]]:
    """The start and end of the content of each field with one of these tags. Raises: WireError."""
    while pos < stop:
        checkpoint()
        tag, start = read_uvarint(raw, pos)
        # A group would be skipped without a checkpoint, and no request has one.
        if tag & 7 == 3:
            raise WireError("a group")
        pos = skip_field(raw, start, tag)
        if pos > stop:
            raise WireError("a field ends beyond its message")
        if tag in tags:
            yield read_uvarint(raw, start)[1], pos
