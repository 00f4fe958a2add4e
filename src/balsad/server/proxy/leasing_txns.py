"""Transactions with which proxies agree on the owner of a leased key.

To lease a key means to own it, so that it may be cached. The owner creates a leasing key for it, below the leasing
prefix, and attaches that to its session's lease. A proxy that wants to write the key first sets the leasing key to
REVOKE, and waits for the owner to delete it. The public functions return serialized TxnRequests.

Source: etcd client/v3/leasing kv.go, txn.go.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Any, Final

from balsad.server.proto import rpc_pb2
from balsad.server.proxy.leased_keys import Range
from balsad.server.transport.call import Call

REVOKE: Final = b"REVOKE"
OPERATIONS_MAX: Final = 128
"""Limit of a transaction and those inside it, by the default of --max-txn-ops."""

_Compare = rpc_pb2.Compare
_Op = rpc_pb2.RequestOp


def acquire(key: bytes, leasing_key: bytes, lease_id: int) -> bytes:
    """Read a key, and create its leasing key if there is none and the key has no lease of its own.

    Otherwise the transaction reads the key and its leasing key.
    """
    read = _Op(request_range=rpc_pb2.RangeRequest(key=key))
    return rpc_pb2.TxnRequest(
        compare=[
            _Compare(target=_Compare.CREATE, key=leasing_key, create_revision=0),
            _Compare(target=_Compare.LEASE, key=key, lease=0),
        ],
        success=[read, _Op(request_put=rpc_pb2.PutRequest(key=leasing_key, lease=lease_id))],
        failure=[read, _Op(request_range=rpc_pb2.RangeRequest(key=leasing_key))],
    ).SerializeToString()


def release(leasing_key: bytes, created: int) -> bytes:
    """Delete a leasing key, but not one that was created later."""
    return _release(leasing_key, created).SerializeToString()


def revoke(pairs: Iterable[Any], past: Collection[int]) -> bytes:
    """Ask the owners of leasing keys to release them; those of this proxy's past leases are deleted.

    `pairs` are the KeyValues of the leasing keys, and `past` has the lease IDs of this proxy's earlier sessions.
    """
    txn = rpc_pb2.TxnRequest()
    for pair in pairs:
        if pair.lease in past:
            inner = _release(pair.key, pair.create_revision)
        else:
            inner = rpc_pb2.TxnRequest(
                compare=[_created_at(pair.key, pair.create_revision)],
                success=[_Op(request_put=rpc_pb2.PutRequest(key=pair.key, value=REVOKE, ignore_lease=True))],
            )
        txn.success.append(_Op(request_txn=inner))
    return txn.SerializeToString()


def _release(leasing_key: bytes, created: int) -> rpc_pb2.TxnRequest:
    return rpc_pb2.TxnRequest(
        compare=[_created_at(leasing_key, created)],
        success=[_Op(request_delete_range=rpc_pb2.DeleteRangeRequest(key=leasing_key))],
    )


def _created_at(leasing_key: bytes, created: int) -> rpc_pb2.Compare:
    return _Compare(target=_Compare.CREATE, key=leasing_key, create_revision=created)


class Write:
    """A put, delete or transaction of a client in progress, perhaps in several attempts."""

    def __init__(
        self, call: Call, operation: rpc_pb2.RequestOp, leasing_range: Callable[[bytes, bytes], Range]
    ) -> None:
        self.call = call
        self.seen_revision = 0
        """The revision at which no other proxy leased keys of the ranges."""
        self._operation = operation
        self._leasing_range = leasing_range
        """Maps a range of keys to the range of their leasing keys."""
        self._is_batch = operation.WhichOneof("request") == "request_txn" and not operation.request_txn.compare
        """Whether it has no compares, so that those of leasing can be added to it."""
        self.ranges: list[Range] = list(dict.fromkeys(_written(operation)))
        """The ranges that the operation may write. Each needs one compare."""
        if not self._is_batch and len(self.ranges) + _size(operation) > OPERATIONS_MAX:
            # One compare for each range would exceed the limit, so one range covers them all.
            self.ranges = [_cover(self.ranges)]

    def txn(self, created: Callable[[bytes], int]) -> bytes:
        """The write if no other proxy leases the keys, else a read of their leasing keys.

        `created` gives the create revision of this proxy's own leasing key.
        """
        txn = rpc_pb2.TxnRequest(success=self._operation.request_txn.success if self._is_batch else [self._operation])
        for key, end in self.ranges:
            leasing_key, leasing_end = self._leasing_range(key, end)
            # A leasing key that was created after this revision makes the compare fail.
            newest = self.seen_revision if end else created(key)
            txn.compare.add(
                result=_Compare.LESS,
                target=_Compare.CREATE,
                key=leasing_key,
                range_end=leasing_end,
                create_revision=newest + 1,
            )
            txn.failure.add(request_range=rpc_pb2.RangeRequest(key=leasing_key, range_end=leasing_end))
        return txn.SerializeToString()

    def client_response(self, found: rpc_pb2.TxnResponse) -> bytes:
        """The client's response, from that of the transaction."""
        if self._is_batch:
            return found.SerializeToString()
        response = found.responses[0]
        inner = getattr(response, response.WhichOneof("response") or "")
        inner.header.CopyFrom(found.header)
        return bytes(inner.SerializeToString())


def _written(operation: rpc_pb2.RequestOp) -> Iterator[Range]:
    """Yield each range that the operation may write, in both branches. An empty end means a single key."""
    kind = operation.WhichOneof("request")
    if kind == "request_put":
        yield operation.request_put.key, b""
    elif kind == "request_delete_range":
        yield operation.request_delete_range.key, operation.request_delete_range.range_end
    elif kind == "request_txn":
        for inner in (*operation.request_txn.success, *operation.request_txn.failure):
            yield from _written(inner)


def _size(operation: rpc_pb2.RequestOp) -> int:
    """Number of operations, as members count them."""
    if operation.WhichOneof("request") != "request_txn":
        return 1
    txn = operation.request_txn
    inner = max((_size(op) for op in (*txn.success, *txn.failure)), default=0)
    return max(len(txn.compare), len(txn.success), len(txn.failure)) + inner


def _cover(ranges: list[Range]) -> Range:
    """The smallest range that includes them all."""
    first = min(key for key, _ in ranges)
    if any(end == b"\0" for _, end in ranges):
        return first, b"\0"
    return first, max(end or key + b"\0" for key, end in ranges)
