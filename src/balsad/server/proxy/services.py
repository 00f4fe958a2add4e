"""Methods of the proxy, and how each is forwarded to a member.

    passed on unchanged            Auth, Maintenance, Lock, Election, LeaseGrant, LeaseKeepAlive
    passed on, codes lost          KV (`kv`), the rest of Lease and Cluster: see `upstream.end`
    handled here                   MemberList, when there is an address to advertise

Source: etcd server/proxy/grpcproxy; etcdmain/grpc_proxy.go newGRPCProxyServer.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from balsad.errors import UnknownError
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.upstream import ForwardedStream, Upstream
from balsad.server.transport.call import Call
from balsad.server.transport.rpc_server import RpcServer

_PB: Final = "/etcdserverpb."
PASSED: Final = (
    *(f"{_PB}Maintenance/{name}" for name in ("Alarm", "Status", "Defragment", "Hash", "HashKV", "MoveLeader")),
    f"{_PB}Maintenance/Downgrade",
    *(f"{_PB}Auth/{method.name}" for method in rpc_pb2.DESCRIPTOR.services_by_name["Auth"].methods),
    f"{_PB}Lease/LeaseGrant",
    "/v3lockpb.Lock/Lock",
    "/v3lockpb.Lock/Unlock",
    *(f"/v3electionpb.Election/{name}" for name in ("Campaign", "Proclaim", "Leader", "Resign")),
)
ERRORS_MATCHED_BY_TEXT: Final = (
    *(f"{_PB}Lease/{name}" for name in ("LeaseRevoke", "LeaseLeases")),
    *(f"{_PB}Cluster/Member{name}" for name in ("Add", "Remove", "Update")),
)
MEMBER_LIST: Final = f"{_PB}Cluster/MemberList"
STREAMS: Final = (
    f"{_PB}Lease/LeaseKeepAlive",
    f"{_PB}Maintenance/Snapshot",
    "/v3electionpb.Election/Observe",
)


class NotImplementedHereError(UnknownError):
    message = "not implemented"


def register(server: RpcServer, upstream: Upstream) -> None:
    """Register the methods that members handle; KV and Watch have their own modules."""
    for path in PASSED:
        server.unary(path, partial(upstream.relay, keeps_error_code=True))
    for path in ERRORS_MATCHED_BY_TEXT:
        server.unary(path, partial(upstream.relay, keeps_error_code=False))
    for path in STREAMS:
        server.stream(path, lambda call: ForwardedStream(upstream, call))
    server.unary(f"{_PB}Cluster/MemberPromote", _member_promote)


def _member_promote(_call: Call, _message: bytes) -> None:
    raise NotImplementedHereError


class MemberList:
    """Lists the proxies that registered under a common prefix (name by URL), or this one, or the members themselves.

    Clients that sync their endpoints stay with the proxies. Source: etcd server/proxy/grpcproxy/cluster.go.
    """

    def __init__(self, upstream: Upstream, advertised: str, registered: Callable[[], Mapping[str, str]]) -> None:
        self._upstream = upstream
        self._advertised = advertised
        self._registered = registered

    def __call__(self, call: Call, message: bytes) -> None:
        if not self._advertised:
            self._upstream.relay(call, message, keeps_error_code=False)
            return
        proxies = self._registered() or {self._advertised: socket.gethostname()}
        members = [rpc_pb2.Member(name=name, clientURLs=[url]) for url, name in proxies.items()]
        call.respond(rpc_pb2.MemberListResponse(members=members).SerializeToString())
