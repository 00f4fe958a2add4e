"""Priority calls: those that diagnose or relieve an overload, and so must not wait behind its cause.

Calls of one kind wait only for each other. Serializable reads are a kind of their own, because they need no quorum.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.api.v3.interceptor import decode
from balsad.server.core.kv.read import read_txn
from balsad.server.core.kv.requests import txn_of
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.transport.rpc_server import RpcServer

_PRIORITY_METHODS: Final = (
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Lease/LeaseRevoke",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Status",
    "/grpc.health.v1.Health/Check",
)


def set_priorities(server: RpcServer) -> None:
    """Mark the priority calls among the methods registered on `server`."""
    for path in _PRIORITY_METHODS:
        server.router.methods[path].classify = partial(_classify, path)


def _classify(path: str, raw: bytes) -> str:
    """See `Method.classify`. A call whose kind is `path` stays in its method's lane."""
    try:
        if path.endswith("/Txn"):
            txn = read_txn(raw) or txn_of(decode(rpc_pb2.TxnRequest, raw))
            if not txn.is_readonly:
                return ""
            return "serializable txn" if txn.is_serializable else "read-only txn"
        if path.endswith("/Range") and decode(rpc_pb2.RangeRequest, raw).serializable:
            return "serializable range"
        if path.endswith("/MemberList") and not decode(rpc_pb2.MemberListRequest, raw).linearizable:
            return "serializable member list"
    except RequestError:
        return ""  # the handler reports the error
    return path
