"""Keeps all endpoints connected, and chooses the connection for each call, round-robin.

A `Link` keeps one endpoint connected, and a `Wire` is its current connection. A wire is doubtful while a response on it
is overdue; calls then prefer another one.

Source: grpc-go's round robin.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from balsad.client.endpoints import Endpoint
from balsad.client.grpc_status import UNAVAILABLE
from balsad.client.link import BACKOFF_MAX_S, Link
from balsad.client.loops import sleep, wake

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.errors import CallTimeoutError
    from balsad.client.loop_protocols import Handle, Loop
    from balsad.client.rpc_stream import RpcStream
    from balsad.client.socket_protocol import Wire
    from balsad.errors import RequestError

_OUTAGE_WARNING_S: Final = 5.0


class Waiters:
    """Tasks that wait for one event, each until its own deadline."""

    __slots__ = ("_futures",)

    def __init__(self) -> None:
        self._futures: dict[Any, None] = {}  # an ordered set

    async def wait(self, loop: Loop, deadline: float | None) -> None:
        """Return after the next `wake_all`, or at the deadline."""
        future = loop.create_future()
        self._futures[future] = None
        timer = None if deadline is None else loop.call_later(max(0.0, deadline - loop.time()), wake, future)
        try:
            await future
        finally:
            if timer is not None:
                timer.cancel()
            self._futures.pop(future, None)

    def wake_all(self) -> None:
        futures, self._futures = self._futures, {}
        for future in futures:
            wake(future)


class Balancer:
    """The connections to all endpoints. Deadlines are times of the loop's clock."""

    waits_for_connection = True
    """If False, a call fails as soon as no endpoint can be reached, as gRPC's calls do by default."""

    def __init__(
        self,
        loop: Loop,
        endpoints: Sequence[str],
        *,
        tls: SSLContext | None = None,
        either_mode: bool = False,
        server_name: str = "",
        keepalive_time_s: float = 6.0,
        keepalive_timeout_s: float = 6.0,
        random: Callable[[], float],
        backoff_max_s: float = BACKOFF_MAX_S,
        pings_idle: bool = False,
    ) -> None:
        self.loop = loop
        # Add details to etcd's error texts, and log outages. Tools with messages of their own turn this off.
        self.explains = True
        self._outage_timer: Handle | None = None
        self._outage_logged = False
        self._pings_idle = pings_idle
        self._backoff_max_s = backoff_max_s
        self._random = random
        self._closed = False
        # Woken when a link becomes usable or backs off, and when the balancer closes.
        self._waiters = Waiters()
        self._tls = tls
        self._either_mode = either_mode
        self._server_name = server_name
        self._keepalive_time_s = keepalive_time_s
        self._keepalive_timeout_s = keepalive_timeout_s
        # Replaced by a new list when the endpoints change.
        self.links: list[Link] = [self._make_link(text) for text in endpoints]
        self._link_index = -1
        self._started = False

    def _make_link(self, text: str) -> Link:
        return Link(
            self.loop,
            Endpoint(text, self._server_name),
            tls=self._tls,
            either_mode=self._either_mode,
            keepalive_time_s=self._keepalive_time_s,
            keepalive_timeout_s=self._keepalive_timeout_s,
            random=self._random,
            on_change=self._on_link_change,
            backoff_max_s=self._backoff_max_s,
            pings_idle=self._pings_idle,
            has_other=self._has_other,
        )

    @property
    def endpoints(self) -> list[str]:
        return [link.endpoint.text for link in self.links]

    def set_endpoints(self, endpoints: Sequence[str]) -> None:
        """Use these endpoints from now on; existing ones keep their connection."""
        kept = {link.endpoint.text: link for link in self.links}
        links = [kept.pop(text) if text in kept else self._make_link(text) for text in endpoints]
        self.links = links
        for link in kept.values():
            link.close()
        if self._started:
            for link in links:
                link.start()

    def start_over(self, loop: Loop) -> None:
        """Reconnect on another loop; the existing connections belong to the parent process."""
        for link in self.links:
            link.disown()
        self.loop, self._waiters = loop, Waiters()
        self._outage_timer, self._outage_logged, self._started = None, False, False
        self.links = [self._make_link(text) for text in self.endpoints]

    @property
    def was_ready(self) -> bool:
        """Whether any endpoint has ever responded."""
        return any(link.was_ready for link in self.links)

    @property
    def last_error(self) -> Exception | None:
        """A readable error for an unreachable endpoint."""
        return next((link.error for link in self.links if link.error is not None), None)

    def close(self) -> None:
        """Disconnect; calls in progress fail."""
        self._closed = True
        if self._outage_timer is not None:
            self._outage_timer.cancel()
        for link in self.links:
            link.close()
        self._waiters.wake_all()

    def disconnect(self) -> None:
        """Close the connections, while no call is in progress. The next call opens them again."""
        self._started = False
        for link in self.links:
            link.close()
        if self._outage_timer is not None:
            self._outage_timer.cancel()
            self._outage_timer = None

    # ---- choosing a connection

    def start(self) -> None:
        """Connect to all endpoints; the first call would do so as well."""
        if not self._started:
            self._started = True
            self._link_index = int(self._random() * len(self.links))
            for link in self.links:
                link.start()
            self._watch_outage()

    def ready_wire(self) -> Wire | None:
        """A connection on which a call can begin now, chosen round-robin."""
        links = self.links
        count = len(links)
        if count == 1:
            wire = links[0].wire
            return wire if wire is not None and wire.connection.takes_calls else None
        doubtful = None
        for step in range(1, count + 1):
            link = links[(self._link_index + step) % count]
            wire = link.wire
            if wire is not None and link.usable:
                if not wire.is_doubtful:
                    self._link_index = (self._link_index + step) % count
                    return wire
                doubtful = doubtful or wire
        return doubtful

    def _has_other(self, link: Link) -> bool:
        """Whether another endpoint is ready and responsive."""
        others = [other.wire for other in self.links if other is not link and other.usable]
        return any(wire is not None and not wire.is_doubtful for wire in others)

    def leave(self, stream: RpcStream) -> bool:
        """Send new calls elsewhere, as this stream's member is unresponsive. False if there is no other endpoint."""
        link = next((candidate for candidate in self.links if candidate.wire is stream.wire), None)
        if link is None or not self._has_other(link):
            return False
        stream.wire.doubt()
        return True

    @property
    def is_ready(self) -> bool:
        """A call can begin now."""
        return self.links[0].usable or any(link.usable for link in self.links)

    @property
    def is_resting(self) -> bool:
        """No endpoint is reachable, and no connection attempt is in progress."""
        return all(link.is_resting for link in self.links)

    async def wire(self, deadline: float | None = None) -> Wire | None:
        """A connection that is ready, or None as soon as no endpoint can be reached. Raises RequestError."""
        return await self._find(deadline, waits_out_backoff=False)

    async def _pick(self, deadline: float | None) -> Wire:
        """A connection that is ready, chosen round-robin. Raises RequestError."""
        wire = await self._find(deadline, waits_out_backoff=self.waits_for_connection)
        if wire is None:
            from balsad.client.errors import RpcError

            raise RpcError(UNAVAILABLE, f"no connection to {self._why_unreachable()}")
        return wire

    async def _find(self, deadline: float | None, *, waits_out_backoff: bool) -> Wire | None:
        """Wait for a ready connection. Unless `waits_out_backoff`, return None while all endpoints are backing off."""
        self.start()
        while True:
            if self._closed:
                from balsad.client.errors import ClientClosedError

                raise ClientClosedError
            wire = self.ready_wire()
            if wire is not None:
                return wire
            if not waits_out_backoff and self.is_resting:
                return None
            if deadline is not None and self.loop.time() >= deadline:
                raise self.timeout_error()
            await self._waiters.wait(self.loop, deadline)

    def _on_link_change(self, link: Link) -> None:
        if link.usable or link.is_resting:
            self._waiters.wake_all()
        self._watch_outage()

    def _watch_outage(self) -> None:
        """Log why no endpoint is reachable once the outage has lasted a while, and log its end."""
        if any(link.usable for link in self.links):
            if self._outage_timer is not None:
                self._outage_timer.cancel()
                self._outage_timer = None
            if self._outage_logged:
                self._outage_logged = False
                self._log("info", "reconnected")
        elif self._outage_timer is None and not self._closed and self.explains:
            self._outage_timer = self.loop.call_later(_OUTAGE_WARNING_S, self._log_outage)

    def _log_outage(self) -> None:
        if self.explains and not self._closed:
            self._outage_logged = True
            self._log("warning", f"no connection for {_OUTAGE_WARNING_S:g} s, still trying: {self._why_unreachable()}")

    def _log(self, level: str, text: str) -> None:
        import logging

        getattr(logging.getLogger("balsad.client"), level)(text)

    def _why_unreachable(self) -> str:
        """Each endpoint with the reason why it is unreachable."""
        from balsad.client.errors import words_of

        return "; ".join(
            f"{link.endpoint.text}: {'no response yet' if link.error is None else words_of(link.error)}"
            for link in self.links
        )

    async def pause(self, seconds: float, deadline: float | None, text: str) -> None:
        """Sleep before a retry. If the deadline passes, raise CallTimeoutError that quotes the last error's `text`."""
        if deadline is not None:
            seconds = min(seconds, max(0.0, deadline - self.loop.time()))
        await sleep(self.loop, seconds)
        if deadline is not None and self.loop.time() >= deadline:
            raise self.timeout_error(f"retried until the timeout: {text}")

    def expired(self, reason: str, *, was_sent: bool) -> CallTimeoutError:
        """Build a timeout error. `was_sent` is False if the request is known not to have been applied."""
        from balsad.client.errors import CallTimeoutError

        error = CallTimeoutError()
        error.was_sent = was_sent
        if self.explains:
            error.reason = reason
        return error

    def timeout_error(self, reason: str = "") -> RequestError:
        """The error for a call that timed out between two attempts; without a `reason`, for lack of a connection."""
        error = self.expired(reason or f"no connection to {self._why_unreachable()}", was_sent=bool(reason))
        broken = next((link for link in self.links if link.error is not None), None)
        if broken is not None:
            error.__cause__, error.endpoint = broken.error, broken.endpoint.text
        return error
