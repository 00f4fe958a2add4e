"""Server of the peer port: paths and their handlers.

Source: etcd etcdhttp/peer.go (newPeerHandler), rafthttp transport.go (Handler).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.server.peer.exchange import PeerResponder, Route
from balsad.server.peer.listener import PeerListener
from balsad.server.peer.member_handlers import MemberHandlers
from balsad.server.peer.raft_handlers import RaftHandlers
from balsad.server.transport.http import HttpRequest
from balsad.server.transport.path_table import PathTable

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk
    from balsad.server.peer.backend import PeerBackend
    from balsad.server.peer.transport import PeerTransport
    from balsad.server.storage.snap import Snapshotter
    from balsad.server.transport.tls.peer import PeerTls


def peer_server(
    transport: PeerTransport,
    backend: PeerBackend,
    *,
    disk: Disk,
    snapshotter: Snapshotter,
    tls: PeerTls | None = None,
    http2: Callable[[asyncio.Transport, bytes], None] | None = None,
    connections_max: int = 1 << 30,
) -> PeerListener:
    """The server of the peer URLs; `listen_bound` opens it.

    `http2` takes over HTTP/2 connections, with the bytes read so far: etcd up to 3.5 serves gRPC there.
    """
    table: PathTable[Route] = PathTable()
    handlers = (
        RaftHandlers(transport, disk=disk, snapshotter=snapshotter).routes()
        | MemberHandlers(transport, backend).routes()
    )
    for path, route in handlers.items():
        table.add(path, route)
    unknown = Route(_not_found)
    return PeerListener(
        lambda request: table.find(request.path) or unknown,
        tls,
        http2,
        connections_max,
        read_timeout_s=transport.read_timeout_s,
    )


def _not_found(_request: HttpRequest, responder: PeerResponder) -> None:
    responder.fail(404, "404 page not found")
