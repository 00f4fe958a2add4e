"""Puts and transactions as plain tuples, built from a decoded message or parsed directly from its bytes.

    TxnRequest                       Txn
      compare: a.version == 0          compares  [(VERSION, 0, b"a", 0, b"", b"")]
      success: put a 1                 success   [(PUT, b"a", b"\\x0a\\x01a", b"\\x011", 0, False, 2)]
               get b                             [(GET, b"b", b"", b"", 0, False, None)]
      failure: txn {...}               failure   [(TXN, b"", b"", b"", 0, False, Txn(...))]

Source: etcd api/etcdserverpb/rpc.proto.
"""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from balsad.base.slices import checkpoint
from balsad.base.wire import uvarint

if TYPE_CHECKING:
    from collections.abc import Iterable

    from balsad.server.proto import rpc_pb2

KEY_COST: Final = 256
"""Bytes that a key takes in the backend, besides those of key and value."""
COST_MAX: Final = 64
"""More than any request's cost for each of its bytes: a put in a txn has at least 7 bytes."""

# Targets of a compare.
VERSION: Final = 0
CREATE: Final = 1
MOD: Final = 2
VALUE: Final = 3
LEASE: Final = 4
NO_TARGET: Final = 5
"""An unknown target: compares 0 with 0."""

# Results of a compare. Other numbers mean ANY, which holds if there is something to compare.
EQUAL: Final = 0
GREATER: Final = 1
LESS: Final = 2
NOT_EQUAL: Final = 3
ANY: Final = 4

Compare = tuple[int, int, bytes, int, bytes, bytes]
"""Target, result, key; the number or the value to compare with; the end of the range if it is more than one key."""

# Kinds of operations. The first four are the tags in RequestOp and ResponseOp.
GET: Final = 0x0A
PUT: Final = 0x12
DELETE: Final = 0x1A
TXN: Final = 0x22
RANGE: Final = 0
"""A range with an end, a limit or any other option; GET reads one key."""
KEEP: Final = 1
"""A put that keeps the previous value or lease of its key."""
NOTHING: Final = 2
"""A RequestOp without a request."""

KEEPS_VALUE: Final = 1
KEEPS_LEASE: Final = 2

Operation = tuple[int, bytes, bytes, bytes, int, bool, Any]
"""One operation. It is a plain tuple, which is the cheapest object to build for each request.

    0 kind   1     2           3             4       5              6 detail
    GET      key   -           -             -       serializable   -
    RANGE    key   -           -             -       serializable   the RangeRequest
    PUT      key   key field   value field   lease   prev_kv        the length of key and value
    KEEP     key   key field   value field   lease   prev_kv        KEEPS_VALUE, KEEPS_LEASE or both
    DELETE   key   range_end   -             -       prev_kv        -
    TXN      -     -           -             -       -              the Txn

An unused field is b"", 0, False or None. The key field is the encoded key with its tag and length. The value field is
the value with its length, or b"" for an empty value.
"""


class Txn:
    """A transaction, with the facts that are needed before it runs."""

    __slots__ = (
        "compares",
        "cost",
        "failure",
        "has_ranges",
        "is_flat",
        "is_readonly",
        "is_serializable",
        "lacks_key",
        "may_repeat",
        "may_scan",
        "success",
    )

    def __init__(self, compares: list[Compare], success: list[Operation], failure: list[Operation]) -> None:
        self.compares = compares
        self.success = success
        self.failure = failure
        self.cost = 0  # bytes that its larger branch may add to the backend
        self.is_readonly = True  # only ranges; a nested txn counts as a write, as in etcd
        self.is_serializable = True
        self.has_ranges = False  # of more than one key
        self.is_flat = True  # only GET, RANGE, PUT and DELETE
        self.may_repeat = False  # a branch may change one key twice
        self.lacks_key = False  # a compare or an operation has no key
        self.may_scan = False  # it has a key range or a nested txn, so the stored data may decide its work
        for compare in compares:
            range_end = compare[5]
            if range_end:
                self.may_scan = True
        self._add_up(success)
        if failure:
            self._add_up(failure)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Txn):
            return NotImplemented
        fields = self.compares, self.success, self.failure
        return fields == (other.compares, other.success, other.failure)

    def _add_up(self, operations: list[Operation]) -> None:
        """Update the flags and the cost with the operations of one branch."""
        cost = puts = deletes = 0
        for operation in operations:
            kind = operation[0]
            if kind == GET or kind == RANGE:  # noqa: SIM109 - a tuple would be built each time
                if kind == RANGE:
                    self.has_ranges = self.may_scan = True
                if not operation[5]:
                    self.is_serializable = False
            elif kind == DELETE:
                deletes += 1
                if operation[2]:
                    self.may_scan = True
            elif kind == TXN:
                checkpoint()
                nested: Txn = operation[6]
                self.is_readonly = self.is_flat = False
                self.may_repeat = self.may_scan = True
                cost += nested.cost
            elif kind == NOTHING:
                checkpoint()
                self.is_readonly = self.is_flat = False
            else:
                puts += 1
                cost += put_cost(operation)
                if kind == KEEP:
                    self.is_flat = False
        if puts or deletes:
            self.is_readonly = False
            if puts and puts + deletes > 1:
                self.may_repeat = True
        if cost > self.cost:
            self.cost = cost


def names_revision(txn: Txn) -> bool:
    """Whether a range of the txn, or of a nested one, names a revision."""
    checkpoint()
    for operation in txn.success + txn.failure:
        kind = operation[0]
        if (kind == RANGE and operation[6].revision != 0) or (kind == TXN and names_revision(operation[6])):
            return True
    return False


def put_cost(put: Operation) -> int:
    """Bytes that a put counts against the quota. Source: etcd quota.go (costPut)."""
    if put[0] == KEEP:
        return KEY_COST + len(put[1]) + value_size(put[3])
    size: int = put[6]
    return KEY_COST + size


def value_size(value_field: bytes) -> int:
    """The size of a value, from the value with its length."""
    if not value_field:
        return 0
    at = 0
    while value_field[at] >= 128:
        at += 1
    return len(value_field) - at - 1


_WANTED: Final = ("version", "create_revision", "mod_revision", "value", "lease")


def txn_of(message: rpc_pb2.TxnRequest) -> Txn:
    compares = [_convert_compare(compare) for compare in message.compare]
    success = _convert_operations(message.success)
    failure = _convert_operations(message.failure)
    txn = Txn(compares, success, failure)
    compared_keys = map(itemgetter(2), compares)
    operation_keys = map(itemgetter(1), success + failure)
    txn.lacks_key = not (all(compared_keys) and all(operation_keys))
    return txn


def _convert_compare(message: rpc_pb2.Compare) -> Compare:
    checkpoint()
    target: int = message.target
    result: int = message.result
    if not EQUAL <= result <= NOT_EQUAL:
        result = ANY
    if target == VALUE:
        return target, result, message.key, 0, message.value, message.range_end
    if not VERSION <= target <= LEASE:
        return NO_TARGET, result, message.key, 0, b"", message.range_end
    return target, result, message.key, getattr(message, _WANTED[target]), b"", message.range_end


def _convert_operations(messages: Iterable[rpc_pb2.RequestOp]) -> list[Operation]:
    return [_convert_operation(message) for message in messages]


def _convert_operation(message: rpc_pb2.RequestOp) -> Operation:
    checkpoint()
    kind = message.WhichOneof("request")
    if kind == "request_put":
        return put_of(message.request_put)
    if kind == "request_range":
        return _convert_range(message.request_range)
    if kind == "request_delete_range":
        return delete_of(message.request_delete_range)
    if kind == "request_txn":
        return TXN, b"", b"", b"", 0, False, txn_of(message.request_txn)
    return NOTHING, b"", b"", b"", 0, False, None


def put_of(message: rpc_pb2.PutRequest) -> Operation:
    key = message.key
    value = message.value
    key_field = b"\x0a%b%b" % (uvarint(len(key)), key)
    value_field = uvarint(len(value)) + value if value else b""
    keeps = (KEEPS_VALUE if message.ignore_value else 0) | (KEEPS_LEASE if message.ignore_lease else 0)
    if keeps:
        return KEEP, key, key_field, value_field, message.lease, message.prev_kv, keeps
    return PUT, key, key_field, value_field, message.lease, message.prev_kv, len(key) + len(value)


def _convert_range(message: rpc_pb2.RangeRequest) -> Operation:
    key = message.key
    serializable = message.serializable
    # Only its key, and perhaps `serializable`.
    if key and message.ByteSize() == 1 + len(uvarint(len(key))) + len(key) + 2 * serializable:
        return GET, key, b"", b"", 0, serializable, None
    return RANGE, key, b"", b"", 0, serializable, message


def delete_of(message: rpc_pb2.DeleteRangeRequest) -> Operation:
    return DELETE, message.key, message.range_end, b"", 0, message.prev_kv, None
