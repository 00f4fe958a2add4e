"""Listener of the peer port, with the check of certificates.

Source: etcd embed (servePeers), client/pkg/transport timeout_listener.go.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.server.config.server_config import StartError
from balsad.server.observe.logs import get_logger
from balsad.server.peer.exchange import PeerResponder, Route
from balsad.server.transport.accepter import host_text
from balsad.server.transport.http import BodyReader, HttpRequest, HttpResponder
from balsad.server.transport.http1_response import Http1Response
from balsad.server.transport.limits import Limits
from balsad.server.transport.listener import FirstBytes, Listener
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.task_set import TaskSet
from balsad.server.transport.tls.peer import CertificateRefusedError
from balsad.server.transport.tls.revocation import presented_serials

if TYPE_CHECKING:
    from balsad.server.transport.tls.peer import PeerTls

log = get_logger(__name__)

LINGER_S: Final = 0.5
HEAD_BYTES_MAX: Final = 64 << 10
WRITE_BUFFER_HIGH: Final = 1 << 20
WRITE_BUFFER_LOW: Final = 256 << 10


class PeerListener:
    """Serves `routes` on any number of sockets. Made inside a running event loop."""

    def __init__(
        self,
        routes: Callable[[HttpRequest], Route],
        tls: PeerTls | None = None,
        http2: Callable[[asyncio.Transport, bytes], None] | None = None,
        connections_max: int = 1 << 30,
        *,
        read_timeout_s: float = 5.0,
    ) -> None:
        """`http2` takes over clients that speak HTTP/2: their transport and what they have sent. Where there is `tls`,
        it gets only those that use it: others would need no certificate.

        Above `connections_max` connections, including handshakes, clients wait to be accepted. Connections without data
        for `read_timeout_s` are closed.
        """
        self.server = RpcServer(
            limits=Limits(
                connections_max=connections_max,
                preface_timeout_s=read_timeout_s,
                http_header_bytes_max=HEAD_BYTES_MAX,
                http_silence_s=read_timeout_s,
                http_linger_s=LINGER_S,
            ),
            scheduler=asyncio.get_running_loop(),
            serves="peer",
        )
        # The server calls these with a request's head, with the complete request, and for a client that speaks HTTP/2.
        self.server.http_begin = self._begin
        self.server.http = self._respond
        self.server.http2_by = self._take_http2
        self._http2 = http2
        self._route = routes
        self._tls = tls
        self._tasks = TaskSet()

    def _take_http2(self, transport: asyncio.Transport, data: bytes) -> None:
        """Pass an HTTP/2 connection to `http2`. Drop it if there is none, or if it does not use the required TLS."""
        if self._http2 is None or (self._tls is not None and transport.get_extra_info("ssl_object") is None):
            transport.abort()
        else:
            self._http2(transport, data)

    async def listen_bound(self, bound: socket.socket, *, secure: bool = False) -> None:
        """Listen on a bound socket. Raises: StartError, OSError."""
        context = None
        if secure:
            if self._tls is None:
                raise StartError("cannot listen on TLS for peers: KeyFile and CertFile are not presented")
            context = self._tls.server_context()
        Listener(self.server, bound, self.make_protocol, context)

    def make_protocol(self) -> FirstBytes:
        """The protocol for a new connection."""
        return _FirstBytes(self)

    @property
    def addresses(self) -> list[Any]:
        """The sockets' addresses, as from `getsockname`."""
        return [address for listener in self.server.listeners for address in listener.addresses]

    def close(self) -> None:
        """Accept no more clients; requests in progress are completed."""
        self.server.draining = True
        for listener in self.server.listeners:
            listener.close()
        for connection in list(self.server.connections):
            connection.drain()

    async def wait_closed(self, grace_s: float = 1.0) -> None:
        """Wait until all connections are closed; after `grace_s` seconds close the rest."""
        await self.server.drain(grace_s)
        self._tasks.stop()
        await self._tasks.wait()

    def _begin(self, request: HttpRequest, responder: Http1Response) -> BodyReader | int | None:
        """Decide from a request's head how its body is read.

        Returns the size limit of a body that is collected for `_respond`, a reader that takes it in pieces, or None if
        the route has responded already.
        """
        route = self._route(request)
        return route.body_bytes_max if route.begin is None else route.begin(request, PeerResponder(responder))

    def _respond(self, request: HttpRequest, responder: HttpResponder) -> None:
        handler = self._route(request).handler
        assert handler is not None and isinstance(responder, Http1Response)
        handler(request, PeerResponder(responder))

    def check_certificate(self, transport: asyncio.Transport) -> None:
        """Delay a client's requests until its certificate is known to fit its address."""
        tls = self._tls
        certificate = transport.get_extra_info("peercert")
        if tls is None or not certificate:
            return
        peer = transport.get_extra_info("peername")
        host = host_text(peer[0]) if isinstance(peer, tuple) else ""
        shown = presented_serials(transport.get_extra_info("ssl_object"))

        async def check() -> None:
            try:
                # DNS may take longer than the client's timeout, in which case the client redials repeatedly.
                async with asyncio.timeout(self.server.limits.preface_timeout_s):
                    await tls.check_client(certificate, host, shown)
            except (CertificateRefusedError, TimeoutError) as error:
                fields = {"remote-addr": host, "server-name": "", "error": str(error) or "i/o timeout"}
                log.warning("rejected connection on peer endpoint", extra=fields)
                transport.abort()
            else:
                transport.resume_reading()

        transport.pause_reading()
        self._tasks.start(check(), f"certificate of {host}")


class _FirstBytes(FirstBytes):
    """The protocol of a new connection, which also sets the write buffers and checks the peer's certificate."""

    def __init__(self, listener: PeerListener) -> None:
        super().__init__(listener.server, None)
        self._listener = listener

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.transport.set_write_buffer_limits(high=WRITE_BUFFER_HIGH, low=WRITE_BUFFER_LOW)
        self._listener.check_certificate(self.transport)
