"""Decoder for log entries whose txns are nested deeper than the protobuf library reads.

This server rejects such a txn from its own clients (`checks.NESTED_MAX`). etcd accepts it, so in a mixed cluster it
can reach the log. Each level is split off as bytes and decoded separately.
"""

from __future__ import annotations

from typing import Final

from balsad.base.wire import bytes_field, split_field
from balsad.server.core.kv.requests import TXN, Operation, Txn, txn_of
from balsad.server.proto import raft_internal_pb2, rpc_pb2

_REQUEST_TXN: Final = 6
_SUCCESS: Final = 2
_FAILURE: Final = 3
_OPERATION_TXN: Final = 4


def read_deep_entry(data: bytes) -> tuple[raft_internal_pb2.InternalRaftRequest, Txn | None]:
    """The request of an entry without its txn, and that txn. Raises: DecodeError, WireError."""
    txns, rest = split_field(data, _REQUEST_TXN)
    return raft_internal_pb2.InternalRaftRequest.FromString(rest), _read_txn(b"".join(txns)) if txns else None


def _read_txn(raw: bytes) -> Txn:
    success, rest = split_field(raw, _SUCCESS)
    failure, rest = split_field(rest, _FAILURE)
    compares = txn_of(rpc_pb2.TxnRequest.FromString(rest)).compares
    return Txn(compares, [_read_operation(op) for op in success], [_read_operation(op) for op in failure])


def _read_operation(raw: bytes) -> Operation:
    txns, _ = split_field(raw, _OPERATION_TXN)
    if txns:
        return TXN, b"", b"", b"", 0, False, _read_txn(b"".join(txns))
    return txn_of(rpc_pb2.TxnRequest.FromString(bytes_field(_SUCCESS, raw))).success[0]
