"""Workloads: requests, and checks that the servers carried them out."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.loads.connection import GRPC_PREFIX, LoadError, call
from bench.loads.load import Load, Request

KEYS: Final = 1000
VALUE: Final = b"v" * 256
PUT: Final = "/etcdserverpb.KV/Put"
RANGE: Final = "/etcdserverpb.KV/Range"
TXN: Final = "/etcdserverpb.KV/Txn"


@dataclass(frozen=True, slots=True)
class Workload:
    """`kind` selects the thresholds; `writes` is the number of revisions per call; `check` validates one response."""

    kind: str
    name: str
    request: Request
    writes: int
    check: Callable[[bytes], bool]

    def probe(self, address: str, token: str = "") -> int:
        """Make one call, validate the response and return its length. Raises LoadError."""
        response = call(address, self.request.path, self.request.bodies[0], token=token)
        if not self.check(response):
            raise LoadError(f"{self.name}: wrong response")
        return len(response) + GRPC_PREFIX

    def validate(self, load: Load, expected_bytes: int, revisions: int) -> None:
        """Validate a load. Raises LoadError if its results show that some calls were not carried out.

        `expected_bytes` is the length of a correct response, `revisions` the number of revisions the store has gained.
        """
        if load.failed or not load.done:
            raise LoadError(f"{self.name}: {load.done} calls done, {load.failed} failed")
        # Varints in the response header occasionally grow by a byte; an error has no message at all.
        if not 0.95 * expected_bytes - 2 <= load.response_bytes:
            raise LoadError(f"{self.name}: responses of {load.response_bytes:.0f} bytes instead of {expected_bytes}")
        if revisions < load.done * self.writes or (revisions and not self.writes):
            raise LoadError(f"{self.name}: {load.done} calls created {revisions} revisions")


def stored_key(number: int) -> bytes:
    return b"stored/%04d" % number


def large_key(number: int) -> bytes:
    return b"large/%08d" % number


def large_value(number: int) -> bytes:
    """A value of 256 bytes, different for each key."""
    return (b"value of %08d; " % number * 14)[:256]


def put_request(key: bytes, value: bytes = VALUE) -> bytes:
    return rpc.PutRequest(key=key, value=value).SerializeToString()


def fill(address: str) -> None:
    """Store the 1,000 keys that the range requests read."""
    for first in range(0, KEYS, 100):
        call(address, TXN, puts_request([stored_key(number) for number in range(first, first + 100)]))


def puts_request(keys: list[bytes], value: bytes = VALUE) -> bytes:
    """A transaction that puts all the keys."""
    puts = [rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=value)) for key in keys]
    return rpc.TxnRequest(success=puts).SerializeToString()


def revision(address: str, token: str = "") -> int:
    response = call(address, RANGE, rpc.RangeRequest(key=b"no such key").SerializeToString(), token=token)
    return rpc.RangeResponse.FromString(response).header.revision


def _txn(key: bytes) -> bytes:
    """A guarded update: compare, put, and read again."""
    return rpc.TxnRequest(
        compare=[rpc.Compare(key=key, target=rpc.Compare.VERSION, result=rpc.Compare.GREATER, version=-1)],
        success=[
            rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=VALUE)),
            rpc.RequestOp(request_range=rpc.RangeRequest(key=key)),
        ],
    ).SerializeToString()


def is_put(response: bytes) -> bool:
    return rpc.PutResponse.FromString(response).header.revision > 1


def is_one_key(response: bytes) -> bool:
    decoded = rpc.RangeResponse.FromString(response)
    return decoded.count == 1 and decoded.kvs[0].value == VALUE


def _is_many_keys(response: bytes) -> bool:
    decoded = rpc.RangeResponse.FromString(response)
    return decoded.count == len(decoded.kvs) == KEYS and decoded.kvs[-1].key == stored_key(KEYS - 1)


def _is_txn(response: bytes) -> bool:
    decoded = rpc.TxnResponse.FromString(response)
    return decoded.succeeded and decoded.responses[1].response_range.kvs[0].value == VALUE


def _ranges(serializable: bool) -> tuple[bytes, ...]:
    return tuple(
        rpc.RangeRequest(key=stored_key(number), serializable=serializable).SerializeToString()
        for number in range(KEYS)
    )


_ALL = rpc.RangeRequest(key=b"stored/", range_end=b"stored0").SerializeToString()

PUT_ONE: Final = Workload(
    "put", "put", Request(PUT, tuple(put_request(b"put/%06d" % number) for number in range(KEYS))), 1, is_put
)
RANGE_LINEARIZABLE: Final = Workload(
    "range", "linearizable range of one key", Request(RANGE, _ranges(False)), 0, is_one_key
)
RANGE_SERIALIZABLE: Final = Workload(
    "range", "serializable range of one key", Request(RANGE, _ranges(True)), 0, is_one_key
)
RANGE_MANY: Final = Workload("range of 1000", "range of 1000 keys", Request(RANGE, (_ALL,)), 0, _is_many_keys)
TXN_ONE: Final = Workload(
    "txn",
    "txn (compare, put, range)",
    Request(TXN, tuple(_txn(b"txn/%06d" % number) for number in range(KEYS))),
    1,
    _is_txn,
)
