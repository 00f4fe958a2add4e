"""A simulated client machine. Each call to a member uses its own connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from balsad.errors import AuthOldRevisionError, InvalidAuthTokenError, UserEmptyError
from balsad.server.proto import rpc_pb2
from sim.loop import Process
from sim.rpc import LOST, OK, REFUSED, Endpoint, ResponseSink, SimCall

if TYPE_CHECKING:
    from sim.loop import Timeline
    from sim.machine import Machine
    from sim.network import Network

BROKEN_AFTER_S: Final = 1.0
"""Time to notice that a connection does not work any more."""
_LOGIN_ERRORS: Final = frozenset(
    (
        UserEmptyError.message,
        InvalidAuthTokenError.message,
        AuthOldRevisionError.message,
        # The error texts of the Maintenance service.
        "auth: user name is empty",
        "auth: invalid auth token",
    )
)
"""Errors after which a client has to log in, perhaps again."""


def is_not_allowed(cancel_reason: str) -> bool:
    """Whether a watch was refused for lack of a permission or of a login."""
    return "permission denied" in cancel_reason or any(cancel_reason.endswith(text) for text in _LOGIN_ERRORS)


class Reply(NamedTuple):
    code: int  # gRPC's, or LOST, or REFUSED
    text: str
    message: bytes


class Connection:
    """One call between a client and a member, in both directions."""

    def __init__(self, client: Client, target: Machine, responses: ResponseSink) -> None:
        self._client = client
        self._target = target
        self._responses = responses
        self._call: SimCall | None = None
        self._endpoint: Endpoint | None = None
        self._arrives_last = 0.0  # when the last message to the member arrives; later ones do not overtake it
        self._is_broken = False  # a packet was lost
        self.is_over = False  # the client gets no more callbacks

    # To the member.

    def open(self, path: str, message: bytes, token: bytes) -> None:
        self._send_to_member(lambda: self._begin(path, message, token))

    def send(self, message: bytes) -> None:
        self.deliver(lambda call: call.on_message(message))

    def deliver(self, action: Callable[[SimCall], None]) -> None:
        """Run an action on the call at the member, once the call has arrived there."""
        self._send_to_member(lambda: self._at_member(action))

    def hang_up(self) -> None:
        """End the call; no further callbacks follow."""
        self.is_over = True
        self.deliver(SimCall.hang_up)

    def _send_to_member(self, action: Callable[[], None]) -> None:
        """Run an action after the network's delay to the member, or break the connection if the packet is lost."""
        client, network = self._client, self._client.network
        if self._is_broken or network.is_lost(client.name, self._target.name):
            self._break()
            return
        now = client.process.now
        self._arrives_last = max(self._arrives_last, now + network.delay())
        client.timeline.at(self._arrives_last, action)

    def _begin(self, path: str, message: bytes, token: bytes) -> None:
        """Start the call, at the member's machine."""
        endpoint = self._target.endpoint
        if endpoint is None or endpoint.process.is_dead:
            self._end_later(self._client.network.delay(), REFUSED, "connection refused")
            return
        self._endpoint = endpoint

        def opened(call: SimCall) -> None:
            self._call = call

        process = endpoint.process
        when = process.reads_at(self._client.name)
        process.timeline.put(when, process, endpoint.begin, (path, message, token, self._responses, self, opened), None)

    def _at_member(self, action: Callable[[SimCall], None]) -> None:
        endpoint = self._endpoint
        if endpoint is not None and not endpoint.process.is_dead:
            when = endpoint.process.reads_at(self._client.name)
            endpoint.process.timeline.put(when, endpoint.process, self._act, (action,), None)

    def _act(self, action: Callable[[SimCall], None]) -> None:
        """Run the action, in the member's process."""
        call = self._call
        if call is not None and call in call.endpoint.calls:
            action(call)

    # To the client.

    def carry(self, call: SimCall, action: Callable[[], None]) -> None:
        """Run an action at the client after the network's delay, or break the connection if the packet is lost."""
        process = call.endpoint.process
        if process.is_dead:
            return
        client, network = self._client, self._client.network
        if self._is_broken or network.is_lost(self._target.name, client.name):
            self._break()
            return
        call.arrives_last = max(call.arrives_last, process.now + network.delay())
        client.timeline.put(call.arrives_last, client.process, self._run_unless_over, (action,), None)

    def _run_unless_over(self, action: Callable[[], None]) -> None:
        if not self.is_over:
            action()

    def break_off(self) -> None:
        """End the call because the member's process has ended."""
        call = self._call
        last = 0.0 if call is None else call.arrives_last
        network = self._client.network
        if network.reaches(self._target.name, self._client.name):
            self._end_later(max(0.0, last - self._client.timeline.now) + network.delay(), LOST, "connection lost")
        else:
            self._break()

    def _break(self) -> None:
        """Break the connection: after a lost packet nothing else arrives, and both sides eventually detect it."""
        if self._is_broken:
            return
        self._is_broken = True
        self._end_later(BROKEN_AFTER_S, LOST, "connection lost")
        self._client.timeline.at(self._client.process.now + BROKEN_AFTER_S, self._at_member, SimCall.hang_up)

    def _end_later(self, seconds: float, code: int, text: str) -> None:
        client = self._client
        client.timeline.put(client.timeline.now + seconds, client.process, self._end, (code, text), None)

    def _end(self, code: int, text: str) -> None:
        if not self.is_over:
            self.is_over = True
            self._responses.on_end(code, text)


class _Unary:
    """Waits for the one response."""

    def __init__(self, future: asyncio.Future[Reply]) -> None:
        self._future = future
        self._message = b""

    def on_message(self, message: bytes) -> None:
        self._message = message

    def on_end(self, code: int, text: str) -> None:
        if not self._future.done():
            self._future.set_result(Reply(code, text, self._message))


class Client:
    """A simulated client: a separate process that uses the simulation's global clock."""

    def __init__(self, name: str, timeline: Timeline, network: Network) -> None:
        self.name = name
        self.timeline = timeline
        self.network = network
        self.process = Process(timeline, name)
        self.user = ("", "")  # name and password, in case a member requires a login
        self.token = b""

    @property
    def now(self) -> float:
        return self.process.now

    async def ask(
        self, target: Machine, path: str, message: bytes, timeout_s: float, *, is_stream: bool = False
    ) -> Reply:
        """Send one message and return the last response; again after a login if the member asks for one.

        In that case the first attempt had no effect.
        """
        response = await self._call_once(target, path, message, timeout_s, is_stream)
        if self.user[0] and response.text in _LOGIN_ERRORS and await self.log_in(target, timeout_s):
            return await self._call_once(target, path, message, timeout_s, is_stream)
        return response

    async def log_in(self, target: Machine, timeout_s: float) -> bool:
        """Get a token for this client's user."""
        name, password = self.user
        request = rpc_pb2.AuthenticateRequest(name=name, password=password).SerializeToString()
        self.token = b""
        response = await self._call_once(target, "/etcdserverpb.Auth/Authenticate", request, timeout_s, is_stream=False)
        if response.code != OK:
            return False
        self.token = rpc_pb2.AuthenticateResponse.FromString(response.message).token.encode()
        return True

    async def _call_once(self, target: Machine, path: str, message: bytes, timeout_s: float, is_stream: bool) -> Reply:
        future: asyncio.Future[Reply] = self.process.create_future()
        connection = Connection(self, target, _Unary(future))
        connection.open(path, message, self.token)
        if is_stream:
            connection.deliver(SimCall.on_half_close)

        def give_up() -> None:
            if not future.done():
                connection.hang_up()
                future.set_result(Reply(LOST, "deadline exceeded", b""))

        timer = self.process.call_later(timeout_s, give_up)
        response = await future
        timer.cancel()
        connection.is_over = True
        return response

    def stream(self, target: Machine, path: str, message: bytes, responses: ResponseSink) -> Connection:
        connection = Connection(self, target, responses)
        connection.open(path, message, self.token)
        return connection

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
