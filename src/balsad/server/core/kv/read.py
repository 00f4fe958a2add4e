"""Reader of puts, gets and transactions from their bytes, without a message object, for the usual forms.

    TxnRequest   0a compare ...   12 success ...   1a failure ...
    Compare      [08 result] [10 target] 1a key [20 28 30 3a 40: version, create, mod, value, lease] [82 04 range_end]
    RequestOp    0a RangeRequest | 12 PutRequest | 1a DeleteRangeRequest | 22 TxnRequest

A request is read only in protobuf's canonical form: fields in order, each once, numbers as short as possible, no zero
where a field may be left out, nothing unknown. Decoding and encoding it again would give the same bytes. So every
member reads the same from them, and they go into the log unchanged.

The result equals `put_of(PutRequest.FromString(raw))` or `txn_of(TxnRequest.FromString(raw))`, only faster.
`requests.Operation` has the table of the seven fields of an operation.

In the helpers, `raw` is the whole request, `pos` the offset of the next unread byte, and `stop` the offset at which the
current message ends. They return None for a form that is not canonical; the caller then uses protobuf. A length below
128 has one byte and is read inline; `_number` reads the others.

Source: etcd api/etcdserverpb/rpc.proto.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import DecodeError, Message

from balsad.base.slices import checkpoint
from balsad.base.wire import to_int64
from balsad.server.core.kv.requests import (
    DELETE,
    GET,
    KEEP,
    KEEPS_LEASE,
    KEEPS_VALUE,
    PUT,
    RANGE,
    TXN,
    VALUE,
    Compare,
    Operation,
    Txn,
    txn_of,
)
from balsad.server.proto import rpc_pb2

DEPTH_MAX: Final = 49
"""protobuf's limit: deeper requests are refused anyway."""

LARGE_BYTES: Final = 16 << 10
FIELDS_MAX: Final = 2048
"""A txn above LARGE_BYTES is read in slices if it is nested or has more than FIELDS_MAX compares and operations."""

# Tags: 8 times the field's number, plus 2 if a length follows. mypyc compiles these names to literals.
_KEY: Final = 0x0A  # of a range, a put and a delete
_RANGE_SERIALIZABLE: Final = 0x38
_PUT_VALUE: Final = 0x12
_PUT_LEASE: Final = 0x18
_PUT_PREV_KV: Final = 0x20
_DELETE_END: Final = 0x12
_DELETE_PREV_KV: Final = 0x18
_TXN_COMPARE: Final = 0x0A
_TXN_SUCCESS: Final = 0x12
_TXN_FAILURE: Final = 0x1A
_COMPARE_RESULT: Final = 0x08
_COMPARE_TARGET: Final = 0x10
_COMPARE_KEY: Final = 0x1A
_COMPARE_VERSION: Final = 0x20  # the other operands follow, in the order of their targets
_COMPARE_END_LOW: Final = 0x82  # range_end is field 64, whose tag has two bytes
_COMPARE_END_HIGH: Final = 0x04

_GET_OPTIONS: Final = frozenset((b"\x18\x01", b"\x38\x01", b"\x18\x01\x38\x01"))
"""The end of a RangeRequest with `limit` 1, `serializable`, or both."""
_KEEPS: Final = {b"\x28\x01": KEEPS_VALUE, b"\x30\x01": KEEPS_LEASE, b"\x28\x01\x30\x01": KEEPS_VALUE | KEEPS_LEASE}
"""The end of a PutRequest with `ignore_value`, `ignore_lease`, or both."""


def read_txn(raw: bytes, depth: int = 0, any_size: bool = False) -> Txn | None:
    """The txn; None for any other form, or if it is nested too deep (`depth` txns around it).

    Without `any_size`, also None if it should be read in slices.
    """
    compares: list[Compare] = []
    success: list[Operation] = []
    failure: list[Operation] = []
    pos = 0
    end = len(raw)
    last_tag = 0
    try:
        while pos < end:
            tag = raw[pos]
            if tag < last_tag:
                return None
            last_tag = tag
            start = pos + 2
            size = raw[pos + 1]
            if size >= 128:
                size, start = _number(raw, pos + 1)
            pos = start + size
            if pos > end or size < 0:
                return None
            if end > LARGE_BYTES:
                if any_size:
                    checkpoint()
                elif raw[start] == TXN or len(success) + len(failure) + len(compares) > FIELDS_MAX:
                    return None
            if tag == _TXN_COMPARE:
                compare = _compare(raw, start, pos)
                if compare is None:
                    return None
                compares.append(compare)
            elif tag == _TXN_SUCCESS or tag == _TXN_FAILURE:  # noqa: SIM109 (uncompiled, `in` builds a tuple)
                operation = _operation(raw, start, pos, depth)
                if operation is None:
                    return None
                if tag == _TXN_SUCCESS:
                    success.append(operation)
                else:
                    failure.append(operation)
            else:
                return None
    except IndexError:
        return None
    return Txn(compares, success, failure)  # it lacks no key: other forms were refused above


def read_put(raw: bytes) -> Operation | None:
    """The put of a PutRequest; None for any other form."""
    try:
        if raw[0] != _KEY:
            return None
        at = 2
        size = raw[1]
        if size >= 128:
            size, at = _number(raw, 1)
        pos = at + size
        return _put(raw, raw[at:pos], raw[:pos], pos, len(raw)) if size > 0 else None
    except IndexError:
        return None


def read_get(raw: bytes) -> bytes:
    """The key of a RangeRequest for one short key; empty for any other form.

    It may have a limit of 1 (18 01), which Kubernetes sends and which has no effect, and `serializable` (38 01).
    """
    size = len(raw)
    if size > 2 and raw[0] == _KEY:
        end = raw[1] + 2
        # The key's length must fit into one byte: at most 127, after the two bytes of tag and length.
        if end < 130 and (end == size or (size - end <= 4 and raw[end:] in _GET_OPTIONS)):
            return raw[2:end]
    return b""


def is_serializable_get(raw: bytes, key: bytes) -> bool:
    """Whether the request in which `read_get` found `key` is serializable."""
    return len(raw) > len(key) + 2 and raw[-2] == _RANGE_SERIALIZABLE


def known_bytes(request: Message) -> bytes:
    """The bytes of a request for the log: without fields that are unknown here, which other members might know."""
    request.DiscardUnknownFields()
    return request.SerializeToString()


def txn_in(message: rpc_pb2.TxnRequest) -> Txn:
    """The Txn of a decoded message, by the faster reader where possible."""
    return read_txn(message.SerializeToString(), 0, True) or txn_of(message)


def _number(data: bytes, pos: int) -> tuple[int, int]:
    """A varint and the offset after it; -1 if it is not in its shortest form, or too long.

    Raises: IndexError at the end of the data.
    """
    byte = data[pos]
    if byte < 128:
        return byte, pos + 1
    value = byte & 127
    shift = 7
    while True:
        pos += 1
        byte = data[pos]
        if byte < 128:
            if byte == 0 or (shift == 63 and byte > 1):
                return -1, pos
            return value | byte << shift, pos + 1
        if shift == 63:
            return -1, pos
        value |= (byte & 127) << shift
        shift += 7


def _compare(raw: bytes, pos: int, stop: int) -> Compare | None:
    """Read the Compare in `raw[pos:stop]`."""
    # Reading may run past `stop` into the next field; then the offset at the end differs from `stop`, and the result is
    # None.
    result = target = 0
    if raw[pos] == _COMPARE_RESULT:
        result = raw[pos + 1]
        pos += 2
        if not 0 < result <= 3:
            return None
    if raw[pos] == _COMPARE_TARGET:
        target = raw[pos + 1]
        pos += 2
        if not 0 < target <= 4:
            return None
    if raw[pos] != _COMPARE_KEY:
        return None
    start = pos + 2
    size = raw[pos + 1]
    if size >= 128:
        size, start = _number(raw, pos + 1)
    pos = start + size
    if size <= 0 or pos > stop:
        return None
    key = raw[start:pos]
    number = 0
    value = b""
    if pos < stop and raw[pos] < 128:  # a tag of one byte: the operand
        # A field that does not fit the target: the operand is then 0. That is rare, and left to protobuf.
        if raw[pos] != _COMPARE_VERSION + 8 * target + (2 if target == VALUE else 0):
            return None
        number = raw[pos + 1]
        pos += 2
        if number >= 128:
            number, pos = _number(raw, pos - 1)
            if number < 0:
                return None
        if target == VALUE:
            start = pos
            pos += number
            value = raw[start:pos]
            number = 0
        elif number >> 63:
            number = to_int64(number)
    end = b""
    if pos + 2 < stop and raw[pos] == _COMPARE_END_LOW and raw[pos + 1] == _COMPARE_END_HIGH:
        size, start = _number(raw, pos + 2)
        if size <= 0:
            return None
        pos = start + size
        end = raw[start:pos]
    if pos != stop:
        return None
    return target, result, key, number, value, end


def _operation(raw: bytes, pos: int, stop: int, depth: int) -> Operation | None:
    """Read the RequestOp in `raw[pos:stop]`. `depth` is the number of txns around its txn."""
    kind = raw[pos]
    start = pos + 2
    size = raw[pos + 1]
    if size >= 128:
        size, start = _number(raw, pos + 1)
    if start + size != stop or size < 0:
        return None
    if kind == TXN:
        txn = read_txn(raw[start:stop], depth + 1, True) if depth < DEPTH_MAX else None
        return None if txn is None else (TXN, b"", b"", b"", 0, False, txn)
    # The key comes first in all three requests.
    if size == 0 or raw[start] != _KEY:
        return None
    at = start + 2
    size = raw[start + 1]
    if size >= 128:
        size, at = _number(raw, start + 1)
    pos = at + size
    if size <= 0 or pos > stop:
        return None
    key = raw[at:pos]
    if kind == PUT:
        return _put(raw, key, raw[start:pos], pos, stop)
    if kind == GET:
        if pos == stop:
            return GET, key, b"", b"", 0, False, None
        if pos + 2 == stop and raw[pos] == _RANGE_SERIALIZABLE and raw[pos + 1] == 1:
            return GET, key, b"", b"", 0, True, None
        return _range(raw[start:stop], key)
    if kind == DELETE:
        return _delete(raw, key, pos, stop)
    return None


def _put(raw: bytes, key: bytes, key_field: bytes, pos: int, stop: int) -> Operation | None:
    """The put whose key ends at `pos`; None if that is beyond `stop`, too."""
    if pos < stop and raw[pos] == _PUT_VALUE:
        start = pos + 1
        size = raw[start]
        pos += 2
        if size >= 128:
            if 0 < raw[pos] < 128:  # two bytes, as for most values
                size += (raw[pos] << 7) - 128
                pos += 1
            else:
                size, pos = _number(raw, start)
        if size <= 0:
            return None
        pos += size
        value_field = raw[start:pos]
    else:
        size = 0
        value_field = b""
    if pos == stop:
        return PUT, key, key_field, value_field, 0, False, len(key) + size
    lease = 0
    wants_previous = False
    if pos < stop and raw[pos] == _PUT_LEASE:
        lease, pos = _number(raw, pos + 1)
        if lease <= 0:
            return None
        if lease >> 63:
            lease = to_int64(lease)
    if pos + 1 < stop and raw[pos] == _PUT_PREV_KV and raw[pos + 1] == 1:
        wants_previous = True
        pos += 2
    if pos > stop:
        return None  # compiled, a slice that ends before its start raises SystemError
    if pos < stop:
        keeps = _KEEPS.get(raw[pos:stop], 0)
        return (KEEP, key, key_field, value_field, lease, wants_previous, keeps) if keeps else None
    return PUT, key, key_field, value_field, lease, wants_previous, len(key) + size


def _delete(raw: bytes, key: bytes, pos: int, stop: int) -> Operation | None:
    """Read the rest of a DeleteRangeRequest, whose key ends at `pos`."""
    end = b""
    wants_previous = False
    if pos < stop and raw[pos] == _DELETE_END:
        size, start = _number(raw, pos + 1)
        if size <= 0:
            return None
        pos = start + size
        end = raw[start:pos]
    if pos + 2 == stop and raw[pos] == _DELETE_PREV_KV and raw[pos + 1] == 1:
        wants_previous = True
        pos = stop
    if pos != stop:
        return None
    return DELETE, key, end, b"", 0, wants_previous, None


def _range(raw: bytes, key: bytes) -> Operation | None:
    """A range with more fields than its key: decoded by protobuf, if it is in canonical form."""
    try:
        request = rpc_pb2.RangeRequest.FromString(raw)
    except DecodeError:
        return None
    if known_bytes(request) != raw:
        return None
    return RANGE, key, b"", b"", 0, request.serializable, request
