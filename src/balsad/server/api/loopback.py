"""Loopback: gRPC connections of the server to itself, without sockets.

The gateway, locks and elections use it. As in etcd, their calls pass the same checks and counters as those of other
clients.
"""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote

from balsad import __version__
from balsad.client.channel import Channel
from balsad.client.http2 import ClientConnection
from balsad.client.socket_protocol import Wire
from balsad.client.stream import Stream
from balsad.server.transport.call import Call
from balsad.server.transport.rpc_server import RpcServer

if TYPE_CHECKING:
    from balsad.client.loop_protocols import StreamHandler
    from balsad.server.transport.admission import Ticket
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.methods import Headers

_USER_AGENT: Final = f"grpc-gateway balsad/{__version__}"
# Bytes that may be in flight to a client that does not read.
_STREAM_WINDOW: Final = 64 << 10
# If too much is unread, a connection is closed with all its calls. So the number of calls on one is limited.
_CALLS_MAX: Final = 256
GATEWAY: Final = "\0gateway"
"""The peer address of the JSON gateway, which no socket can have. The metadata of its calls name the real client."""
GATEWAY_ADDRESS: Final = b"balsad-client-address"
GATEWAY_CERTIFICATE: Final = b"balsad-client-certificate"


class _End:
    """One end of a pipe, as an asyncio transport. Data arrives at the other end in the next event-loop iteration.

    `protocol` receives what the `other` end writes: it is a `Wire` at the client's end, and the server's connection at
    the other. The server reads `is_loopback` and `is_inner` (see `Loopback`), and takes `address` for the client's.
    """

    is_loopback = True

    def __init__(self, address: str = "", is_inner: bool = False) -> None:
        self.is_inner = is_inner
        self.protocol: Any = None
        self._address = address
        self.other: _End | None = None
        self._loop = asyncio.get_running_loop()
        self._written: list[bytes] = []
        self._is_due = False
        self._is_closing = False

    def write(self, data: bytes) -> None:
        if self._is_closing:
            return
        self._written.append(bytes(data))
        if not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._deliver)

    def writelines(self, pieces: list[bytes]) -> None:
        self.write(b"".join(pieces))

    def _deliver(self) -> None:
        """Pass all that was written since the last delivery to the other end's protocol."""
        self._is_due = False
        data = b"".join(self._written)
        self._written.clear()
        other = self.other
        if other is not None and data and not other._is_closing:
            other.protocol.data_received(data)

    def close(self) -> None:
        self._close()
        if self.other is not None:
            self.other._close()

    abort = close

    def _close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._loop.call_soon(self._lose)

    def _lose(self) -> None:
        """Report the closed connection to the protocol, and break the reference cycles."""
        protocol, self.protocol, self.other = self.protocol, None, None
        protocol.connection_lost(None)

    def is_closing(self) -> bool:
        return self._is_closing

    def set_protocol(self, protocol: Any) -> None:
        self.protocol = protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peername" and self._address:
            return self._address
        return default

    def get_write_buffer_size(self) -> int:
        return sum(map(len, self._written))

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Nothing to do: HTTP/2's windows limit the data in flight."""

    def pause_reading(self) -> None:
        """See set_write_buffer_limits."""

    def resume_reading(self) -> None:
        """See set_write_buffer_limits."""


class Loopback:
    """Calls this server's own methods. It makes a new connection when all others have the maximum number of calls."""

    def __init__(
        self, server: RpcServer, peer_name: str = "", peer_address: str = "", *, is_inner: bool = False
    ) -> None:
        """`peer_name` and `peer_address`: certificate's name and address of the client for which the calls are made.

        `is_inner`: the calls serve another call, so their connections stay open during a shutdown.
        """
        self._is_inner = is_inner
        self._server = server
        self._peer_name = peer_name
        self._peer_address = peer_address
        self._wires: list[Wire] = []

    def open(self, method: str, metadata: tuple[tuple[str, str], ...], handler: StreamHandler) -> Stream:
        """Begin a call; `flush` sends what was written to it."""
        return self.wire().connection.open(method, metadata, handler)

    def wire(self) -> Wire:
        """A connection that can take another call."""
        for wire in self._wires:
            connection = wire.connection
            if connection.active < _CALLS_MAX and not connection.closed and not connection.draining:
                return wire
        self._wires = [wire for wire in self._wires if not wire.connection.closed]
        self._wires.append(self._connect())
        return self._wires[-1]

    def close(self) -> None:
        for wire in self._wires:
            wire.close()

    def flush(self) -> None:
        for wire in self._wires:
            wire.flush_soon()

    def _connect(self) -> Wire:
        """Create a pipe, with a client connection at one end and the server at the other."""
        connection = ClientConnection(
            scheme="http", authority="localhost", user_agent=_USER_AGENT, stream_window=_STREAM_WINDOW
        )
        wire = Wire(asyncio.get_running_loop(), connection, _ignore)
        client_end, server_end = _End(), _End(self._peer_address, self._is_inner)
        client_end.other, server_end.other = server_end, client_end
        client_end.protocol = wire
        self._server.adopt_transport(server_end, self._peer_name)
        wire.connection_made(client_end)
        return wire


def client_of(call: Call) -> tuple[str, str]:
    """Address and certificate's name of the real client, also for calls through the JSON gateway."""
    return client_on(call.connection, call.headers)


def client_on(connection: Http2Base, headers: Headers) -> tuple[str, str]:
    """`client_of` for a request that has no Call."""
    if connection.peer_address != GATEWAY:
        return connection.peer_address, connection.peer_name
    metadata = headers.metadata
    address, name = metadata.get(GATEWAY_ADDRESS, b""), metadata.get(GATEWAY_CERTIFICATE, b"")
    return address.decode("utf-8", "replace"), unquote(name.decode("ascii", "replace"))


def is_inner(call: Call) -> bool:
    """Whether this server makes the call itself, for a lock, an election or its HTTP endpoints.

    This is wider than `Loopback`'s `is_inner`: it holds for every loopback call except those of the JSON gateway.
    """
    return isinstance(call.connection.sink, _End) and call.peer_address != GATEWAY


class HttpCaller:
    """Base of the stream handlers whose call serves an HTTP request."""

    small_ticket: Ticket | None = None
    """The HTTP request's place in a lane of `transport.admission`, if it is a small request."""


def release_waiter(call: Call) -> None:
    """Free the admission slot of a small call that may now wait for any time, and that of its HTTP request, if any."""
    call.release_if_small()
    end = call.connection.sink
    if isinstance(end, _End) and end.other is not None and not end.is_closing():
        # Find the handler of the same stream at the client's end of the pipe. For the gateway, it has the HTTP ticket.
        caller = end.other.protocol.connection.stream_handler(call.stream_id)
        if isinstance(caller, HttpCaller) and caller.small_ticket is not None:
            caller.small_ticket.release()


def _ignore(_: Wire) -> None:
    pass


class LoopbackChannel(Channel):
    """A channel with which a `Client` calls this server without a socket."""

    def __init__(self, loopback: Loopback, token: str = "") -> None:
        super().__init__(asyncio.get_running_loop(), [], random=random.random)
        self.token = token
        self._loopback = loopback

    async def _pick(self, deadline: float | None) -> Wire:
        return self._loopback.wire()

    async def wire(self, deadline: float | None = None) -> Wire | None:
        return self._loopback.wire()

    def close(self) -> None:
        super().close()
        self._loopback.close()
