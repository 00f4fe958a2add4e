"""gRPC calls for clients of the JSON gateway: their responses are converted and written as the client reads them.

Each call has two sides. `stream` is the gRPC call over the loopback, which invokes `on_message` for each response and
`on_end` with the status (the client's `StreamHandler` interface). `_responder` is the HTTP response.

For backpressure, `stream.pause` stops the gRPC responses, and the responder calls `on_writable` once the client has
read. `has_capacity(N)` says whether the responder takes more, given a limit of N unsent bytes; a small amount is always
allowed. `loopback.flush` sends what was written to a stream.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.client.grpc_status import Status
from balsad.errors import Code
from balsad.server.api.gateway.dialects import HTTP_STATUSES, Dialect
from balsad.server.api.gateway.routes import Route
from balsad.server.api.gateway.transcoder import Transcoder
from balsad.server.api.loopback import HttpCaller
from balsad.server.api.web.responses import JSON
from balsad.server.transport.http import HttpResponder

if TYPE_CHECKING:
    from balsad.server.api.gateway.handlers import Gateway

GRPC_TYPE: Final = {"Grpc-Metadata-Content-Type": "application/grpc"}
_UNSENT_BYTES_MAX: Final = 1 << 20
_WHOLE_BYTES_MAX: Final = 256 << 10
"""A larger response of the KV service is converted while it arrives, not as a whole."""
_MESSAGE_HEAD_BYTES: Final = 5
"""A gRPC message begins with a flag byte and its length in four bytes."""
SENT_PER_ITERATION: Final = 256
_WINDOW_POLL_S: Final = 0.005
"""How often `feed` checks whether its earlier requests have left the stream's queue."""

Metadata = tuple[tuple[str, str], ...]


def broken_json_code(route: Route) -> Code:
    """The status code for invalid JSON. For a stream of requests, etcd's gateway does not blame the client."""
    return Code.UNKNOWN if route.has_many_requests else Code.INVALID_ARGUMENT


def respond_error(dialect: Dialect, responder: HttpResponder, code: int, text: str) -> None:
    responder.respond(HTTP_STATUSES.get(Code(code), 500), JSON, dialect.error(code, text).encode())


class _Call(HttpCaller):
    """A gRPC call for an HTTP client. It is canceled when that client disconnects: it may wait for a lock."""

    def __init__(self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata) -> None:
        self._gateway = gateway
        self._dialect = gateway.dialect
        self._route = route
        self._responder = responder
        self.stream = gateway.loopback.open(route.method, metadata, self)
        self.on_failure: Callable[[int], None] | None = None
        """Gets the HTTP status of an error after the response has begun, which only a WebSocket can still report."""
        responder.on_close = self.cancel

    def _report_failure(self, status: Status) -> None:
        if status.code != Code.OK and self.on_failure is not None:
            self.on_failure(HTTP_STATUSES.get(Code(status.code), 500))

    def send(self, messages: list[bytes], start: int = 0) -> None:
        """Send the requests from `start` on, a limited number in each iteration of the event loop."""
        if start and self._responder.closed:
            return
        end = min(len(messages), start + SENT_PER_ITERATION)
        # Unless the route keeps it open, the sending side is closed with the last request, or at once if there is none.
        closes = not self._route.is_kept_open
        for number in range(start, end):
            self.stream.send(messages[number], last=closes and number + 1 == len(messages))
        if closes and not messages:
            self.stream.finish()
        self._gateway.loopback.flush()
        if end < len(messages):
            asyncio.get_running_loop().call_soon(self.send, messages, end)

    def cancel(self) -> None:
        self.stream.cancel()
        self._gateway.loopback.flush()

    def on_message(self, data: bytes) -> None:
        raise NotImplementedError

    def on_end(self, status: Status) -> None:
        raise NotImplementedError


class UnaryCall(_Call):
    """A call with one response. A large one is converted and sent as the client reads it."""

    def __init__(self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata) -> None:
        super().__init__(gateway, route, responder, metadata)
        self._response = b""  # a response that has arrived whole, through `on_message`
        self._received = bytearray()  # one that arrives in parts, with its message head
        self._transcoder: Transcoder | None = None  # set once the parts are converted to JSON as they arrive
        if route.method.startswith("/etcdserverpb.KV/"):
            self.stream.on_part = self._on_part

    def on_message(self, data: bytes) -> None:
        self._response = data

    def _on_part(self, data: bytes) -> None:
        """Take the raw bytes of a response that spans several frames.

        They are collected up to _WHOLE_BYTES_MAX. Beyond that, the HTTP response begins, and each part is converted at
        once.
        """
        responder = self._responder
        if self._transcoder is None:
            self._received += data
            if len(self._received) <= _WHOLE_BYTES_MAX:
                return
            size = int.from_bytes(self._received[1:_MESSAGE_HEAD_BYTES], "big")
            data = bytes(self._received[_MESSAGE_HEAD_BYTES:])
            self._received.clear()
            self._transcoder = Transcoder(self._route.response_type, size)
            responder.on_writable = self._on_writable
            responder.start(200, {**JSON, **GRPC_TYPE})
        responder.write(self._dialect.finish(self._transcoder.feed(data)).encode())
        if not responder.has_capacity(0):
            self.stream.pause()

    def _on_writable(self) -> None:
        self.stream.resume()
        self._gateway.loopback.flush()

    def on_end(self, status: Status) -> None:
        """End a response that has begun, or else send the whole response or the error."""
        responder = self._responder
        if responder.closed:
            return
        if self._transcoder is not None:
            # After an error the JSON text is incomplete, which no client takes for a result.
            self._report_failure(status)
            responder.end()
            return
        self._response = self._response or bytes(self._received[_MESSAGE_HEAD_BYTES:])
        if status.code != Code.OK:
            respond_error(self._dialect, responder, status.code, status.text)
            return
        respond = partial(responder.respond, 200, {**JSON, **GRPC_TYPE})
        self._gateway.renderer.render(self._route.response_type, self._response, respond)


class StreamingCall(_Call):
    """A call whose responses become lines. While the client does not read, the call's HTTP/2 window is not extended.

    Responses wait in `_unrendered`, and the renderer converts one at a time. `_is_rendering` is set until it passes the
    text to `_write_line`, at once or in a later iteration.
    """

    def __init__(
        self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata, headers: dict[str, str]
    ) -> None:
        super().__init__(gateway, route, responder, metadata)
        self._headers = {**JSON, **headers}
        self._has_begun = False
        self._unrendered: deque[bytes] = deque()
        self._is_rendering = False
        self._is_draining = False
        """Whether `_drain` is running. The renderer may call back at once, which must not start it again."""
        self._status: Status | None = None
        """The status of the call once it has ended. The response ends after all messages are rendered."""
        self._on_resumed: Callable[[], None] | None = None
        """Continues `feed` after the client has read."""
        responder.on_writable = self._on_writable

    def feed(self, messages: list[bytes], then: Callable[[], None], start: int = 0) -> None:
        """Send more requests, as fast as the call takes them and the client reads the responses, and call `then`."""
        loop = asyncio.get_running_loop()
        if self._responder.closed:
            return
        if self.stream.paused:  # the responses are behind, so `_on_writable` continues
            self._on_resumed = partial(self.feed, messages, then, start)
        elif self.stream.queued_bytes:  # earlier requests still wait to be sent
            loop.call_later(_WINDOW_POLL_S, self.feed, messages, then, start)
        elif start >= len(messages):
            then()
        else:
            for message in messages[start : start + SENT_PER_ITERATION]:
                self.stream.send(message)
            self._gateway.loopback.flush()
            loop.call_soon(self.feed, messages, then, start + SENT_PER_ITERATION)

    def fail(self, code: Code, text: str) -> None:
        """End the call, and the response with this error."""
        self.cancel()
        self.on_end(Status(code, text))

    def cancel(self) -> None:
        self._on_resumed = None
        super().cancel()

    def on_message(self, data: bytes) -> None:
        self._unrendered.append(data)
        self._drain()

    def on_end(self, status: Status) -> None:
        self._status = status
        self._on_resumed = None
        self._drain()

    def _drain(self) -> None:
        """Render the responses in order, then end the stream if the call has ended."""
        responder = self._responder
        self._is_draining = True
        while self._unrendered and not self._is_rendering and not responder.closed:
            self._is_rendering = True
            self._gateway.renderer.render(self._route.response_type, self._unrendered.popleft(), self._write_line)
        self._is_draining = False
        if responder.closed:
            self._unrendered.clear()
        elif self._status is not None and not self._is_rendering:
            self._end(self._status)
        elif self._is_rendering or not responder.has_capacity(_UNSENT_BYTES_MAX):
            self.stream.pause()
        elif self.stream.paused:
            self._on_writable()

    def _write_line(self, text: bytes) -> None:
        self._is_rendering = False
        if not self._responder.closed:
            self._begin(200)
            self._responder.write(b'{"result":%b}\n' % text)
        if not self._is_draining:
            self._drain()

    def _end(self, status: Status) -> None:
        """End the HTTP response, after a last line with the error if the call has failed."""
        responder = self._responder
        if status.code != Code.OK:
            http_status = HTTP_STATUSES.get(Code(status.code), 500)
            self._begin(http_status)
            self._report_failure(status)
            responder.write(self._dialect.stream_error(status.code, http_status, status.text).encode())
        else:
            self._begin(200)
        responder.end()

    def _begin(self, status: int) -> None:
        """Send the HTTP status and headers, unless they were sent already."""
        if not self._has_begun:
            self._has_begun = True
            self._responder.start(status, self._headers)

    def _on_writable(self) -> None:
        """Resume the gRPC stream and a waiting `feed`, unless a response is still being rendered."""
        if not self._is_rendering:
            self.stream.resume()
            self._gateway.loopback.flush()
            on_resumed, self._on_resumed = self._on_resumed, None
            if on_resumed is not None:
                asyncio.get_running_loop().call_soon(on_resumed)
