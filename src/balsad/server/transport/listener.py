"""Listeners: they accept clients, and detect the protocol by the first bytes.

    accepted ──(first bytes are an HTTP/2 preface)──> Http2Connection
        ├─────(the same, if the server has `http2_by`)──> that callback takes over the socket
        ├─────(a TLS hello on a plain listener)──> tls_relay, then FirstBytes again
        └─────(anything else)──> Http1Connection

Once the protocol is known, the event loop calls the connection directly.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import PREFACE
from balsad.base.tls.names import common_name
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.accepter import Accepter, address_text
from balsad.server.transport.http1_connection import Http1Connection
from balsad.server.transport.http2_connection import Http2Connection
from balsad.server.transport.plain_sink import sink_of
from balsad.server.transport.tls.revocation import presented_serials
from balsad.server.transport.tls.server import CertificateKeeper, ServerTls
from balsad.server.transport.tls_relay import HANDSHAKE, relay

if TYPE_CHECKING:
    from balsad.server.transport.rpc_server import RpcServer

log = logging.getLogger(__name__)

WRITE_BUFFER_HIGH: Final = 256 << 10
WRITE_BUFFER_LOW: Final = 64 << 10


class FirstBytes(asyncio.Protocol):
    """Reads until the client's protocol is clear, and then hands the transport to a connection of that protocol.

    Meanwhile it counts as a connection of the server, so it implements `Connection` (`flush`, `drain`, `abort`) and
    `Timed` (`on_timer`) of `protocols`. A client that stays silent, or is still here at shutdown, is dropped.
    """

    def __init__(self, server: RpcServer, tls: ServerTls | None, keeper: CertificateKeeper | None = None) -> None:
        """`keeper` has the certificates for clients that use TLS on a plain listener."""
        self.server = server
        self.tls = tls
        self.keeper = keeper
        self.peer_name = ""
        self.peer_address = ""
        """The client's address, if it is not that of the transport."""
        self.buffered = b""
        self.transport: Any = None
        self.timer_tick = 0
        self.is_inner = False
        """Whether the server connects to itself, to serve another call. That is allowed while the server drains."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self.peer_address = self.peer_address or address_text(transport.get_extra_info("peername"))
        self.is_inner = getattr(transport, "is_inner", False)
        is_refused = self.server.is_closed if self.is_inner else self.server.draining
        if is_refused or not self._is_certificate_accepted():
            self.transport.abort()
            return
        self.transport.set_write_buffer_limits(high=WRITE_BUFFER_HIGH, low=WRITE_BUFFER_LOW)
        self.server.connections[self] = None
        self.timer_tick = self.server.arm(self, self.server.limits.preface_timeout_s)

    def connection_lost(self, error: Exception | None) -> None:
        self._leave()

    def data_received(self, data: bytes) -> None:
        data = self.buffered + data
        if data[0] == HANDSHAKE and self.keeper is not None:
            self._start_tls(data, self.keeper)
            return
        is_http2 = data.startswith(PREFACE)
        if not is_http2 and PREFACE.startswith(data):
            # The bytes so far may still become the HTTP/2 preface.
            self.buffered = data
            return
        self._leave()
        transport = self.transport
        server = self.server
        if is_http2 and server.http2_by is not None:
            server.http2_by(transport, data)
            return
        # Over TLS, plain HTTP requests may use HTTP/2, too.
        serves_http2 = server.serves_grpc or self.tls is not None
        if not (serves_http2 if is_http2 else server.serves_http):
            transport.abort()
            return
        kind = Http2Connection if is_http2 else Http1Connection
        connection = kind(
            self.server,
            sink_of(transport),
            secure=self.tls is not None,
            peer_name=self.peer_name,
            peer_address=self.peer_address,
        )
        self.server.connections[connection] = None
        transport.set_protocol(connection)
        connection.data_received(data)

    def _start_tls(self, data: bytes, keeper: CertificateKeeper) -> None:
        """Serve a client that began a TLS handshake on a plain listener: relay it to a new FirstBytes behind TLS."""
        self._leave()
        server = self.server
        # A relayed client uses three sockets (see `tls_relay`).
        if _sockets_held(server) + 3 > server.limits.connections_max:
            self.transport.abort()
            return
        server.relays += 1

        def behind_tls() -> FirstBytes:
            first = FirstBytes(server, keeper.tls)
            first.peer_address = self.peer_address
            return first

        task = asyncio.ensure_future(
            relay(
                self.transport,
                data,
                behind_tls,
                keeper.context,
                server.limits.handshake_timeout_s,
                server.end_relay,
            )
        )
        # The event loop has only weak references to tasks.
        server.handshakes.add(task)
        task.add_done_callback(server.handshakes.discard)

    def on_timer(self) -> None:
        self.timer_tick = 0
        self.transport.abort()

    held_bytes = 0

    def flush(self) -> None:
        """Nothing to do: no data is queued here."""

    def drain(self) -> None:
        self.transport.abort()

    def abort(self) -> None:
        self.transport.abort()

    def _is_certificate_accepted(self) -> bool:
        """Whether the client's certificate, if any, is allowed and not revoked. Sets `peer_name`."""
        if self.tls is None:
            return True
        certificate = self.transport.get_extra_info("peercert") or {}
        self.peer_name = common_name(certificate)
        refusal = ""
        if self.tls.revocations is not None:
            shown = presented_serials(self.transport.get_extra_info("ssl_object"))
            refusal = self.tls.revocations.refusal(certificate, shown)
        if refusal:
            fields = {"remote-addr": self.peer_address, "server-name": "", "error": refusal}
            log.warning(f"rejected connection on {self.server.serves} endpoint", extra=fields)
            return False
        if self.tls.allowed is not None and not self.tls.allowed.has(certificate):
            return False
        return self.tls.allows_peer is None or self.tls.allows_peer(certificate)

    def _leave(self) -> None:
        """Remove this object from the server's connections and timers."""
        self.server.connections.pop(self, None)
        if self.timer_tick:
            self.server.disarm(self, self.timer_tick)
            self.timer_tick = 0


class Listener:
    """A listening socket that accepts clients."""

    def __init__(
        self,
        server: RpcServer,
        bound: socket.socket,
        make_protocol: Callable[[], FirstBytes] | ServerTls | None = None,
        context: ssl.SSLContext | ServerTls | None = None,
        *,
        tls: ServerTls | None = None,
        also_tls: ServerTls | None = None,
    ) -> None:
        """Accept clients on `bound`, with `tls`; on a plain listener, clients that start a handshake get `also_tls`.

        `tls` and `also_tls` may be passed in the positions of `make_protocol` and `context`. A caller that passes a
        protocol factory and an SSL context there sets up TLS itself.
        """
        if isinstance(context, ServerTls):
            also_tls, context = context, None
        if make_protocol is None or isinstance(make_protocol, ServerTls):
            tls = tls or make_protocol
            keeper = CertificateKeeper(also_tls) if also_tls is not None and tls is None else None
            context = CertificateKeeper(tls).context if tls is not None else None
            make_protocol = partial(FirstBytes, server, tls, keeper)
        self._server = server
        self._accepter = Accepter(
            bound,
            make_protocol,
            self._is_full,
            tls=context,
            handshake_timeout_s=server.limits.handshake_timeout_s,
            serves=server.serves,
        )
        server.listeners.append(self)

    @property
    def addresses(self) -> list[Any]:
        """The sockets' addresses, as from `getsockname`."""
        return [self._accepter.address]

    @property
    def port(self) -> int:
        """The TCP port, including one chosen by the kernel."""
        port = self.addresses[0][1]
        assert isinstance(port, int)
        return port

    @property
    def arriving(self) -> int:
        """The number of accepted clients that are not connections of the server yet."""
        return len(self._accepter.under_way)

    def close(self) -> None:
        """Accept no more clients; connected ones stay."""
        self._accepter.close()

    def _is_full(self) -> bool:
        server = self._server
        is_full = _sockets_held(server) >= server.limits.connections_max
        if is_full:
            server.limit_log.exceeded(Limit.CONNECTIONS, server.limits.connections_max)
        return is_full


def _sockets_held(server: RpcServer) -> int:
    """The number of sockets that clients use. With TLS on a plain listener a client uses three, see tls_relay."""
    arriving = sum([listener.arriving for listener in server.listeners])
    return len(server.connections) + arriving + 2 * server.relays + len(server.handshakes)
