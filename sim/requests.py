"""Requests and results as plain values, for histories and checkers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, assert_never

from balsad.server.proto import kv_pb2, rpc_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

VALUE: Final = "value"
VERSION: Final = "version"
CREATE: Final = "create"
MOD: Final = "mod"


class KeyValue(NamedTuple):
    key: bytes
    value: bytes
    create: int
    mod: int
    version: int
    lease: int


class Put(NamedTuple):
    key: bytes
    value: bytes
    lease: int = 0
    wants_previous: bool = False


class Delete(NamedTuple):
    key: bytes
    end: bytes = b""
    wants_previous: bool = False


class Range(NamedTuple):
    key: bytes
    end: bytes = b""
    revision: int = 0
    serializable: bool = False
    limit: int = 0


class Compare(NamedTuple):
    """A condition: the key's `target` equals `operand`."""

    key: bytes
    target: str
    operand: int | bytes


class Txn(NamedTuple):
    compares: tuple[Compare, ...]
    success: tuple[Put | Delete | Range, ...]
    failure: tuple[Put | Delete | Range, ...] = ()


Request = Put | Delete | Range | Txn


class PutResult(NamedTuple):
    previous: KeyValue | None = None


class DeleteResult(NamedTuple):
    deleted: int
    previous: tuple[KeyValue, ...] = ()


class RangeResult(NamedTuple):
    kvs: tuple[KeyValue, ...]
    total: int


class TxnResult(NamedTuple):
    succeeded: bool
    results: tuple[PutResult | DeleteResult | RangeResult, ...]


Result = PutResult | DeleteResult | RangeResult | TxnResult


def prefix_end(prefix: bytes) -> bytes:
    """The end of the range of keys that begin with `prefix`."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


def covers(key: bytes, end: bytes, candidate: bytes) -> bool:
    """Whether the range from `key` to `end` holds the candidate."""
    if not end:
        return candidate == key
    return candidate >= key and (end == b"\0" or candidate < end)


# To the wire.

PATHS: Final = {
    Put: "/etcdserverpb.KV/Put",
    Delete: "/etcdserverpb.KV/DeleteRange",
    Range: "/etcdserverpb.KV/Range",
    Txn: "/etcdserverpb.KV/Txn",
}


_RESPONSES: Final[dict[type, Any]] = {
    Put: rpc_pb2.PutResponse,
    Delete: rpc_pb2.DeleteRangeResponse,
    Range: rpc_pb2.RangeResponse,
    Txn: rpc_pb2.TxnResponse,
}
_OPERATIONS: Final = {Put: "request_put", Delete: "request_delete_range", Range: "request_range"}
# Of a comparison: its target's number, and the field of the operand.
_TARGETS: Final = {
    VALUE: (rpc_pb2.Compare.VALUE, "value"),
    VERSION: (rpc_pb2.Compare.VERSION, "version"),
    CREATE: (rpc_pb2.Compare.CREATE, "create_revision"),
    MOD: (rpc_pb2.Compare.MOD, "mod_revision"),
}


def _compare(compare: Compare) -> rpc_pb2.Compare:
    target, field = _TARGETS[compare.target]
    message = rpc_pb2.Compare(key=compare.key, result=rpc_pb2.Compare.EQUAL, target=target)
    setattr(message, field, compare.operand)
    return message


def _operation(operation: Put | Delete | Range) -> rpc_pb2.RequestOp:
    message = rpc_pb2.RequestOp()
    getattr(message, _OPERATIONS[type(operation)]).CopyFrom(_message(operation))
    return message


def _message(request: Request) -> Message:
    match request:
        case Put():
            return rpc_pb2.PutRequest(
                key=request.key, value=request.value, lease=request.lease, prev_kv=request.wants_previous
            )
        case Delete():
            return rpc_pb2.DeleteRangeRequest(key=request.key, range_end=request.end, prev_kv=request.wants_previous)
        case Range():
            return rpc_pb2.RangeRequest(
                key=request.key,
                range_end=request.end,
                revision=request.revision,
                serializable=request.serializable,
                limit=request.limit,
            )
        case Txn():
            return rpc_pb2.TxnRequest(
                compare=[_compare(compare) for compare in request.compares],
                success=[_operation(operation) for operation in request.success],
                failure=[_operation(operation) for operation in request.failure],
            )
    assert_never(request)


def encode(request: Request) -> bytes:
    """The request's message on the wire."""
    return _message(request).SerializeToString()


# From the wire.


def key_value(kv: kv_pb2.KeyValue) -> KeyValue:
    return KeyValue(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)


def _result(response: Any) -> Any:
    match response:
        case rpc_pb2.PutResponse():
            return PutResult(key_value(response.prev_kv) if response.HasField("prev_kv") else None)
        case rpc_pb2.DeleteRangeResponse():
            return DeleteResult(response.deleted, tuple(key_value(kv) for kv in response.prev_kvs))
        case rpc_pb2.RangeResponse():
            return RangeResult(tuple(key_value(kv) for kv in response.kvs), response.count)
    results = tuple(_result(getattr(part, part.WhichOneof("response"))) for part in response.responses)
    return TxnResult(response.succeeded, results)


def decode(request: Request, raw: bytes) -> tuple[int, Result]:
    """The revision in the header of the response to `request`, and the result."""
    response = _RESPONSES[type(request)].FromString(raw)
    return response.header.revision, _result(response)
