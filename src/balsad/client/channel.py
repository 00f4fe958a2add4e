"""Calls over several endpoints: deadlines, headers and retries.

Unary calls and streams wait until some endpoint is ready, or they time out. `balancer` chooses the connection,
`resending` has the rules for sending a call again, and `login` has the token.

Source: etcd client/v3 retry_interceptor.go, retry.go.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import TYPE_CHECKING, Any, Final

from balsad.client.balancer import Balancer
from balsad.client.codec import Message
from balsad.client.encoding import M, decode, encode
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
from balsad.client.link import BACKOFF_MAX_S
from balsad.client.login import AUTHENTICATE, TOKEN_SPREADS_S, Login, LoginHistory
from balsad.client.overdue import Overdue
from balsad.client.resending import (
    LOCAL_SERVICES,
    NO_LEADER,
    RETRY_WAIT_S,
    Attempts,
    LeaderWait,
    may_resend,
)
from balsad.client.rpc_stream import RpcStream, at_deadline, error_of_status

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.loop_protocols import Loop
    from balsad.client.namespace import Namespace
    from balsad.client.socket_protocol import Wire
    from balsad.client.stream import Reply
    from balsad.errors import RequestError

API_VERSION: Final = "3.5"
_RETRY_JITTER: Final = 0.10
_FOREVER: Final = float("inf")
_TIMEOUT_S_MAX: Final = 1e9
"""The longest timeout that is sent to a server, about 30 years."""
_METADATA: Final = (("client-api-version", API_VERSION),)
_LEADER_METADATA: Final = (*_METADATA, ("hasleader", "true"))


class Channel(Balancer):
    """The calls on a balancer's connections."""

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
        super().__init__(
            loop,
            endpoints,
            tls=tls,
            either_mode=either_mode,
            server_name=server_name,
            keepalive_time_s=keepalive_time_s,
            keepalive_timeout_s=keepalive_timeout_s,
            random=random,
            backoff_max_s=backoff_max_s,
            pings_idle=pings_idle,
        )
        # The default timeout of a unary call.
        self.timeout_s: float | None = None
        self.login = Login()
        self.login_history: LoginHistory | None = None
        # Called for each failed attempt of a unary call, with its number from 0, its status and its endpoint.
        self.on_failure: Callable[[int, Status, str], None] | None = None
        # In bytes; 0 leaves it to the server.
        self.request_bytes_max = 0
        self.response_bytes_max = 0
        self._overdue = Overdue(loop)
        self._leader_wait = LeaderWait(loop)

    @property
    def token(self) -> str:
        """The auth token that calls carry; empty if there is none."""
        return self.login.token

    @token.setter
    def token(self, token: str) -> None:
        self.login.token = token

    def fail_fast(self) -> None:
        """Report each failure at once, as a plain gRPC channel does: wait for no connection or leader, repeat nothing.

        A request that was refused for its token is still sent again.
        """
        self.attempts_max, self.holds_writes, self.waits_for_connection = 1, False, False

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
        channel.attempts_max, channel.holds_writes = self.attempts_max, self.holds_writes
        channel.waits_for_connection = self.waits_for_connection
        return channel

    def start_over(self, loop: Loop) -> None:
        super().start_over(loop)
        self._overdue, self._leader_wait = Overdue(loop), LeaderWait(loop)
        self.login.start_over()

    def close(self) -> None:
        self._overdue.close()
        super().close()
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
        login = self.login
        if login.is_first_due and not login.token and path != AUTHENTICATE:
            await login.renew(self, deadline)
        is_write = not (repeatable or path.startswith(LOCAL_SERVICES))
        waits_for_leader = is_write and not require_leader and self.holds_writes  # resent after a "no leader" refusal
        attempts: Attempts | None = None
        while True:
            wire = self.ready_wire() or await self._pick(deadline)
            metadata = self._metadata(deadline, require_leader or waits_for_leader)
            connection, token = wire.connection, login.token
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
            await self._handle_failure(attempts, reply, wire, path, token, deadline, repeatable, waits_for_leader)

    async def stream(self, path: str, *, deadline: float | None = None, require_leader: bool = False) -> RpcStream:
        """Open a streaming call with a fresh token. Raises RequestError when no endpoint is ready in time."""
        if self.login.is_older_than(self, TOKEN_SPREADS_S):
            await self.login.renew(self, deadline)
        return await self.open_stream(path, deadline=deadline, require_leader=require_leader)

    async def open_stream(self, path: str, *, deadline: float | None = None, require_leader: bool = False) -> RpcStream:
        """Like `stream`, with the present token. The caller passes a refusal of it to `login.recover`."""
        if self.login.is_first_due and not self.token:
            await self.login.renew(self, deadline)
        wire = await self._pick(deadline)
        call = RpcStream(self.loop, wire, self.token)
        call._stream = wire.connection.open(path, self._metadata(deadline, require_leader), call)
        wire.flush_soon()
        if deadline is not None:
            call._deadline = deadline
            call._timer = self.loop.call_later(max(0.0, deadline - self.loop.time()), call._expire)
        return call

    async def request_stream(
        self, path: str, request: Message, kind: type[M], deadline: float | None, *, last: bool = True
    ) -> tuple[RpcStream, M | None]:
        """Open a streaming call, send one request, and read the first response. The caller must cancel the stream.

        `last` says that nothing more will be sent. Raises RequestError.
        """
        from balsad.errors import RequestError

        attempts = Attempts()
        while True:
            call = await self.open_stream(path, deadline=deadline)
            try:
                call.send(request, last=last)
                return call, await call.receive(kind)
            except BaseException as error:
                call.cancel()
                if not isinstance(error, RequestError) or not self.login.may_recover(error.text, attempts):
                    raise
                await self.login.recover(self, error.text, call.token, attempts, deadline)

    # ---- one attempt

    async def _handle_failure(
        self,
        attempts: Attempts,
        reply: Reply,
        wire: Wire,
        path: str,
        token: str,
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
                raise self.expired(f"{wire.endpoint} has no leader; nothing was written", was_sent=False)
            return
        if status.unprocessed:  # the server never began the call, so even a write can be sent again
            return
        self._report(attempts, status, wire)
        if path != AUTHENTICATE and self.login.may_recover(status.text, attempts):
            await self.login.recover(self, status.text, token, attempts, deadline)
            return
        attempts.failed += 1
        is_late = status.code == DEADLINE_EXCEEDED and deadline is not None and self.loop.time() >= deadline
        is_final = is_late or attempts.failed >= self.attempts_max
        if is_final or not may_resend(status, repeatable=repeatable, endpoint_count=len(self.links)):
            raise self._refusal(status, path, wire)
        # As in etcd's client, pause only after a quorum of the endpoints was tried.
        quorum = len(self.links) // 2 + 1
        if attempts.failed % quorum == 0:
            await self.pause(RETRY_WAIT_S * (1 + _RETRY_JITTER * (2 * self._random() - 1)), deadline, status.text)

    def _report(self, attempts: Attempts, status: Status, wire: Wire) -> None:
        if self.on_failure is not None:
            self.on_failure(attempts.heard, status, wire.endpoint)
            attempts.heard += 1

    def _metadata(self, deadline: float | None, require_leader: bool) -> tuple[tuple[str, str], ...]:
        metadata: Metadata = _LEADER_METADATA if require_leader else _METADATA
        token = self.login.token
        if token:
            metadata += (("token", token),)
        if deadline is not None:
            # The client's own clock ends the call. Rounding the timeout header lets the header block be reused.
            left_ms = max(1, int(min(deadline - self.loop.time(), _TIMEOUT_S_MAX) * 1000) + 1)
            if left_ms > 1000:
                left_ms = (left_ms + 99) // 100 * 100
            metadata += (("grpc-timeout", timeout_text(left_ms)),)
        return metadata

    def _refusal(self, status: Status, path: str, wire: Wire | None) -> RequestError:
        """The error for a status; for a lost connection it names the endpoint and the reason."""
        from balsad.client.errors import RpcError, words_of

        if status.code == DEADLINE_EXCEEDED and status.text == DEADLINE_TEXT and wire is not None:
            reason = f"{wire.endpoint} did not respond to {path.rpartition('/')[2]} in time"
            return self.expired(reason, was_sent=True)
        error = error_of_status(status)
        if self.explains and wire is not None:
            if isinstance(error, RpcError) and wire.connection.closed:
                error.__cause__ = wire.error
                error.reason = wire.endpoint if wire.error is None else f"{wire.endpoint}: {words_of(wire.error)}"
            error.add_note(f"{path} at {wire.endpoint}")
        return error


def too_large(verb: str, size: int, limit: int) -> Status:
    """The status for a message over a client-side limit, with grpc-go's text. `verb` is send or received."""
    what = "trying to send" if verb == "send" else "grpc: received"
    return Status(RESOURCE_EXHAUSTED, f"{what} message larger than max ({size} vs. {limit})")
