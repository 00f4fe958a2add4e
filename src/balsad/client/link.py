"""Maintains the connection to one endpoint: connect, wait for SETTINGS, monitor, back off, reconnect.

    idle --start--> connecting --SETTINGS--> ready --lost or GOAWAY--> connecting
                        ^----- backoff <-- failed --'

Source: gRPC connection backoff; the keepalive of grpc-go.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from balsad import __version__
from balsad.base.http2_frames import Http2Error
from balsad.client.endpoints import Endpoint
from balsad.client.http2 import ClientConnection
from balsad.client.loops import sleep, wake
from balsad.client.socket_protocol import Wire

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.loop_protocols import Loop

_USER_AGENT: Final = f"balsad/{__version__}"
_BACKOFF_BASE_S: Final = 1.0
_BACKOFF_FACTOR: Final = 1.6
BACKOFF_MAX_S: Final = 120.0
_RECONNECT_BACKOFF_MAX_S: Final = 2.0
"""For an endpoint that has served before: leases and locks depend on noticing its return."""
_CONNECT_TIMEOUT_S: Final = 20.0
_ADDRESS_TIMEOUT_S: Final = 3.0
"""The timeout per address of a name that has several, because one host may be down."""
# etcd sends GOAWAY after more than one ping in 5 s, unless --grpc-keepalive-min-time allows it.
_KEEPALIVE_MIN_S: Final = 5.5
_SILENCE_S: Final = 1.0
"""A server that is silent for this long while calls are waiting is pinged."""


class Link:
    """Keeps one endpoint connected; calls `on_change` when it becomes ready or is lost."""

    def __init__(
        self,
        loop: Loop,
        endpoint: Endpoint,
        *,
        tls: SSLContext | None,
        either_mode: bool,
        keepalive_time_s: float,
        keepalive_timeout_s: float,
        random: Callable[[], float],
        on_change: Callable[[Link], None],
        backoff_max_s: float = BACKOFF_MAX_S,
        pings_idle: bool = False,
        has_other: Callable[[Link], bool] = lambda _: False,
    ) -> None:
        """`pings_idle`: keepalive also while no call waits, which servers must allow.

        `has_other`: whether another endpoint is ready.
        `either_mode`: a loopback endpoint without a scheme is tried both with and without TLS.
        """
        self._has_other = has_other
        self._pings_idle = pings_idle
        self.endpoint = endpoint
        self.is_resting = False
        """The last connection attempt failed, and the link is backing off."""
        self._backoff_max_s = backoff_max_s
        self.wire: Wire | None = None
        self.error: Exception | None = None
        self.was_ready = False
        self._loop = loop
        self._tls = tls
        self._keepalive_time_s = max(keepalive_time_s, _KEEPALIVE_MIN_S) if keepalive_time_s > 0 else 0.0
        self._keepalive_timeout_s = keepalive_timeout_s
        self._random = random
        self._on_change = on_change
        self._changed: Any = None
        """A future that is resolved, and replaced, whenever the state of a wire changes. `_serve` waits for it."""
        self._task: Any = None
        self._draining: list[Wire] = []
        """Earlier connections that take no new calls, but still serve those that have begun."""
        self._secure = endpoint.secure if endpoint.secure is not None else tls is not None
        self._may_switch = either_mode and endpoint.secure is None and endpoint.is_loopback
        """Whether the other mode, with or without TLS, may still be tried. The link switches at most once."""

    @property
    def usable(self) -> bool:
        """Whether a call can begin on it now."""
        return self.wire is not None and self.wire.connection.takes_calls

    def start(self) -> None:
        """Connect, and stay connected until `close`."""
        if self._task is None:
            self._task = self._loop.create_task(self._run())

    def close(self) -> None:
        """Disconnect; calls in progress end."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        wire, self.wire = self.wire, None
        for open_wire in [*self._draining, *([] if wire is None else [wire])]:
            open_wire.close()
        self._draining.clear()
        self.is_resting = False

    def disown(self) -> None:
        """Drop the connections without notifying the server."""
        for wire in [*self._draining, *([] if self.wire is None else [self.wire])]:
            disown = getattr(wire.transport, "disown", None)
            if disown is not None:
                disown()

    async def _run(self) -> None:
        """Connect again and again: at once after a connection that was ready, otherwise after a growing backoff."""
        backoff_s = _BACKOFF_BASE_S
        while True:
            began = self._loop.time()
            served = await self._connect_once()
            if served:
                backoff_s = _BACKOFF_BASE_S
                continue
            if self._may_switch and self._speaks_other_mode():
                # A loopback endpoint without a scheme may or may not use TLS: try the other mode.
                self._secure = not self._secure
                self._may_switch = False
                continue
            jitter = 0.8 + 0.4 * self._random()  # 20% either way
            wait_max_s = min(self._backoff_max_s, _RECONNECT_BACKOFF_MAX_S) if self.was_ready else self._backoff_max_s
            wait = min(backoff_s, wait_max_s) * jitter
            backoff_s = min(backoff_s * _BACKOFF_FACTOR, wait_max_s)
            self.is_resting = True
            self._on_change(self)
            await sleep(self._loop, max(0.0, wait - (self._loop.time() - began)))
            self.is_resting = False

    def _speaks_other_mode(self) -> bool:
        """Whether the last attempt failed as it does when one side speaks TLS and the other does not."""
        if isinstance(self.error, ConnectionRefusedError | TimeoutError):
            return False
        if not self._secure:
            return True
        from ssl import SSLCertVerificationError, SSLError

        if isinstance(self.error, SSLCertVerificationError):
            return False
        return isinstance(self.error, SSLError | ConnectionError | Http2Error)

    async def _connect_once(self) -> bool:
        """Run one connection until it ends. Returns False if it never became ready."""
        self._changed = self._loop.create_future()
        try:
            wire = await self._open_any()
        except (OSError, ValueError, OverflowError) as error:
            self.error = error
            return False
        return await self._serve(wire)

    async def _open_any(self) -> Wire:
        """Connect to the first address of the endpoint's name that responds. Raises OSError and others."""
        host = self.endpoint.host
        hosts = [host]
        is_dns_name = bool(host) and ":" not in host and not host[-1].isdigit()
        if is_dns_name and self.endpoint.port:
            look_up = partial(self._loop.getaddrinfo, host, self.endpoint.port, type=socket.SOCK_STREAM)
            resolved = await self._within(_CONNECT_TIMEOUT_S, look_up)
            hosts = list(dict.fromkeys(str(socket_address[0]) for *_, socket_address in resolved))
        error: Exception = OSError(f"no address for {host!r}")
        for candidate in hosts:
            try:
                limit_s = _CONNECT_TIMEOUT_S if len(hosts) == 1 else _ADDRESS_TIMEOUT_S
                wire: Wire = await self._within(limit_s, partial(self._open_socket, candidate))
                return wire
            except OSError as failed:
                error = failed
        raise error

    async def _within(self, seconds: float, work: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        """The result of `work`. Raises its errors, and TimeoutError."""
        outcome = self._loop.create_future()
        task = self._loop.create_task(_store_outcome(outcome, work))
        timer = self._loop.call_later(seconds, _settle, outcome, None, TimeoutError("connect timed out"))
        try:
            return await outcome
        finally:
            timer.cancel()
            if not task.done():
                task.cancel()

    async def _open_socket(self, host: str) -> Wire:
        """Connect to the address `host`, or to the endpoint's Unix socket, and complete the TLS handshake if any."""
        endpoint = self.endpoint
        context = self._context() if self._secure else None
        scheme = "https" if self._secure else "http"

        def make() -> Wire:
            connection = ClientConnection(scheme=scheme, authority=endpoint.authority, user_agent=_USER_AGENT)
            return Wire(self._loop, connection, self._on_wire_change, endpoint.text)

        name = endpoint.server_name if self._secure else None
        wire: Wire
        if endpoint.path:
            _, wire = await self._loop.create_unix_connection(make, endpoint.path, ssl=context, server_hostname=name)
        elif not endpoint.port:
            raise OSError(f"address {endpoint.authority}: missing port in address, or it is not 1 to 65535")
        else:
            _, wire = await self._loop.create_connection(make, host, endpoint.port, ssl=context, server_hostname=name)
        return wire

    def _context(self) -> SSLContext:
        if self._tls is None:
            from balsad.client.tls import client_context

            # An endpoint without a scheme does not require TLS: on loopback, unverified TLS is no worse than the plain
            # connection that was intended. https:// is verified.
            self._tls = client_context(insecure_skip_verify=self.endpoint.secure is None)
        return self._tls

    def _give_up(self) -> None:
        """End a connection whose HTTP/2 handshake has timed out."""
        wire = self.wire
        if wire is not None and not wire.connection.ready:
            wire.fail(TimeoutError("the server did not complete the HTTP/2 handshake (no SETTINGS frame)"))

    def _on_wire_change(self, wire: Wire) -> None:
        """Wake `_serve`, and call `on_change` if the wire is the current one."""
        changed, self._changed = self._changed, self._loop.create_future()
        wake(changed)
        if wire is self.wire:
            if wire.connection.ready:
                self.was_ready = True
            self._on_change(self)

    async def _serve(self, wire: Wire) -> bool:
        """Use a new connection until it closes or drains. Returns whether to reconnect without a backoff."""
        connection = wire.connection
        self.wire = wire
        timer = self._loop.call_later(_CONNECT_TIMEOUT_S, self._give_up)
        keepalive_task = self._loop.create_task(self._keep_alive(wire)) if self._keepalive_time_s else None
        ready = connection.ready
        if ready:
            timer.cancel()
            self._on_wire_change(wire)
        try:
            while not connection.closed:
                if connection.ready and not ready:
                    ready = True
                    timer.cancel()  # a loop with a timer reads the clock in every iteration
                if connection.draining:
                    # Its calls end on it while the next connection serves new ones.
                    self.wire = None
                    self._draining = [other for other in self._draining if not other.connection.closed] + [wire]
                    return True
                await self._changed
        finally:
            timer.cancel()
            # Otherwise the task continues: to guard a draining connection, or to double its interval after too many
            # pings.
            if keepalive_task is not None and connection.closed and not connection.pings_too_often:
                keepalive_task.cancel()
        self.error = wire.error or ConnectionResetError("the server closed the connection")
        if self.wire is wire:
            self.wire = None
        self._on_change(self)
        return ready

    async def _keep_alive(self, wire: Wire) -> None:
        """Ping while calls wait and nothing arrives; a server that does not respond is considered down."""
        connection = wire.connection
        pinged_at = float("-inf")
        while not connection.closed:
            seen = connection.bytes_received
            await sleep(self._loop, min(_SILENCE_S, self._keepalive_time_s))
            if connection.closed or connection.bytes_received != seen:
                continue
            if not connection.active and not self._pings_idle:
                continue
            if self._loop.time() < pinged_at + self._keepalive_time_s:
                continue
            pinged_at = self._loop.time()
            connection.ping()
            wire.flush()
            if await self._is_unresponsive(wire, seen, pinged_at):
                wire.fail(TimeoutError("keepalive ping failed"))
        if connection.pings_too_often:
            self._keepalive_time_s *= 2

    async def _is_unresponsive(self, wire: Wire, seen: int, since: float) -> bool:
        """Whether the server fails to acknowledge a ping in time. The timeout is halved if another endpoint is
        ready.

        `since` is the time of the ping, and `seen` is `bytes_received` at that time. Any further byte counts as a
        response.
        """
        connection = wire.connection
        while connection.bytes_received == seen and not connection.closed:
            waited = self._loop.time() - since
            if waited >= self._keepalive_timeout_s / (2 if self._has_other(self) else 1):
                # If this process was paused, the data that arrived meanwhile is read in the next loop iteration.
                await sleep(self._loop, 0.0)
                return connection.bytes_received == seen and not connection.closed
            if waited >= _SILENCE_S / 2:
                wire.doubt()
            await sleep(self._loop, _SILENCE_S / 2)
        return False


async def _store_outcome(outcome: Any, work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
    """Resolve `outcome` with the result of `work`. A connection that arrives too late is closed."""
    # `work` is no coroutine: this task may end before it begins, and Python would warn of one that was never awaited.
    try:
        value = await work()
    except (OSError, ValueError, OverflowError) as error:
        _settle(outcome, None, error)
        return
    if outcome.done() and isinstance(value, Wire):
        value.close()
    _settle(outcome, value, None)


def _settle(outcome: Any, value: Wire | None, error: Exception | None) -> None:
    """Resolve a future with a value or an error, unless it is already resolved."""
    if outcome.done():
        return
    if error is not None:
        outcome.set_exception(error)
    else:
        outcome.set_result(value)
