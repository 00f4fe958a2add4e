"""Methods of a server with their counters, and the router from a request's headers to its method."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.go.quote import quote_go
from balsad.server.transport.grpc_headers import (
    CONTENT_TYPE,
    RESERVED,
    RESPONSE_BLOCK,
    content_subtype,
    decode_binary,
    early_block,
    parse_timeout,
    response_block,
    timeout_complaint,
)
from balsad.server.transport.header_block import Field

if TYPE_CHECKING:
    from balsad.server.transport.admission import Lane
    from balsad.server.transport.call import Call
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.protocols import StreamHandler

CODE_OK: Final = 0
CODE_CANCELED: Final = 1
CODE_INVALID_ARGUMENT: Final = 3
CODE_UNIMPLEMENTED: Final = 12
CODE_INTERNAL: Final = 13
ALWAYS_SAMPLED_BYTES: Final = 64 << 10

_NAME: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+")
_BAD_VALUE: Final = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_PSEUDO: Final = frozenset((b":method", b":scheme", b":path", b":authority", b":protocol"))


Fast = Callable[["Headers", str | None, bytes], Any]
"""A function that may respond to a call at once, before its handler: see `RpcServer.unary`."""


class Method:
    """A gRPC method with its handlers, and counters that only grow.

    A unary method has a `handler`. It may also have `fast`, which is tried first and can respond without a `Call`
    object (see `RpcServer.unary`). A streaming method has a `factory` instead, which makes the handler of each stream.

    For speed, a unary call updates few counters. `received` and `sent` derive its messages from the number of calls,
    and a call to which `fast` has responded counts in `fast_responded` instead of `calls` and `ok`.
    """

    def __init__(
        self,
        path: str,
        handler: Callable[[Call, bytes], None] | None,
        fast: Fast | None,
        factory: Callable[[Call], StreamHandler] | None,
    ) -> None:
        self.path = path
        service, _, name = path[1:].rpartition("/")
        self.service = service
        self.name = name
        self.handler = handler
        self.fast = fast
        self.factory = factory
        self.small_lane: Lane | None = None
        self.large_lane: Lane | None = None
        """The admission queues whose memory its small and large unary calls are charged to. The server sets them."""
        self.classify: Callable[[bytes], str] | None = None
        """Names the kind of a small request that may pass the queues of an overload; empty for any other request.

        It is called only during an overload. The response to such a request must be small, or be sent in pieces.
        """
        self.fast_responded = 0
        self.calls = 0
        self.messages_in = 0
        self.messages_out = 0
        self.bytes_in = 0
        self.bytes_out = 0
        self.ok = 0
        self.failed: dict[int, int] = {}  # the number of calls, by status code
        self.code_when_gone = CODE_CANCELED
        """The status code that counts for a call whose client cancelled it or disconnected."""
        self.observe: Callable[[float, bool], None] | None = None
        """Gets the seconds of each call and whether it failed; set by `time_calls`."""
        self.on_end: Callable[[Call, int, str, bytes], None] | None = None
        """Gets each finished call with its status code, text and response; set by `note_ends`."""
        self.on_sample: Callable[[Http2Base, Headers, bytes, int, float], None] | None = None
        """Gets a sample of the finished calls: the request, the bytes in both directions, and when it was read."""
        self.calls_to_skip = 0
        """The number of calls before the next sample. Calls of ALWAYS_SAMPLED_BYTES or more are never skipped."""

    @property
    def is_stream(self) -> bool:
        return self.factory is not None

    @property
    def started(self) -> int:
        """Number of started calls."""
        return self.calls + self.fast_responded

    @property
    def received(self) -> int:
        """Number of received messages."""
        return self.messages_in if self.is_stream else self.started

    @property
    def sent(self) -> int:
        """Number of sent messages."""
        return self.messages_out if self.is_stream else self.ok + self.fast_responded

    @property
    def handled(self) -> dict[int, int]:
        """Number of finished calls by status code."""
        ended = dict(self.failed)
        ok = self.ok + self.fast_responded
        if ok:
            ended[CODE_OK] = ok
        return ended

    @property
    def is_busy(self) -> bool:
        """Whether a call waits for its response."""
        return self.calls > self.ok + sum(self.failed.values())

    def time_calls(self, observe: Callable[[float, bool], None], now: Callable[[], float]) -> None:
        """Call `observe` with the duration of each call from now on. Without it, calls are not timed."""
        self.observe = observe
        handler, fast, factory = self.handler, self.fast, self.factory
        if handler is not None:

            def timed_handler(call: Call, message: bytes) -> None:
                call.began = now()
                handler(call, message)

            self.handler = timed_handler
        if fast is not None:

            def timed_fast(headers: Headers, certificate_name: str | None, message: bytes) -> Any:
                began = now()
                response = fast(headers, certificate_name, message)
                if isinstance(response, bytes):
                    observe(now() - began, False)
                return response

            self.fast = timed_fast
        if factory is not None:

            def timed_factory(call: Call) -> StreamHandler:
                call.began = now()
                return factory(call)

            self.factory = timed_factory

    def notify_ends(self, on_end: Callable[[Call, int, str, bytes], None]) -> None:
        """Add `on_end` as a listener for the end of tracked calls.

        A call is *tracked* if some code has stored its request in `Call.asked`. This method tracks no call itself, so
        the listener gets only those that others select.
        """
        before = self.on_end
        if before is None:
            self.on_end = on_end
            return

        def both(call: Call, code: int, text: str, response: bytes) -> None:
            before(call, code, text, response)
            on_end(call, code, text, response)

        self.on_end = both

    def note_ends(self, on_end: Callable[[Call, int, str, bytes], None], *, with_fast: bool = False) -> None:
        """Add `on_end` as a listener, and track every call from now on, by storing its request in `Call.asked`.

        A request to which `fast` responds has no Call, so the listener misses it. `with_fast` means "report those
        requests too". That is achieved by removing `fast`, so that every request reaches `handler`.
        """
        self.notify_ends(on_end)
        handler, factory = self.handler, self.factory
        if with_fast:
            self.fast = None
        if handler is not None:

            def observed_handler(call: Call, message: bytes) -> None:
                call.asked = message
                handler(call, message)

            self.handler = observed_handler
        if factory is not None:

            def observed_factory(call: Call) -> StreamHandler:
                call.asked = b""
                return factory(call)

            self.factory = observed_factory

    def count_failed(self, code: int) -> None:
        self.failed[code] = self.failed.get(code, 0) + 1


class Headers:
    """The headers of a request, shared by all requests with the same header block."""

    def __init__(self, path: str, authority: str, metadata: dict[bytes, bytes], fields: list[Field]) -> None:
        self.path = path
        self.authority = authority
        self.metadata = metadata
        """The gRPC metadata: the first value of each field that the application may read, with binary values decoded.
        """
        self.fields = fields
        """All header fields as they were received."""
        self.memo: Any = None
        """For the application: what it has computed from these headers."""
        self.user: Any = None
        self.user_until = 0.0
        """For the application, like `memo`: the user of the token, and until when it is cached."""
        self.method: Method | None = None
        self.unary: Method | None = None
        """`method`, if it is unary and its response needs only the default headers. It enables the fast path."""
        # The encoded header block that begins a response.
        self.response_block = RESPONSE_BLOCK
        # The same for a response that has no message, and so consists only of trailers.
        self.trailers_block = RESPONSE_BLOCK
        # A refusal before any handler; code 0 means none. For HTTP requests it is the HTTP status.
        self.refusal_code = 0
        self.refusal_text = ""
        self.is_reset = False  # the fields are malformed: the stream is reset
        self.is_no_grpc = False  # not a valid gRPC request, on a connection that serves nothing else
        self.is_http = False  # the response is plain HTTP, not gRPC
        self.is_gzip = False


class Router:
    """Makes the `Headers` from the fields of a request."""

    def __init__(self) -> None:
        self.methods: dict[str, Method] = {}
        self.services: set[str] = set()

    def add(self, method: Method) -> None:
        self.methods[method.path] = method
        self.services.add(method.service)

    def route(self, fields: list[Field], serves_http: bool, serves_grpc: bool = True) -> tuple[Headers, bytes]:
        """Return the headers, with their method or their refusal, and the raw grpc-timeout (empty: none).

        `serves_http`: whether requests other than gRPC go to the HTTP handler, as
        over TLS. Without `serves_grpc` all requests go there.
        Source: grpc-go decodeHeader, operateHeaders, handleStream.
        """
        path = authority = http_method = content_type = timeout = encoding = b""
        subtype: bytes | None = None  # as in application/grpc+proto; None unless the content type is gRPC
        metadata: dict[bytes, bytes] = {}
        for name, value in fields:
            if name == b":path":
                path = value
            elif name == b":method":
                http_method = value
            elif name == b"content-type":
                content_type = value
                valid = content_subtype(value)
                if valid is not None:
                    subtype = valid
                    metadata.setdefault(name, value)
            elif name == b"grpc-timeout":
                timeout = value
            elif name == b"grpc-encoding":
                encoding = value
            elif name == b":authority":
                authority = value
                metadata.setdefault(name, value)
            elif name[:1] == b":" or name in RESERVED:
                continue
            elif name.endswith(b"-bin"):
                decoded = decode_binary(value)
                if decoded is not None:
                    metadata.setdefault(name, decoded)
            else:
                metadata.setdefault(name, value)
        headers = Headers(
            path.decode("utf-8", "surrogateescape"), authority.decode("utf-8", "replace"), metadata, fields
        )
        if not are_valid(fields):
            headers.is_reset = True
        elif serves_http and not (serves_grpc and content_type.startswith(CONTENT_TYPE)):
            headers.is_http = True
            headers.is_reset = not http_method or not path
        elif serves_http and http_method != b"POST":
            _refuse_by_http(headers, 405, f"invalid gRPC request method {_quoted(http_method)}")
        elif subtype is None:
            text = f"invalid gRPC request content-type {_quoted(content_type)}"
            _refuse_early(headers, serves_http, 415, CODE_INVALID_ARGUMENT, text)
        elif timeout and parse_timeout(timeout) is None:
            text = f"malformed grpc-timeout: {timeout_complaint(timeout)}"
            _refuse_early(headers, serves_http, 400, CODE_INTERNAL, text, subtype)
        elif http_method != b"POST":
            text = f"Received a HEADERS frame with :method {_quoted(http_method)} which should be POST"
            _refuse_early(headers, serves_http, 405, CODE_INTERNAL, text, subtype)
        else:
            headers.response_block = response_block(subtype, encoding == b"gzip")
            headers.trailers_block = response_block(subtype, False)
            self._resolve(headers, encoding)
        return headers, timeout

    def _resolve(self, headers: Headers, encoding: bytes) -> None:
        """Set the method of a valid gRPC request, or a refusal if the method or the encoding is unknown."""
        path = headers.path
        method = self.methods.get(path if path[:1] == "/" else "/" + path)
        if method is None:
            service, slash, name = (path[1:] if path[:1] == "/" else path).rpartition("/")
            if not slash:
                headers.refusal_code = CODE_UNIMPLEMENTED
                headers.refusal_text = f"malformed method name: {quote_go(path)}"
            elif service in self.services:
                headers.refusal_code = CODE_UNIMPLEMENTED
                headers.refusal_text = f"unknown method {name} for service {service}"
            else:
                headers.refusal_code = CODE_UNIMPLEMENTED
                headers.refusal_text = f"unknown service {service}"
        elif encoding not in (b"", b"identity", b"gzip"):
            headers.refusal_code = CODE_UNIMPLEMENTED
            name = quote_go(encoding.decode("utf-8", "surrogateescape"))
            headers.refusal_text = f"grpc: Decompressor is not installed for grpc-encoding {name}"
        else:
            headers.method = method
            headers.is_gzip = encoding == b"gzip"
            if method.handler is not None and headers.response_block is RESPONSE_BLOCK:
                headers.unary = method


def _quoted(value: bytes) -> str:
    return quote_go(value.decode("utf-8", "surrogateescape"))


def _refuse_by_http(headers: Headers, status: int, text: str) -> None:
    """Set a refusal that is sent as a plain HTTP response."""
    headers.is_http = True
    headers.refusal_code = status
    headers.refusal_text = text


def _refuse_early(headers: Headers, serves_http: bool, status: int, code: int, text: str, subtype: bytes = b"") -> None:
    """Set the refusal of a request that is not valid gRPC. `status` is the HTTP status, and `code` the gRPC code.

    With `serves_http`, the text is the body, as from Go's net/http. Otherwise it is the message of the gRPC status.
    """
    if serves_http:
        _refuse_by_http(headers, status, text)
        return
    headers.is_no_grpc = True
    headers.trailers_block = early_block(status, subtype)
    headers.refusal_code = code
    headers.refusal_text = text


def are_valid(fields: list[Field]) -> bool:
    """Whether these are valid fields of a request.

    Source: golang.org/x/net http2 readMetaFrame, checkPseudos.
    """
    seen: set[bytes] = set()
    has_regular_field = False
    for name, value in fields:
        if _BAD_VALUE.search(value):
            return False
        if name[:1] == b":":
            # Pseudo-headers must come first, be known, and occur once.
            if has_regular_field or name not in _PSEUDO or name in seen:
                return False
            seen.add(name)
        elif _NAME.fullmatch(name) is None:
            return False
        else:
            has_regular_field = True
    return True
