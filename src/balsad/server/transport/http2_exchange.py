"""Plain HTTP requests over HTTP/2, and their responses."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from email.utils import formatdate
from functools import partial
from typing import TYPE_CHECKING

from balsad.base.http2_frames import DATA, FLAG_END_STREAM, frame, header_frames, window_update
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.header_block import encode, status_field
from balsad.server.transport.http import HttpRequest, has_body, with_type
from balsad.server.transport.open_body import OpenBody
from balsad.server.transport.stream import NARROW_WINDOW, Stream

if TYPE_CHECKING:
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.methods import Headers

_WINDOW_STEP = 2 << 20
# Header fields of HTTP/1 connections, which HTTP/2 does not use.
_HOP_BY_HOP = frozenset(("connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"))


class Http2Exchange(Stream):
    """One request and its response.

    To the connection it is a `Stream`, whose docstrings describe the `on_` methods and the windows. To the HTTP
    handler it is an `HttpResponder`. The body is normally collected in `body` before the handler is called. For a
    request that `RpcServer.takes_open_body` accepts, the handler is called at once, and reads `open_body` as it
    arrives.
    """

    on_close: Callable[[], None] | None = None
    started: bool = False
    is_head: bool = False
    open_body: OpenBody | None = None

    def __init__(self, connection: Http2Base, stream_id: int, headers: Headers) -> None:
        super().__init__(connection, stream_id)
        self.headers = headers
        self.body = bytearray()

    # Events of the connection.

    def on_data(self, data: bytes) -> None:
        takes_open_body = self.connection.server.takes_open_body
        if takes_open_body is not None and self.open_body is None and not self.body and not self.recv_closed:
            request = self._request(b"")
            if takes_open_body(request):
                self.open_body = request.open_body = OpenBody(self.connection.count_partial, self._refill_window)
                self._serve(request)
        if self.open_body is not None:
            self.open_body.feed(data)
            return
        if len(self.body) + len(data) > self.connection.limits.http_body_bytes_max:
            self.drop_received()
            self.connection.exceeded(Limit.HTTP_SIZE, self.connection.limits.http_body_bytes_max)
            self.respond(413, {"Content-Type": "text/plain; charset=utf-8"}, b"413 Request Entity Too Large")
            return
        self.body += data
        self.connection.count_partial(len(data))

    def on_half_close(self) -> None:
        self.recv_closed = True
        if self.closed:
            return
        if self.open_body is not None:
            self.open_body.end()
            return
        body = bytes(self.body)
        self.drop_received()
        self._serve(self._request(body))

    def _request(self, body: bytes) -> HttpRequest:
        method = "GET"
        fields: dict[str, str] = {}
        for name, value in self.headers.fields:
            text = value.decode("utf-8", "surrogateescape")
            if name == b":method":
                method = text
            elif name[:1] != b":":
                key = name.decode("latin-1")
                separator = "; " if key == "cookie" else ", "
                fields[key] = fields[key] + separator + text if key in fields else text
        if self.headers.authority:
            fields.setdefault("host", self.headers.authority)
        self.is_head = method == "HEAD"
        connection = self.connection
        return HttpRequest(
            method,
            self.headers.path,
            fields,
            body,
            version="HTTP/2.0",
            secure=connection.secure,
            peer_name=connection.peer_name,
            peer_address=connection.peer_address,
        )

    def _serve(self, request: HttpRequest) -> None:
        """Pass the request to the server's HTTP handler as soon as it is admitted."""
        connection = self.connection
        self.ticket = connection.server.budget.admission.http_ticket(request)
        if self.ticket is None:
            connection.server.http(request, self)
        else:
            self.ticket.submit(partial(connection.server.http, request, self))

    def missing_bytes(self) -> int:
        # The length need not be announced: a large body gets its window in steps.
        size = len(self.body if self.open_body is None else self.open_body.data)
        return _WINDOW_STEP - size % _WINDOW_STEP if size >= NARROW_WINDOW else 0

    def withholds_window(self) -> bool:
        return self.open_body is not None and self.open_body.is_full

    def _refill_window(self) -> None:
        """Let the client send more, after the handler has read from the open body."""
        if self.connection.is_narrow:
            self.refill_narrow_window()
        elif self.recv_used > NARROW_WINDOW and not (self.recv_closed or self.closed or self.withholds_window()):
            self.connection.out.append(window_update(self.stream_id, self.recv_used))
            self.recv_used = 0
            self.connection.mark()

    def _release(self) -> None:
        if self.ticket is not None:
            self.ticket.release()

    def on_gone(self) -> None:
        self.drop_received()
        if self.ticket is not None:
            self.ticket.cancel()
        if not self.closed:
            self.closed = True
            if self.on_close is not None:
                self.on_close()
        self.detach()

    def detach(self) -> None:
        self.on_close = self.on_writable = self.on_drained = None
        if self.open_body is not None:
            self.drop_received()

    # Methods for the application.

    def respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        """Send a whole response; a Content-Length is added."""
        self._release()
        if self.closed or self.started:
            return
        self.started = True
        headers = with_type(headers, body)
        if self.is_head or not body or not has_body(status):
            self.end_with(self._head(status, headers, len(body), True))
        else:
            self.connection.out.append(self._head(status, headers, len(body), False))
            self._write_before_reset()
            self.end_with_data(body)
        self.detach()

    def start(self, status: int, headers: Mapping[str, str]) -> None:
        """Begin a response whose length is not known yet."""
        self._release()
        if self.closed or self.started:
            return
        self.started = True
        self.connection.out.append(self._head(status, headers, None, False))
        self.connection.mark()

    def write(self, chunk: bytes) -> None:
        if chunk and not self.closed and not self.is_head:
            self.queue(b"", chunk)

    def end(self) -> None:
        """End the response."""
        if not self.closed:
            self._write_before_reset()
            self.end_with(frame(DATA, FLAG_END_STREAM, self.stream_id, b""))
            self.detach()

    def _write_before_reset(self) -> None:
        """A response that ends before its request is followed by a reset. curl 7.88 loses it if both arrive as one."""
        if not self.recv_closed:
            self.connection.write_gathered()

    def _head(self, status: int, headers: Mapping[str, str], length: int | None, ends_stream: bool) -> bytes:
        fields: list[tuple[bytes, bytes]] = []
        for name in sorted(headers):
            key = name.lower()
            if key not in _HOP_BY_HOP and key not in ("date", "content-length"):
                fields.append((key.encode("latin-1"), headers[name].encode("utf-8", "surrogateescape")))
        if length is not None and has_body(status):
            fields.append((b"content-length", b"%d" % length))
        fields.append((b"date", formatdate(self.connection.server.wall_clock(), usegmt=True).encode()))
        return header_frames(self.stream_id, status_field(status) + encode(fields), ends_stream)

    def drop_received(self) -> None:
        if self.open_body is not None:
            self.open_body.lost()
        self.end_partial(len(self.body))
        self.body = bytearray()
