"""Routes calls over several endpoints: connection choice, retries and auth tokens.

Unary calls and streams wait until some endpoint is ready, or they time out. Endpoints are used round-robin. `resending`
has the rules for sending a call again.

A `Link` keeps one endpoint connected, and a `Wire` is its current connection. A wire is doubtful while a response on it
is overdue; calls then prefer another one.

Source: etcd client/v3 retry_interceptor.go, retry.go; grpc-go's round robin.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from balsad.client.codec import Message
from balsad.client.encoding import M, decode, encode
from balsad.client.endpoints import Endpoint
from balsad.client.grpc_status import (
    DEADLINE_EXCEEDED,
    DEADLINE_TEXT,
    INTERNAL,
    OK,
    RESOURCE_EXHAUSTED,
    Status,
    timeout_text,
)
from balsad.client.header_blocks import Metadata
from balsad.client.link import BACKOFF_MAX_S, Link
from balsad.client.loops import sleep, wake
from balsad.client.overdue import Overdue
from balsad.client.resending import (
    BAD_TOKEN,
    LOCAL_SERVICES,
    NO_LEADER,
    NO_USER,
    OLD_USERS,
    Attempts,
    LeaderWait,
    may_resend,
)
from balsad.client.rpc_stream import RpcStream, at_deadline, error_of_status

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.errors import CallTimeoutError
    from balsad.client.loop_protocols import Handle, Loop
    from balsad.client.namespace import Namespace
    from balsad.client.socket_protocol import Wire
    from balsad.client.stream import Reply
    from balsad.errors import RequestError

API_VERSION: Final = "3.5"
_RETRY_WAIT_S: Final = 0.025
_RETRY_JITTER: Final = 0.10
_LOGINS_MAX: Final = 20
_TOKEN_SPREADS_S: Final = 0.5
"""Time for a new token to reach all members. Renewing it sooner would always produce a token that is too new."""
_AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"
_FOREVER: Final = float("inf")
_TIMEOUT_S_MAX: Final = 1e9
"""The longest timeout that is sent to a server, about 30 years."""
_OUTAGE_WARNING_S: Final = 5.0
_METADATA: Final = (("client-api-version", API_VERSION),)
_LEADER_METADATA: Final = (*_METADATA, ("hasleader", "true"))


class LoginHistory:
    """Shared by the clients of a tool that asks one cluster many questions, also while that has no leader.

    A login goes through the log, so it waits for a leader. After one has waited in vain, the next ones fail at once
    while there is none.
    """

    __slots__ = ("has_timed_out",)

    def __init__(self) -> None:
        self.has_timed_out = False


class Channel:
    """Connections to all endpoints, and the calls on them. Deadlines are times of the loop's clock."""

    attempts_max = 100
    """For a request that may be repeated."""
    holds_writes = True
    """While a member has no leader, writes wait here instead of in the member."""
    namespace: Namespace | None = None
    """Applied by the services that use this channel: keys, watches and leases."""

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
        # The default timeout of a unary call.
        self.timeout_s: float | None = None
        # Add details to etcd's error texts, and log outages. Tools with messages of their own turn this off.
        self.explains = True
        self._outage_timer: Handle | None = None
        self._outage_logged = False
        self._pings_idle = pings_idle
        self._backoff_max_s = backoff_max_s
        self.token = ""
        # Fetches a token by the given deadline; None for a client without a user.
        self.authenticate: Callable[[float | None], Any] | None = None
        # The next call must fetch a token first.
        self.lacks_token = False
        # When the token was fetched; -1 if that is unknown, or the token is known to be outdated.
        self.token_at = -1.0
        self.login_history: LoginHistory | None = None
        self._is_logging_in = False
        # Called for each failed attempt of a unary call, with its number from 0, its status and its endpoint.
        self.on_failure: Callable[[int, Status, str], None] | None = None
        # In bytes; 0 leaves it to the server.
        self.request_bytes_max = 0
        self.response_bytes_max = 0
        self._random = random
        self._closed = False
        self._waiters: deque[Any] = deque()
        self._tls = tls
        self._either_mode = either_mode
        self._server_name = server_name
        self._keepalive_time_s = keepalive_time_s
        self._keepalive_timeout_s = keepalive_timeout_s
        self._overdue = Overdue(loop)
        self._leader_wait = LeaderWait(loop)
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

    def twin(self, loop: Loop) -> Channel:
        """A channel like this one, with its present token and limits, on another event loop."""
        channel = Channel(
            loop,
            self.endpoints,
            tls=self._tls,
            either_mode=self._either_mode,
            server_name=self._server_name,
            keepalive_time_s=self._keepalive_time_s,
            keepalive_timeout_s=self._keepalive_timeout_s,
            random=self._random,
            backoff_max_s=self._backoff_max_s,
            pings_idle=self._pings_idle,
        )
        channel.timeout_s, channel.explains, channel.token = self.timeout_s, self.explains, self.token
        channel.request_bytes_max, channel.response_bytes_max = self.request_bytes_max, self.response_bytes_max
        channel.on_failure, channel.namespace = self.on_failure, self.namespace
        return channel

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
        self.loop, self._overdue, self._waiters = loop, Overdue(loop), deque()
        self._leader_wait = LeaderWait(loop)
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
        self._overdue.close()
        for link in self.links:
            link.close()
        self._wake_waiters()
        self._leader_wait.release_all()

    def deadline(self, timeout: float | None) -> float | None:
        """The deadline of a unary call; without `timeout`, the client's default applies."""
        if timeout is None:
            timeout = self.timeout_s
            if timeout is None:
                return None
        return self.stream_deadline(timeout)

    def stream_deadline(self, timeout: float | None) -> float | None:
        """The deadline of a streaming call; without a `timeout` of its own it has none."""
        return None if timeout is None or timeout == _FOREVER else self.loop.time() + timeout

    def call(
        self, name: str, request: Message, kind: type[M], timeout: float | None, *, repeatable: bool = False
    ) -> Coroutine[Any, Any, M]:
        """`unary` for a method of etcd's services, such as "Cluster/MemberList"."""
        path = f"/etcdserverpb.{name}"
        return self.unary(path, request, kind, deadline=self.deadline(timeout), repeatable=repeatable)

    async def unary(
        self,
        path: str,
        request: Message | bytes,
        kind: type[M],
        *,
        deadline: float | None = None,
        repeatable: bool = False,
        require_leader: bool = False,
    ) -> M:
        """One request, encoded or not, and one response. `repeatable`: it may be applied twice. Raises RequestError."""
        data = request if isinstance(request, bytes) else encode(request)
        if self.request_bytes_max and len(data) > self.request_bytes_max:
            status = too_large("send", len(data), self.request_bytes_max)
            if self.on_failure is not None:
                self.on_failure(0, status, "")
            raise self._refusal(status, path, None)
        if self.lacks_token and not self.token and self.authenticate is not None and path != _AUTHENTICATE:
            await self._log_in(deadline)
        is_write = not (repeatable or path.startswith(LOCAL_SERVICES))
        waits_for_leader = is_write and not require_leader and self.holds_writes  # resent after a "no leader" refusal
        attempts: Attempts | None = None
        while True:
            wire = self.ready_wire() or await self._pick(deadline)
            metadata = self._metadata(deadline, require_leader or waits_for_leader)
            connection = wire.connection
            reply = connection.ask(path, metadata, data)
            if not wire.flush_due:
                wire.flush_soon()
            if deadline is not None:
                received_before = connection.bytes_received
                self._overdue.expect(reply, deadline)
            try:
                await reply
            except BaseException:
                connection.cancel(reply)
                wire.flush_soon()
                raise
            finally:
                if deadline is not None:
                    self._overdue.forget(reply)
            response, ended = reply.answer, reply.status
            assert ended is not None, "a task resumes when its reply has ended"
            if attempts is not None and attempts.leaderless and ended.text != NO_LEADER:  # a leader may be back
                self._leader_wait.release_all()
            if ended.code == OK and response is not None:
                if not self.response_bytes_max or len(response) <= self.response_bytes_max:
                    return decode(kind, response)
            if ended.code == DEADLINE_EXCEEDED:
                connection.cancel(reply)
                wire.flush_soon()
                if deadline is not None and connection.bytes_received == received_before:  # the server was silent
                    wire.doubt()
            attempts = attempts or Attempts()
            await self._handle_failure(attempts, reply, wire, path, deadline, repeatable, waits_for_leader)

    async def stream(
        self,
        path: str,
        *,
        deadline: float | None = None,
        require_leader: bool = False,
    ) -> RpcStream:
        """Open a streaming call. Raises RequestError when no endpoint is ready in time."""
        if self.authenticate is not None and self.loop.time() - self.token_at > _TOKEN_SPREADS_S:
            await self._log_in(deadline)
        wire = await self._pick(deadline)
        call = RpcStream(self.loop, wire)
        call._stream = wire.connection.open(path, self._metadata(deadline, require_leader), call)
        wire.flush_soon()
        if deadline is not None:
            call._deadline = deadline
            call._timer = self.loop.call_later(max(0.0, deadline - self.loop.time()), call._expire)
        return call

    # ---- one attempt

    async def _handle_failure(
        self,
        attempts: Attempts,
        reply: Reply,
        wire: Wire,
        path: str,
        deadline: float | None,
        repeatable: bool,
        waits_for_leader: bool,
    ) -> None:
        """Handle a failed attempt: return when it is time to retry, or raise the call's error."""
        assert reply.status is not None
        status, response = at_deadline(reply.status, deadline, self.loop), reply.answer
        if status.code == OK:
            if response is None:
                raise error_of_status(Status(INTERNAL, "the server ended the call without a response"))
            status = too_large("received", len(response), self.response_bytes_max)
        if waits_for_leader and status.text == NO_LEADER:
            attempts.leaderless += 1
            if attempts.leaderless >= len(self.links):  # until then, the next endpoint may have one
                await self._leader_wait.wait(deadline)
            if deadline is not None and self.loop.time() >= deadline:
                self._report(attempts, Status(DEADLINE_EXCEEDED, DEADLINE_TEXT), wire)
                raise self._expired(f"{wire.endpoint} has no leader; nothing was written", was_sent=False)
            return
        if status.unprocessed:  # the server never began the call, so even a write can be sent again
            return
        self._report(attempts, status, wire)
        if status.text in (BAD_TOKEN, OLD_USERS, NO_USER) and path != _AUTHENTICATE:
            if await self._log_in_again(attempts, status, deadline):
                return
        attempts.failed += 1
        is_late = status.code == DEADLINE_EXCEEDED and deadline is not None and self.loop.time() >= deadline
        is_final = is_late or attempts.failed >= self.attempts_max
        if is_final or not may_resend(status, repeatable=repeatable, endpoint_count=len(self.links)):
            raise self._refusal(status, path, wire)
        # As in etcd's client, pause only after a quorum of the endpoints was tried.
        quorum = len(self.links) // 2 + 1
        if attempts.failed % quorum == 0:
            await self._pause(_RETRY_WAIT_S * (1 + _RETRY_JITTER * (2 * self._random() - 1)), deadline, status)

    def _report(self, attempts: Attempts, status: Status, wire: Wire) -> None:
        if self.on_failure is not None:
            self.on_failure(attempts.heard, status, wire.endpoint)
            attempts.heard += 1

    async def _log_in_again(self, attempts: Attempts, status: Status, deadline: float | None) -> bool:
        """Whether the call may succeed with a new token or, with certificate authentication, on a plain retry."""
        may_retry_without_login = not self.token and status.text == OLD_USERS
        if self.authenticate is None and not may_retry_without_login:
            return False
        if attempts.logins >= _LOGINS_MAX:
            return False
        if attempts.logins:
            # Users are changing constantly, or this member does not yet know the token that another member issued.
            await self._pause(_RETRY_WAIT_S, deadline, status)
        attempts.logins += 1
        is_new = status.text == BAD_TOKEN and self.loop.time() - self.token_at < _TOKEN_SPREADS_S
        if self.authenticate is not None and not is_new:
            await self._log_in(deadline)
        return True

    async def _log_in(self, deadline: float | None) -> None:
        """Fetch a new token, or wait for a fetch in progress: a login costs a server about 50 ms."""
        assert self.authenticate is not None
        if self._is_logging_in:
            await self._wait_for_change(deadline)
            return
        self._is_logging_in = True
        try:
            await self.authenticate(deadline)
            self.token_at = self.loop.time()
        finally:
            self._is_logging_in = False
            self._wake_waiters()

    def _metadata(self, deadline: float | None, require_leader: bool) -> tuple[tuple[str, str], ...]:
        metadata: Metadata = _LEADER_METADATA if require_leader else _METADATA
        if self.token:
            metadata += (("token", self.token),)
        if deadline is not None:
            # The client's own clock ends the call. Rounding the timeout header lets the header block be reused.
            left_ms = max(1, int(min(deadline - self.loop.time(), _TIMEOUT_S_MAX) * 1000) + 1)
            if left_ms > 1000:
                left_ms = (left_ms + 99) // 100 * 100
            metadata += (("grpc-timeout", timeout_text(left_ms)),)
        return metadata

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
        """A connection that is ready, chosen round-robin."""
        wire = await self._find(deadline, waits_out_backoff=True)
        assert wire is not None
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
            await self._wait_for_change(deadline)

    async def _wait_for_change(self, deadline: float | None) -> None:
        """Wait until a link becomes usable or backs off, a login ends, the channel closes, or the deadline passes."""
        waiter = self.loop.create_future()
        self._waiters.append(waiter)
        timer = None
        if deadline is not None:
            timer = self.loop.call_later(max(0.0, deadline - self.loop.time()), wake, waiter)
        try:
            await waiter
        finally:
            if timer is not None:
                timer.cancel()
            if waiter in self._waiters:
                self._waiters.remove(waiter)

    def _on_link_change(self, link: Link) -> None:
        if link.usable or link.is_resting:
            self._wake_waiters()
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

    def _wake_waiters(self) -> None:
        waiters, self._waiters = self._waiters, deque()
        for waiter in waiters:
            wake(waiter)

    async def _pause(self, seconds: float, deadline: float | None, status: Status) -> None:
        """Sleep before a retry. If the deadline passes, raise CallTimeoutError with `status` as its reason."""
        if deadline is not None:
            seconds = min(seconds, max(0.0, deadline - self.loop.time()))
        await sleep(self.loop, seconds)
        if deadline is not None and self.loop.time() >= deadline:
            raise self.timeout_error(f"retried until the timeout: {status.text}")

    def _refusal(self, status: Status, path: str, wire: Wire | None) -> RequestError:
        """The error for a status; for a lost connection it names the endpoint and the reason."""
        from balsad.client.errors import RpcError, words_of

        if status.code == DEADLINE_EXCEEDED and status.text == DEADLINE_TEXT and wire is not None:
            reason = f"{wire.endpoint} did not respond to {path.rpartition('/')[2]} in time"
            return self._expired(reason, was_sent=True)
        error = error_of_status(status)
        if self.explains and wire is not None:
            if isinstance(error, RpcError) and wire.connection.closed:
                error.__cause__ = wire.error
                error.reason = wire.endpoint if wire.error is None else f"{wire.endpoint}: {words_of(wire.error)}"
            error.add_note(f"{path} at {wire.endpoint}")
        return error

    def _expired(self, reason: str, *, was_sent: bool) -> CallTimeoutError:
        """Build a timeout error. `was_sent` is False if the request is known not to have been applied."""
        from balsad.client.errors import CallTimeoutError

        error = CallTimeoutError()
        error.was_sent = was_sent
        if self.explains:
            error.reason = reason
        return error

    def timeout_error(self, reason: str = "") -> RequestError:
        """The error for a call that timed out between two attempts; without a `reason`, for lack of a connection."""
        error = self._expired(reason or f"no connection to {self._why_unreachable()}", was_sent=bool(reason))
        broken = next((link for link in self.links if link.error is not None), None)
        if broken is not None:
            error.__cause__, error.endpoint = broken.error, broken.endpoint.text
        return error


def too_large(verb: str, size: int, limit: int) -> Status:
    """The status for a message over a client-side limit, with grpc-go's text. `verb` is send or received."""
    what = "trying to send" if verb == "send" else "grpc: received"
    return Status(RESOURCE_EXHAUSTED, f"{what} message larger than max ({size} vs. {limit})")
