"""Upstream: forwards calls to a member with the same bytes, the client's token and the rest of its timeout.

A call that finds a connection ready is passed on in the iteration it arrived in, without a task. While none can be made
it is refused at once, as in etcd's proxy: only the client knows whether it may be repeated.

Source: etcd server/proxy/grpcproxy.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from balsad.client.channel import API_VERSION, Channel, too_large
from balsad.client.errors import etcd_errors
from balsad.client.grpc_status import INTERNAL, OK, RESOURCE_EXHAUSTED, UNAVAILABLE, UNKNOWN, Status, timeout_text
from balsad.client.socket_protocol import Wire
from balsad.client.stream import Stream
from balsad.errors import RequestError
from balsad.server.transport.call import Call
from balsad.server.transport.task_set import TaskSet

PAUSE_BYTES: Final = 256 << 10
"""Unsent bytes of a client above which the member has to wait, too."""
UNSENT_BYTES_MAX: Final = 8 << 20
"""Maximum bytes that a client may send on a stream while the member does not read."""

Metadata = tuple[tuple[str, str], ...]


def metadata_of(call: Call) -> Metadata:
    """The headers of a call that are forwarded."""
    given = call.headers.metadata
    metadata: Metadata = (("client-api-version", API_VERSION),)
    token = given.get(b"token")
    if token:
        metadata += (("token", token.decode("utf-8", "surrogateescape")),)
    if given.get(b"hasleader") == b"true":
        metadata += (("hasleader", "true"),)
    if call.deadline is not None:
        metadata += (("grpc-timeout", timeout_text(int(call.deadline * 1000))),)
    return metadata


class Exchange:
    """A unary call to a member. `done` is called once with its result, unless the call is cancelled.

    The exchange is the handler of its own `Stream`, which calls `on_message` and `on_end`.
    """

    def __init__(self, upstream: Upstream, path: str, metadata: Metadata, message: bytes, done: Done) -> None:
        self._upstream = upstream
        self._path = path
        self._metadata = metadata
        self._message = message
        self._done = done
        self._response: bytes | None = None
        self._stream: Stream | None = None
        self._wire: Wire | None = None
        self._is_over = False

    def begin(self, wire: Wire) -> None:
        """Send the request on this connection."""
        if self._is_over:
            return
        self._wire = wire
        self._stream = wire.connection.open(self._path, self._metadata, self)
        self._stream.send(self._message, last=True)
        wire.flush_soon()

    def on_message(self, data: bytes) -> None:
        self._response = data

    def on_end(self, status: Status) -> None:
        if self._is_over:
            return
        if status.unprocessed:
            # No member has processed it, so it can be repeated.
            self._upstream.when_ready(self.begin, self.fail)
            return
        self._is_over = True
        response = self._response
        if status.code == OK and response is None:
            status = Status(INTERNAL, "the server ended the call without a response")
        elif response is not None and len(response) > self._upstream.receive_bytes_max:
            status = too_large("received", len(response), self._upstream.receive_bytes_max)
        self._done(status, response or b"")

    def fail(self, status: Status) -> None:
        """End the exchange with an error of the proxy, such as a missing connection."""
        if not self._is_over:
            self._is_over = True
            self._done(status, b"")

    def cancel(self) -> None:
        self._is_over = True
        if self._stream is not None and self._wire is not None:
            self._stream.cancel()
            self._wire.flush_soon()


Done = Callable[[Status, bytes], None]


class Upstream:
    """The members, to which calls are forwarded."""

    def __init__(self, channel: Channel, *, send_bytes_max: int, receive_bytes_max: int) -> None:
        self.channel = channel
        self.send_bytes_max = send_bytes_max
        self.receive_bytes_max = receive_bytes_max
        self._waiting = TaskSet()

    def close(self) -> None:
        self._waiting.stop()
        self.channel.close()

    def when_ready(self, begin: Callable[[Wire], None], fail: Callable[[Status], None]) -> None:
        """Call `begin` with a connection, at once if there is one, or `fail` when none can be made."""
        wire = self.channel.ready_wire()
        if wire is not None:
            begin(wire)
            return
        self._waiting.start(self._wait(begin, fail), "connection to a member")

    async def _wait(self, begin: Callable[[Wire], None], fail: Callable[[Status], None]) -> None:
        try:
            wire = await self.channel.wire()
        except RequestError as error:
            fail(Status(int(error.code), error.text))
            return
        if wire is None:
            fail(Status(UNAVAILABLE, f'connection error: desc = "transport: {self.channel.last_error}"'))
        else:
            begin(wire)

    def ask(self, path: str, metadata: Metadata, message: bytes, done: Done) -> Exchange:
        """Ask a member; `done` gets the status and, when that is OK, the response."""
        exchange = Exchange(self, path, metadata, message, done)
        if len(message) > self.send_bytes_max:
            exchange.fail(too_large("send", len(message), self.send_bytes_max))
        else:
            self.when_ready(exchange.begin, exchange.fail)
        return exchange

    def pass_on(self, call: Call, message: bytes, done: Done) -> None:
        """Forward a client's call, and give the result to `done`. If the client cancels, so does the proxy."""
        exchange = self.ask(call.headers.path, metadata_of(call), message, done)
        if not call.closed:
            call.on_cancel = exchange.cancel

    def relay(self, call: Call, message: bytes, *, keeps_error_code: bool) -> None:
        """Forward a client's call, and return the member's response.

        `keeps_error_code`: see `end`.
        """

        def done(status: Status, response: bytes) -> None:
            if status.code == OK:
                call.respond(response)
            else:
                end(call, status, keeps_error_code=keeps_error_code)

        self.pass_on(call, message, done)


def end(call: Call, status: Status, *, keeps_error_code: bool) -> None:
    """End a call with a member's status.

    `keeps_error_code` is false for methods that etcd's proxy forwards through its own client. There etcd's errors lose
    their code: they become Unknown, with the same text.
    """
    code = status.code
    if not keeps_error_code and status.text in etcd_errors():
        code = UNKNOWN
    call.fail(code, status.text)


class ForwardedStream:
    """A stream whose messages are forwarded unchanged in both directions.

    The client's `Call` invokes `on_message`, `on_half_close` and `on_cancel`. The member's responses arrive through
    a `Receiver`. While the client reads too slowly, the stream from the member is paused.
    """

    def __init__(self, upstream: Upstream, call: Call) -> None:
        self._upstream = upstream
        self._call = call
        self._buffered: list[bytes] = []  # messages that arrived before the stream to the member was open
        self._buffered_bytes = 0
        self._is_half_closed = False
        self._stream: Stream | None = None
        self._wire: Wire | None = None
        call.on_writable = self._on_writable
        upstream.when_ready(self._begin, self._fail)

    # Messages of the client.

    def on_message(self, message: bytes) -> None:
        if len(message) > self._upstream.send_bytes_max:
            self._fail(too_large("send", len(message), self._upstream.send_bytes_max))
            self.on_cancel()
            return
        stream, wire = self._stream, self._wire
        if stream is None or wire is None:
            self._buffered.append(message)
            self._buffered_bytes += len(message)
            unsent = self._buffered_bytes
        else:
            stream.send(message)
            wire.flush_soon()
            unsent = stream.queued_bytes
        if unsent > UNSENT_BYTES_MAX:
            self._fail(Status(RESOURCE_EXHAUSTED, "grpc-proxy: the member is not reading requests"))
            self.on_cancel()

    def on_half_close(self) -> None:
        self._is_half_closed = True
        if self._stream is not None and self._wire is not None:
            self._stream.finish()
            self._wire.flush_soon()

    def on_cancel(self) -> None:
        if self._stream is not None and self._wire is not None:
            self._stream.cancel()
            self._wire.flush_soon()

    def _on_writable(self) -> None:
        if self._stream is not None and self._wire is not None:
            self._stream.resume()
            self._wire.flush_soon()

    # Messages of the member.

    def _begin(self, wire: Wire) -> None:
        call = self._call
        if call.closed:
            return
        self._wire = wire
        self._stream = stream = wire.connection.open(call.headers.path, metadata_of(call), Receiver(self, call))
        for message in self._buffered:
            stream.send(message)
        self._buffered.clear()
        if self._is_half_closed:
            stream.finish()
        wire.flush_soon()

    def _fail(self, status: Status) -> None:
        self._call.fail(status.code, status.text)

    def on_response(self, data: bytes) -> None:
        call = self._call
        if len(data) > self._upstream.receive_bytes_max:
            self._fail(too_large("received", len(data), self._upstream.receive_bytes_max))
            self.on_cancel()
            return
        call.send(data)
        if not call.has_capacity(PAUSE_BYTES) and self._stream is not None:
            self._stream.pause()


class Receiver:
    """The handler of the stream to the member. It passes responses and the final status to the client."""

    def __init__(self, forwarded: ForwardedStream, call: Call) -> None:
        self._forwarded = forwarded
        self._call = call

    def on_message(self, data: bytes) -> None:
        self._forwarded.on_response(data)

    def on_end(self, status: Status) -> None:
        if status.code == OK:
            self._call.finish()
        else:
            self._call.fail(status.code, status.text)
