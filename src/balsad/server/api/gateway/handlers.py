"""HTTP handlers of the JSON gateway: they convert a JSON POST to a gRPC call, and its response to JSON.

    POST /v3/kv/range {"key":"YQ=="}   -->  /etcdserverpb.KV/Range   -->  {"header":{...},"kvs":[...],"count":"1"}
    POST /v3/watch ...                 -->  {"result":{...}} a line, for as long as the client listens

Source: grpc-gateway 1.16 runtime (mux.go, handler.go, errors.go), etcd server/embed/serve.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from google.protobuf.message import Message

from balsad.errors import Code
from balsad.server.api.gateway.dialects import HTTP_STATUSES, Dialect, GatewayV1, GatewayV2
from balsad.server.api.gateway.go_scan import EndOfInputError, Ends, GoJsonError, scan
from balsad.server.api.gateway.parser_thread import Outcome, ParseJob, ParserThread
from balsad.server.api.gateway.renderer import Renderer
from balsad.server.api.gateway.routes import ROUTES, Route
from balsad.server.api.gateway.transcoder import Transcoder
from balsad.server.api.loopback import GATEWAY, GATEWAY_ADDRESS, GATEWAY_CERTIFICATE, HttpCaller, Loopback
from balsad.server.api.web.responses import JSON
from balsad.server.observe.limit_log import Limit
from balsad.server.transport import HttpRequest, HttpResponder, RpcServer

if TYPE_CHECKING:
    from balsad.client.grpc_status import Status

_GRPC_TYPE: Final = {"Grpc-Metadata-Content-Type": "application/grpc"}
_UNSENT_BYTES_MAX: Final = 1 << 20
_WHOLE_BYTES_MAX: Final = 256 << 10
_MESSAGE_HEAD_BYTES: Final = 5
_METADATA_PREFIX: Final = "grpc-metadata-"
_RESERVED: Final = ("grpc-", "te", "content-type", "user-agent", ":")
_INLINE_BYTES_MAX: Final = 256 << 10
_INLINE_VALUES_MAX: Final = 512
"""Bodies within both limits are parsed on the event loop, in a few milliseconds at most."""
VALUES_MAX: Final = 250_000
"""Maximum number of JSON values in a body: parsing takes about 300 bytes of memory for each."""
_SENT_PER_ITERATION: Final = 256

Metadata = tuple[tuple[str, str], ...]


class Gateway:
    """The handler for paths below /v3/."""

    def __init__(self, server: RpcServer, *, has_new_errors: bool = False, names_clients: bool = False) -> None:
        """`has_new_errors`: use the dialect of 3.6 and later; `names_clients`: also pass on each client's port."""
        self._names_clients = names_clients
        self.dialect: Dialect = GatewayV2() if has_new_errors else GatewayV1()
        self.loopback = Loopback(server, peer_address=GATEWAY)
        self.renderer = Renderer(self.dialect)
        self._server = server
        self._parser = ParserThread()

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        route = ROUTES.get(request.path)
        if route is None:
            self.dialect.refuse_path(responder)
            return
        if request.method != "POST":
            self.dialect.refuse_method(responder)
            return
        body = request.body
        parse = partial(_read_messages, body, route, self.dialect)
        values = _count_values(body)
        if len(body) <= _INLINE_BYTES_MAX and values + body.count(b"\\") <= _INLINE_VALUES_MAX:
            outcome: Outcome
            try:
                outcome = parse()
            except GoJsonError as error:
                outcome = error
            self._on_parsed(request, route, responder, outcome)
        elif self._admit_large(request, values, responder):
            job = ParseJob(parse, partial(self._on_parsed, request, route, responder))
            responder.on_close = partial(setattr, job, "is_canceled", True)
            self._parser.submit(job)

    def _admit_large(self, request: HttpRequest, values: int, responder: HttpResponder) -> bool:
        """Whether a large body may be parsed; if not, the client gets an error."""
        if values > VALUES_MAX:
            self._server.limit_log.exceeded(Limit.JSON_VALUES, VALUES_MAX, request.peer_address)
            text = f"request body has more than {VALUES_MAX} JSON values"
            _respond_error(self.dialect, responder, Code.RESOURCE_EXHAUSTED, text)
            return False
        return True

    def _on_parsed(self, request: HttpRequest, route: Route, responder: HttpResponder, messages: Outcome) -> None:
        if isinstance(messages, GoJsonError):
            # For streams of requests etcd's gateway does not report the error as the client's.
            code = Code.UNKNOWN if route.has_many_requests else Code.INVALID_ARGUMENT
            _respond_error(self.dialect, responder, code, str(messages))
            return
        if isinstance(messages, Exception):
            _respond_error(self.dialect, responder, Code.INTERNAL, "cannot parse the request body")
            raise messages
        # Before the client's own metadata, as the first of two equal names counts.
        metadata = (*_client(request, with_port=self._names_clients), *_metadata(request))
        if route.has_many_responses:
            _Streaming(self, route, responder, metadata, _GRPC_TYPE if messages else {}).send(messages)
        else:
            call = _Unary(self, route, responder, metadata)
            call.small_ticket = request.small_ticket
            call.send(messages)


def _count_values(body: bytes) -> int:
    """About the number of JSON values in a body. Commas and brackets within strings count, too; base64 has none."""
    return len(body) - len(body.translate(None, b",[{"))


def _read_messages(body: bytes, route: Route, dialect: Dialect) -> list[bytes]:
    """The encoded requests of a body: one, or any number for a method with a stream of requests. Raises GoJsonError.

    In such a stream an error after the first request ends it silently.
    """
    messages: list[bytes] = []
    pos = 0
    ends: Ends = {}
    while True:
        message: Message = route.request()
        try:
            span = scan(body, pos, ends)
            pos = span[1]
            dialect.parse(body, span, ends, message)
        except GoJsonError as error:
            if messages:
                return messages
            if not isinstance(error, EndOfInputError) or not error.is_empty:
                raise
            return [] if route.has_many_requests else [b""]
        messages.append(message.SerializeToString())
        if not route.has_many_requests:
            return messages


def _metadata(request: HttpRequest) -> Metadata:
    """The call's metadata from the HTTP headers. Source: runtime annotateContext, etcd's token by Authorization."""
    metadata: list[tuple[str, str]] = []
    for name, value in request.headers.items():
        if name == "authorization":
            metadata += [("grpcgateway-authorization", value), ("authorization", value)]
        elif name.startswith(_METADATA_PREFIX):
            name = name.removeprefix(_METADATA_PREFIX)
            if name and not name.startswith(_RESERVED):
                metadata.append((name, value))
        elif name == "grpc-timeout":
            metadata.append((name, value))
    return tuple(metadata)


def _client(request: HttpRequest, *, with_port: bool) -> Metadata:
    """Without the port, all connections of a host share one cached header block."""
    address = request.peer_address if with_port else request.peer_address.rpartition(":")[0]
    name = quote(request.peer_name, safe=" ,:@")
    return (GATEWAY_ADDRESS.decode(), address), (GATEWAY_CERTIFICATE.decode(), name)


def _respond_error(dialect: Dialect, responder: HttpResponder, code: int, text: str) -> None:
    responder.respond(HTTP_STATUSES.get(Code(code), 500), JSON, dialect.error(code, text).encode())


class _Call(HttpCaller):
    """A gRPC call for an HTTP client. It is canceled when that client disconnects: it may wait for a lock."""

    def __init__(self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata) -> None:
        self._gateway = gateway
        self._dialect = gateway.dialect
        self._route = route
        self._responder = responder
        self.stream = gateway.loopback.open(route.method, metadata, self)
        responder.on_close = self._on_client_gone

    def send(self, messages: list[bytes], start: int = 0) -> None:
        """Send the requests from `start` on, a limited number in each iteration of the event loop."""
        if start and self._responder.closed:
            return
        end = min(len(messages), start + _SENT_PER_ITERATION)
        closes = not self._route.is_kept_open
        for number in range(start, end):
            self.stream.send(messages[number], last=closes and number + 1 == len(messages))
        if closes and not messages:
            self.stream.finish()
        self._gateway.loopback.flush()
        if end < len(messages):
            asyncio.get_running_loop().call_soon(self.send, messages, end)

    def _on_client_gone(self) -> None:
        self.stream.cancel()
        self._gateway.loopback.flush()

    def on_message(self, data: bytes) -> None:
        raise NotImplementedError

    def on_end(self, status: Status) -> None:
        raise NotImplementedError


class _Unary(_Call):
    """A call with one response. A large one is converted and sent as the client reads it."""

    def __init__(self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata) -> None:
        super().__init__(gateway, route, responder, metadata)
        self._response = b""
        self._received = bytearray()
        self._transcoder: Transcoder | None = None
        if route.method.startswith("/etcdserverpb.KV/"):
            self.stream.on_part = self._on_part

    def on_message(self, data: bytes) -> None:
        self._response = data

    def _on_part(self, data: bytes) -> None:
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
            responder.start(200, {**JSON, **_GRPC_TYPE})
        responder.write(self._dialect.finish(self._transcoder.feed(data)).encode())
        if not responder.has_room(0):
            self.stream.pause()

    def _on_writable(self) -> None:
        self.stream.resume()
        self._gateway.loopback.flush()

    def on_end(self, status: Status) -> None:
        responder = self._responder
        if responder.closed:
            return
        if self._transcoder is not None:
            # After an error the JSON text is incomplete, which no client takes for a result.
            responder.end()
            return
        self._response = self._response or bytes(self._received[_MESSAGE_HEAD_BYTES:])
        if status.code != Code.OK:
            _respond_error(self._dialect, responder, status.code, status.text)
            return
        respond = partial(responder.respond, 200, {**JSON, **_GRPC_TYPE})
        self._gateway.renderer.render(self._route.response_type, self._response, respond)


class _Streaming(_Call):
    """A call whose responses become lines. While the client does not read, the call's HTTP/2 window is not extended."""

    def __init__(
        self, gateway: Gateway, route: Route, responder: HttpResponder, metadata: Metadata, headers: dict[str, str]
    ) -> None:
        super().__init__(gateway, route, responder, metadata)
        self._headers = {**JSON, **headers}
        self._has_begun = False
        self._unrendered: deque[bytes] = deque()
        self._is_rendering = False
        self._is_draining = False
        self._status: Status | None = None
        responder.on_writable = self._on_writable

    def on_message(self, data: bytes) -> None:
        self._unrendered.append(data)
        self._drain()

    def on_end(self, status: Status) -> None:
        self._status = status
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
        elif self._is_rendering or not responder.has_room(_UNSENT_BYTES_MAX):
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
        responder = self._responder
        if status.code != Code.OK:
            http_status = HTTP_STATUSES.get(Code(status.code), 500)
            self._begin(http_status)
            responder.write(self._dialect.stream_error(status.code, http_status, status.text).encode())
        else:
            self._begin(200)
        responder.end()

    def _begin(self, status: int) -> None:
        if not self._has_begun:
            self._has_begun = True
            self._responder.start(status, self._headers)

    def _on_writable(self) -> None:
        if not self._is_rendering:
            self.stream.resume()
            self._gateway.loopback.flush()
