"""A call of the JSON gateway over a WebSocket: the client's messages are one stream of JSON values.

Browsers cannot set headers, so a token comes as the subprotocols `Bearer, TOKEN` or as the cookie `token`. As in etcd,
no other header reaches the call.

Source: etcd server/embed/serve.go, github.com/tmc/grpc-websocket-proxy.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import Code
from balsad.server.api.gateway.calls import Metadata, StreamingCall, UnaryCall, broken_json_code, respond_error
from balsad.server.api.gateway.go_scan import EndOfInputError, Ends, GoJsonError, scan
from balsad.server.api.gateway.parser_thread import TooLargeError
from balsad.server.transport.websocket import WebSocket

if TYPE_CHECKING:
    from balsad.server.api.gateway.handlers import Gateway
    from balsad.server.api.gateway.parser_thread import Outcome, ParseJob
    from balsad.server.api.gateway.routes import Route
    from balsad.server.transport.http import HttpRequest

_BEARER: Final = "Bearer"
_UNFINISHED_BYTES_MAX: Final = 16 << 10
"""Size of a JSON value that a later message may continue. It is scanned again with each message."""


class WebSocketCall:
    """Accepts a WebSocket, and lives as long as that. The call begins with the first request."""

    def __init__(self, gateway: Gateway, route: Route, request: HttpRequest, client: Metadata) -> None:
        self._gateway = gateway
        self._route = route
        self._metadata = (*client, *_authorization(request))
        self._unfinished = b""
        """The beginning of a JSON value that the next message continues."""
        self._job: ParseJob | None = None
        self._call: StreamingCall | UnaryCall | None = None
        has_bearer = request.headers.get("sec-websocket-protocol", "").startswith(_BEARER)
        self._socket = WebSocket(request, _BEARER if has_bearer else "", self._on_data)
        self._socket.on_close = self._cancel

    def _cancel(self) -> None:
        if self._job is not None:
            self._job.is_canceled = True
            self._job = None
        if self._call is not None:
            self._call.cancel()

    def _on_data(self, request: HttpRequest) -> None:
        """Parse received data, which is the body of `request`, together with the unfinished rest of earlier data."""
        request.body, self._unfinished = self._unfinished + request.body, b""
        parse = partial(self._parse, request.body)
        self._job = self._gateway.parse(request, parse, partial(self._on_parsed, request))
        if self._socket.closed:
            self._cancel()

    def _parse(self, text: bytes) -> list[bytes]:
        """The complete requests in `text`, encoded. Raises: GoJsonError."""
        messages: list[bytes] = []
        position = 0
        ends: Ends = {}
        while self._route.has_many_requests or not messages:
            try:
                span = scan(text, position, ends)
            except EndOfInputError as error:
                if not error.is_empty:
                    if len(text) - position > _UNFINISHED_BYTES_MAX:
                        raise
                    self._unfinished = text[position:]
                break
            message = self._route.request()
            self._gateway.dialect.parse(text, span, ends, message)
            messages.append(message.SerializeToString())
            position = span[1]
        return messages

    def _on_parsed(self, request: HttpRequest, messages: Outcome) -> None:
        """Pass the parsed requests to the call, and ask for more data if the method takes more or none was complete."""
        route, socket = self._route, self._socket
        self._job = None
        if socket.closed:
            return
        if isinstance(messages, Exception):
            self._refuse(messages)
        elif not messages:
            socket.receive_more()
        elif route.has_many_requests:
            call = self._call or self._open()
            assert isinstance(call, StreamingCall)
            call.feed(messages, socket.receive_more)
        else:
            socket.ignore_data()
            call = self._open()
            call.small_ticket = request.small_ticket
            call.send(messages)
            if route.has_many_responses:
                socket.release()  # frees the admission slot, because the stream may last for any time

    def _refuse(self, error: Exception) -> None:
        """Cancel the call, and report an error of the parser to the client."""
        self._cancel()
        if isinstance(error, TooLargeError):
            respond_error(self._gateway.dialect, self._socket, Code.RESOURCE_EXHAUSTED, str(error))
            return
        if not isinstance(error, GoJsonError):
            respond_error(self._gateway.dialect, self._socket, Code.INTERNAL, "cannot parse the message")
            raise error
        # The code in the message is etcd's, which for a stream of requests does not blame the client. The status does.
        body = self._gateway.dialect.error(broken_json_code(self._route), str(error))
        self._socket.respond(400, {}, body.encode())

    def _open(self) -> StreamingCall | UnaryCall:
        """Start the gRPC call, with the WebSocket as its HTTP responder."""
        gateway, route, socket = self._gateway, self._route, self._socket
        if route.has_many_responses:
            self._call = StreamingCall(gateway, route, socket, self._metadata, {})
        else:
            self._call = UnaryCall(gateway, route, socket, self._metadata)
        self._call.on_failure = socket.set_status
        socket.on_close = self._cancel
        return self._call


def _authorization(request: HttpRequest) -> Metadata:
    """The token of the handshake as metadata. The cookie takes precedence."""
    tokens = [request.headers.get("sec-websocket-protocol", "").partition(f"{_BEARER},")[2].strip()]
    for cookie in reversed(request.headers.get("cookie", "").split(";")):
        name, _, value = cookie.strip().partition("=")
        if name == "token":
            tokens.append(value.strip('"'))
    return (("authorization", f"{_BEARER} {tokens[-1]}"),) if tokens[-1] else ()
