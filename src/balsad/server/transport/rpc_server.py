"""RPC server: methods, connections, and one write for each connection in an event-loop iteration."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Awaitable, Callable
from typing import Any, Final

from balsad.server.observe.limit_log import LimitLog
from balsad.server.transport.budget import ClientBudget
from balsad.server.transport.call import Call
from balsad.server.transport.http import BodyReader, HttpRequest, HttpResponder
from balsad.server.transport.http1_response import Http1Response
from balsad.server.transport.http2_base import TIME_SLICE_S_MAX, Http2Base
from balsad.server.transport.limits import Limits
from balsad.server.transport.listener import FirstBytes, Listener
from balsad.server.transport.methods import CODE_CANCELED, Fast, Headers, Method, Router
from balsad.server.transport.protocols import Connection, Handle, Scheduler, StreamHandler, Timed
from balsad.server.transport.timers import TICK_S, Timers
from balsad.server.transport.tls.server import ServerTls

HEADER_CACHE_MAX: Final = 1024
ABORT_S: Final = 1.0
DRAIN_S_MAX: Final = 7.0
"""The longest time that a shutdown waits for responses. Source: etcd's default request timeout."""
CLEANUP_S_MAX: Final = 5.0
"""The longest time that a shutdown waits for cancelled calls to clean up, for which they need a quorum."""
FINITE_STREAMS: Final = ("RangeStream", "Snapshot")
"""The streaming methods that end without the client's action."""


def no_http(request: HttpRequest, responder: HttpResponder) -> None:
    """The HTTP handler of a server that has none."""
    responder.respond(404, {"Content-Type": "text/plain; charset=utf-8"}, b"404 page not found\n")


def _is_responding(connection: Connection) -> bool:
    """Whether a part of a response is still to be sent. Idle watches and waiting locks do not count."""
    if not isinstance(connection, Http2Base):
        return False
    for call in connection.streams.values():
        if isinstance(call, Call) and call.headers_sent:
            method = call.headers.method
            if method is not None and (method.factory is None or method.name in FINITE_STREAMS):
                return True
    return connection.paused


class RpcServer:
    """gRPC methods and an HTTP handler, served on any number of listeners."""

    def __init__(
        self,
        *,
        limits: Limits | None = None,
        scheduler: Scheduler | None = None,
        wall_clock: Callable[[], float] = time.time,
        stopwatch: Callable[[], float] = time.monotonic,
        serves: str = "client",
        budget: ClientBudget | None = None,
    ) -> None:
        """`stopwatch` measures time within an event-loop iteration, whose own clock may not advance.

        `serves`: the kind of clients for log lines, "client" or "peer".
        `budget`: a budget shared with other servers; by default the server has its own, of `limits.held_bytes_max`.
        """
        self.limits = limits if limits is not None else Limits()
        self.scheduler = scheduler
        self.wall_clock = wall_clock
        self.stopwatch = stopwatch
        self.serves = serves
        self.http: Callable[[HttpRequest, HttpResponder], None] = no_http
        self.http_begin: Callable[[HttpRequest, Http1Response], BodyReader | int | None] | None = None
        """Called with each request's head.

        Returns a reader for the body's pieces, or the body's maximum size; None if the request already has its
        response.
        """
        self.takes_open_body: Callable[[HttpRequest], bool] | None = None
        """Called with a request's head: whether `http` gets the request, with an `open_body`, before its body ends."""
        self.http2_by: Callable[[asyncio.Transport, bytes], None] | None = None
        """Takes over HTTP/2 connections, with the bytes read so far."""
        self.serves_grpc = True
        self.serves_http = True
        """Whether HTTP is served, as `serves_grpc` for gRPC. Connections with another protocol are closed."""
        self.router = Router()
        self.header_cache: dict[bytes, Headers] = {}
        self.timed_header_cache: dict[bytes, Headers] = {}
        """Like `header_cache`, by blocks without the value of grpc-timeout."""
        self.connections: dict[Connection, None] = {}
        self.held_bytes = 0
        """Bytes that clients have not read yet, and of incomplete messages, on all connections."""
        self.handshakes: set[asyncio.Task[None]] = set()
        """TLS handshakes on plain listeners."""
        self.listeners: list[Listener] = []
        self.relays = 0
        """Number of clients that use TLS on a plain listener."""
        self.taking_turns = 0
        """Number of connections that have too much work for one loop iteration."""
        self.turn_s = TIME_SLICE_S_MAX
        """The time slice of each connection in one iteration."""
        self.draining = False
        self.is_closed = False
        """Whether inner connections are refused, too."""
        self.call_tasks: set[asyncio.Task[None]] = set()
        """The tasks that serve calls. After a cancellation they still clean up: a waiter leaves a lock's queue."""
        self.timers = Timers()
        self._dirty: list[Connection] = []
        """The connections that have output for the next `flush`."""
        self._flush_scheduled = False
        self._timer: Handle | None = None
        """The event loop's one timer for all of `timers`. It is set for `_timer_at`."""
        self._timer_at = 0.0
        self.budget = budget if budget is not None else ClientBudget(self.limits.held_bytes_max, LimitLog())
        self.limit_log = self.budget.limit_log
        self.budget.servers.append(self)

    def unary(
        self,
        path: str,
        handler: Callable[[Call, bytes], None],
        fast: Fast | None = None,
        is_indirect: bool = False,
    ) -> None:
        """Serve a unary method.

        `fast` is called first, without a Call: with the headers, the name in the client's certificate (None on ports
        without certificates) and the message. If it returns bytes, they are the response. Any other result is passed to
        `handler` in `Call.prepared`. Only `handler` can refuse: a RequestError that it raises becomes the status.
        `is_indirect`: the handler calls other methods of this server.
        """
        method, admission = Method(path, handler, fast, None), self.budget.admission
        method.small_lane = admission.small_lane(path, is_indirect)
        method.large_lane = admission.large_indirect if is_indirect else admission.large
        self.router.add(method)
        self._forget_headers()

    def stream(self, path: str, factory: Callable[[Call], StreamHandler], code_when_gone: int = CODE_CANCELED) -> None:
        """Serve a method that streams in either direction."""
        method = Method(path, None, None, factory)
        method.code_when_gone = code_when_gone
        self.router.add(method)
        self._forget_headers()

    @property
    def methods(self) -> list[Method]:
        """All methods with their counters."""
        return list(self.router.methods.values())

    def note_open_calls(self, since: float) -> None:
        """Track open unary calls that were read from `since` on, so that `Method.notify_ends` reports their end."""
        for connection in self.connections:
            if isinstance(connection, Http2Base) and connection.last_read_at >= since:
                for stream in connection.streams.values():
                    if isinstance(stream, Call) and stream.asked is None:
                        stream.asked = stream.message

    async def listen(self, host: str, port: int, tls: ServerTls | None = None) -> Listener:
        """Listen on a TCP port; for 0 the kernel chooses one. Raises OSError, for example if the port is in use."""
        bound = socket.create_server((host, port))
        try:
            return await self.listen_bound(bound, tls)
        except BaseException:
            bound.close()
            raise

    async def listen_bound(
        self, bound: socket.socket, tls: ServerTls | None = None, also_tls: ServerTls | None = None
    ) -> Listener:
        """Listen on a bound socket. On a plain one, clients that use TLS get `also_tls`."""
        if self.scheduler is None:
            self.scheduler = asyncio.get_running_loop()
        return Listener(self, bound, tls=tls, also_tls=also_tls)

    def adopt(self, transport: asyncio.Transport, data: bytes) -> None:
        """Serve a connection that another component accepted, and from which it has read `data`."""
        self.adopt_transport(transport).data_received(data)

    def adopt_transport(self, transport: Any, peer_name: str = "") -> FirstBytes:
        """Serve a client with this certificate name through an asyncio `transport`, which gets its protocol here."""
        first = FirstBytes(self, None)
        first.peer_name = peer_name
        transport.set_protocol(first)
        first.connection_made(transport)
        return first

    async def drain(self, grace_s: float, before_end: Callable[[], Awaitable[None]] | None = None) -> None:
        """Shut down gracefully: GOAWAY, up to `grace_s` seconds for calls in progress, then close.

        While responses are being sent, the grace period is extended, up to DRAIN_S_MAX.
        Close the listeners first. Streams stay open until `before_end` has returned.
        With a grace period, the calls that were cancelled then get up to CLEANUP_S_MAX to clean up.
        """
        loop = asyncio.get_running_loop()
        self.draining = True
        for connection in self._clients():
            connection.drain()
        self.flush()
        stop = loop.time() + grace_s
        latest = loop.time() + max(grace_s, DRAIN_S_MAX)
        while self._clients() and loop.time() < stop:
            await asyncio.sleep(0.01)
            if any(map(_is_responding, self.connections)):
                stop = min(loop.time() + grace_s, latest)
        if before_end is not None:
            await before_end()
        for connection in self._clients():
            connection.abort()
        if grace_s and self.call_tasks:
            await asyncio.wait(list(self.call_tasks), timeout=CLEANUP_S_MAX)
        self.abort()
        stop = loop.time() + ABORT_S
        while self.connections and loop.time() < stop:
            await asyncio.sleep(0)

    def _clients(self) -> list[Connection]:
        """Return the connections, except the inner ones, which the server has made to itself to serve another call."""
        return [connection for connection in self.connections if not connection.is_inner]

    def abort(self) -> None:
        """Drop all connections, with their queued data, and accept no more."""
        self.draining = self.is_closed = True
        for connection in list(self.connections):
            connection.abort()

    def flush(self) -> None:
        """Write the output of all calls, once for each connection."""
        dirty = self._dirty
        while dirty:
            self._dirty = []
            for connection in dirty:
                connection.flush()
            dirty = self._dirty

    # Methods for connections.

    def clock(self) -> Callable[[], float]:
        """The clock of the event loop."""
        assert self.scheduler is not None
        return self.scheduler.time

    def now(self) -> float:
        assert self.scheduler is not None
        return self.scheduler.time()

    def add_dirty(self, connection: Connection) -> None:
        """Flush this connection at the end of the iteration, unless that happens earlier."""
        self._dirty.append(connection)
        if not self._flush_scheduled:
            assert self.scheduler is not None
            self._flush_scheduled = True
            self.scheduler.call_soon(self._flush_soon)

    def remember(self, block: bytes, headers: Headers) -> None:
        """Cache the Headers of a header block."""
        if len(self.header_cache) >= HEADER_CACHE_MAX:
            self.header_cache.clear()
        self.header_cache[block] = headers

    def remember_timed(self, block: bytes, headers: Headers) -> None:
        """Cache the Headers of a header block without its grpc-timeout."""
        if len(self.timed_header_cache) >= HEADER_CACHE_MAX:
            self.timed_header_cache.clear()
        self.timed_header_cache[block] = headers

    def arm(self, item: Timed, delay_s: float) -> int:
        """Call `item.on_timer()` in `delay_s` seconds; returns the argument for `disarm`."""
        tick = self.timers.add(item, self.now(), delay_s)
        if self._timer is None or tick * TICK_S < self._timer_at:
            self._schedule_timer()
        return tick

    def hold(self, size: int) -> None:
        """Add to the number of held bytes, and keep it within its limit."""
        self.held_bytes += size
        self.check_budget()

    def check_budget(self) -> None:
        """Let the budget react to a growth of `held_bytes`."""
        # The budget reacts from half of its limit on, and up to four servers share it: an eighth for each.
        if self.held_bytes > self.limits.held_bytes_max >> 3:
            self.budget.enforce()

    @property
    def is_crowded(self) -> bool:
        """Whether clients have so much unread data that each gets a lower limit."""
        return self.held_bytes > self.limits.crowd_bytes

    def end_relay(self) -> None:
        """Record that a client with TLS on a plain listener has gone."""
        self.relays -= 1

    def disarm(self, item: Timed, tick: int) -> None:
        """Cancel a timer; `tick` is the result of `arm`."""
        self.timers.remove(item, tick)

    def _forget_headers(self) -> None:
        self.header_cache.clear()
        self.timed_header_cache.clear()

    def _flush_soon(self) -> None:
        self._flush_scheduled = False
        self.flush()

    def _schedule_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        due = self.timers.next_due()
        if due is not None:
            assert self.scheduler is not None
            self._timer_at = due
            # The event loop may round down; after waking too early it would have to sleep again.
            self._timer = self.scheduler.call_at(due + 0.001, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        try:
            self.timers.run(self.now())
        finally:
            self._schedule_timer()
