"""HTTP handlers of the JSON gateway: they convert a JSON POST to a gRPC call, and its response to JSON.

    POST /v3/kv/range {"key":"YQ=="}   -->  /etcdserverpb.KV/Range   -->  {"header":{...},"kvs":[...],"count":"1"}
    POST /v3/watch ...                 -->  {"result":{...}} a line, also while the body is still open
    GET /v3/watch, Upgrade: websocket  <->  the same requests and lines, each as a message

A body is *open* while the client is still sending it. Parsing gives an `Outcome`: the encoded gRPC requests, or an
error. A large body is parsed in a thread, as a `ParseJob` that is canceled if the client leaves.

Source: grpc-gateway 1.16 runtime (mux.go, handler.go, errors.go), etcd server/embed/serve.go.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final
from urllib.parse import quote

from google.protobuf.message import Message

from balsad.errors import Code
from balsad.server.api.gateway.calls import (
    GRPC_TYPE,
    Metadata,
    StreamingCall,
    UnaryCall,
    broken_json_code,
    respond_error,
)
from balsad.server.api.gateway.dialects import Dialect, GatewayV1, GatewayV2
from balsad.server.api.gateway.go_scan import EndOfInputError, Ends, GoJsonError, scan
from balsad.server.api.gateway.parser_thread import Outcome, ParseJob, ParserThread, TooLargeError
from balsad.server.api.gateway.plain_json import read_plain
from balsad.server.api.gateway.renderer import Renderer
from balsad.server.api.gateway.request_stream import RequestStream, count_values
from balsad.server.api.gateway.routes import ROUTES, Route
from balsad.server.api.loopback import GATEWAY, GATEWAY_ADDRESS, GATEWAY_CERTIFICATE, Loopback
from balsad.server.api.web.responses import JSON
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.transport.rpc_server import RpcServer

_METADATA_PREFIX: Final = "grpc-metadata-"
_RESERVED: Final = ("grpc-", "te", "content-type", "user-agent", ":")
_INLINE_BYTES_MAX: Final = 256 << 10
_INLINE_VALUES_MAX: Final = 512
"""Bodies within both limits are parsed on the event loop, in a few milliseconds at most."""
_PLAIN_VALUES_MAX: Final = 8192
"""The same limit for plain bodies (see `plain_json`), which are read faster. A txn with three lists of 128 entries
fits, also with every field given.
"""
VALUES_MAX: Final = 250_000
"""Maximum number of JSON values in a body: parsing takes about 300 bytes of memory for each."""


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
        """Route a request: to a WebSocket, to a reader of its open body, or to the parser of its complete body."""
        route = ROUTES.get(request.path)
        if route is None:
            self.dialect.refuse_path(responder)
            return
        if request.asks_for_websocket:
            self._accept_websocket(request, route, responder)
            return
        if request.method != "POST":
            self.dialect.refuse_method(responder)
            return
        request.needs_client = route.joins_queue
        if request.open_body is not None:
            RequestStream(self, route, request, request.open_body, responder, self._metadata(request))
            return
        job = self.read_request(request, route, partial(self._on_parsed, request, route, responder))
        if job is not None:
            responder.on_close = partial(setattr, job, "is_canceled", True)

    def _accept_websocket(self, request: HttpRequest, route: Route, responder: HttpResponder) -> None:
        # Imported here because most members never need the library.
        from balsad.server.api.gateway.websocket_calls import WebSocketCall
        from balsad.server.transport.websocket import handshake_error

        if problem := handshake_error(request):
            headers = {**JSON, "Sec-WebSocket-Version": "13"}
            body = self.dialect.error(Code.INVALID_ARGUMENT, problem).encode()
            responder.respond(400 if request.method == "GET" else 405, headers, body)
        else:
            WebSocketCall(self, route, request, _client(request, with_port=self._names_clients))

    def read_request(self, request: HttpRequest, route: Route, done: Callable[[Outcome], None]) -> ParseJob | None:
        """Call `done` with the encoded requests in a request's body. Returns the job if that takes long."""
        is_short = len(request.body) <= _INLINE_BYTES_MAX
        if is_short and (messages := _read_plain(request.body, route)):
            done(messages)
            return None
        parse = partial(_read_messages if is_short else _read_long, request.body, route, self.dialect)
        return self.parse(request, parse, done)

    def parse(
        self, request: HttpRequest, parse: Callable[[], list[bytes]], done: Callable[[Outcome], None]
    ) -> ParseJob | None:
        """Run `parse` for a request's body, unless that has too many values. Returns the job if it takes long."""
        body = request.body
        values = count_values(body)
        if len(body) <= _INLINE_BYTES_MAX and values + body.count(b"\\") <= _INLINE_VALUES_MAX:
            try:
                messages = parse()
            except GoJsonError as error:
                done(error)
            else:
                done(messages)
        elif refusal := self._check_values(request, values):
            done(refusal)
        else:
            job = ParseJob(parse, done)
            self._parser.submit(job)
            return job
        return None

    def _check_values(self, request: HttpRequest, values: int) -> TooLargeError | None:
        """Log and return the error for a body with too many JSON values; None if it is within the limit."""
        if values <= VALUES_MAX:
            return None
        self._server.limit_log.exceeded(Limit.JSON_VALUES, VALUES_MAX, request.peer_address)
        return TooLargeError(f"request body has more than {VALUES_MAX} JSON values")

    def check_limits(self, request: HttpRequest, size: int, values: int) -> TooLargeError | None:
        """The error for a message of an open body that is larger than a complete body may be."""
        size_max = self._server.limits.http_body_bytes_max
        if size <= size_max:
            return self._check_values(request, values)
        self._server.limit_log.exceeded(Limit.HTTP_SIZE, size_max, request.peer_address)
        return TooLargeError(f"a request in the body is larger than {size_max} bytes")

    def _metadata(self, request: HttpRequest) -> Metadata:
        # Before the client's own metadata, as the first of two equal names counts.
        return (*_client(request, with_port=self._names_clients), *_header_metadata(request))

    def _on_parsed(self, request: HttpRequest, route: Route, responder: HttpResponder, messages: Outcome) -> None:
        """Start the gRPC call with the parsed requests, or respond with the parser's error."""
        if isinstance(messages, TooLargeError):
            respond_error(self.dialect, responder, Code.RESOURCE_EXHAUSTED, str(messages))
            return
        if isinstance(messages, GoJsonError):
            respond_error(self.dialect, responder, broken_json_code(route), str(messages))
            return
        if isinstance(messages, Exception):
            respond_error(self.dialect, responder, Code.INTERNAL, "cannot parse the request body")
            raise messages
        metadata = self._metadata(request)
        if route.has_many_responses:
            StreamingCall(self, route, responder, metadata, GRPC_TYPE if messages else {}).send(messages)
        else:
            call = UnaryCall(self, route, responder, metadata)
            # With the ticket, the request's admission slot can be freed if the call begins to wait for a lock.
            call.small_ticket = request.small_ticket
            call.send(messages)


def takes_open_body(request: HttpRequest) -> bool:
    """Whether a request, of which only the head is known, is for a method with a stream of requests."""
    route = ROUTES.get(request.path.replace("/v3beta/", "/v3/", 1))
    return route is not None and route.has_many_requests and request.method == "POST" and not request.asks_for_websocket


def _read_plain(body: bytes, route: Route) -> list[bytes]:
    """The encoded request of a plain body with few values; empty for any other body."""
    message = read_plain(body, route.request) if count_values(body) <= _PLAIN_VALUES_MAX else None
    return [] if message is None else [message]


def _read_long(body: bytes, route: Route, dialect: Dialect) -> list[bytes]:
    """`_read_messages` for a body that was too long to be tried as a plain one on the event loop."""
    return _read_plain(body, route) or _read_messages(body, route, dialect)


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
            # An empty body is an empty stream, or one request without fields.
            return [] if route.has_many_requests else [b""]
        messages.append(message.SerializeToString())
        if not route.has_many_requests:
            return messages


def _header_metadata(request: HttpRequest) -> Metadata:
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
    """The metadata that names the HTTP client: its address, and the name in its certificate.

    Without the port, all connections of a host share one cached header block.
    """
    address = request.peer_address if with_port else request.peer_address.rpartition(":")[0]
    name = quote(request.peer_name, safe=" ,:@")
    return (GATEWAY_ADDRESS.decode(), address), (GATEWAY_CERTIFICATE.decode(), name)
