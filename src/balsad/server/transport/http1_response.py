"""The response to one HTTP/1.1 request: complete, chunked, or unbounded.

Source: messages and header order as in Go's net/http server.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from email.utils import formatdate
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from balsad.server.transport.http import has_body, with_type
from balsad.server.transport.http1_request import RequestHead

if TYPE_CHECKING:
    from balsad.server.transport.admission import Ticket
    from balsad.server.transport.http import HttpRequest
    from balsad.server.transport.http1_connection import Http1Connection

WRITABLE_MARK: Final = 64 * 1024
DISCARD_BYTES_MAX: Final = 256 << 10
"""Bytes read of a body that is not used. Source: Go's maxPostHandlerReadBytes."""


def reason(status: int) -> str:
    try:
        return HTTPStatus(status).phrase
    except ValueError:
        return f"status code {status}"


class DiscardedBody:
    """Drops the body of a request whose response is ready; calls `respond` at its end, or after DISCARD_BYTES_MAX."""

    def __init__(self, respond: Callable[[], None]) -> None:
        self._respond: Callable[[], None] | None = respond
        self._bytes_left = DISCARD_BYTES_MAX

    def feed(self, data: bytes) -> None:
        self._bytes_left -= len(data)
        if self._bytes_left < 0:
            self.end()

    def end(self) -> None:
        respond, self._respond = self._respond, None
        if respond is not None:
            respond()

    def lost(self) -> None:
        self._respond = None


class Http1Response:
    """The response to one request. It implements `HttpResponder` (see `http`).

    A handler calls either `respond`, or `start`, any number of `write` calls and `end`.
    """

    def __init__(self, connection: Http1Connection, head: RequestHead) -> None:
        self.connection = connection
        self.is_head = head.method == "HEAD"
        self.is_old = head.version == "HTTP/1.0"
        """Whether the client speaks HTTP/1.0, which has no chunks."""
        self.keep_alive = head.keep_alive and not connection.draining
        self.closed = False
        self.started = False
        self.is_endless = False
        """Whether the response is a stream that does not end by itself, so that a shutdown does not wait for it."""
        self.lost_by = ""
        """The reason why the connection was lost."""
        self.on_close: Callable[[], None] | None = None
        self.on_writable: Callable[[], None] | None = None
        self._ticket: Ticket | None = None

    def serve(self, request: HttpRequest) -> None:
        """Pass the request to the server's handler as soon as it is admitted. Other members never wait."""
        if "upgrade" in request.headers:
            request.connection = self.connection
        self.admit(request, lambda: self.connection.server.http(request, self))

    def admit(self, request: HttpRequest, start: Callable[[], None]) -> None:
        """Call `start` as soon as the request's lane has space."""
        server = self.connection.server
        self._ticket = server.budget.admission.http_ticket(request) if server.serves == "client" else None
        if self._ticket is None:
            start()
        else:
            self._ticket.submit(start)

    @property
    def is_delayed(self) -> bool:
        """Whether the request waits for admission."""
        return self._ticket is not None and self._ticket in self._ticket.lane.delayed

    def release(self) -> None:
        """Give up the request's place in its lane."""
        if self._ticket is not None:
            self._ticket.release()

    @property
    def pending_bytes(self) -> int:
        return self.connection.queued_bytes

    def has_capacity(self, most: int) -> bool:
        """Whether the handler may write more: up to `most` queued bytes, or WRITABLE_MARK while memory is scarce."""
        pending = self.connection.queued_bytes
        return pending <= WRITABLE_MARK or (pending <= most and not self.connection.server.is_crowded)

    def respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        """Send a whole response; a Content-Length is added."""
        self.release()
        if self.closed or self.started:
            return
        self.started = True
        if not self.connection.postpone(lambda: self._respond(status, headers, body)):
            self._respond(status, headers, body)

    def _respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        self.keep_alive = self.keep_alive and self.connection.may_keep()
        bodiless = not has_body(status)
        head = self._head(status, headers, None if bodiless else body, chunked=False)
        self.connection.send(head if self.is_head or bodiless else head + body)
        self._finish()

    def start(self, status: int, headers: Mapping[str, str]) -> None:
        """Begin a response whose length is not known yet."""
        self.release()
        if self.closed or self.started:
            return
        self.started = True
        if self.is_old:
            # HTTP/1.0 has no chunks: the response ends with the connection.
            self.keep_alive = False
        self.connection.send(self._head(status, headers, None, chunked=not self.is_old))

    def write(self, chunk: bytes) -> None:
        if self.closed or not chunk or self.is_head:
            return
        self.connection.send(chunk if self.is_old else b"%x\r\n%b\r\n" % (len(chunk), chunk))

    def start_stream(self, status: int, headers: Mapping[str, str]) -> None:
        """Begin an endless response, which `write_now` continues."""
        self.start(status, headers)
        self.is_endless = True
        self.connection.flush()

    def write_now(self, chunk: bytes) -> None:
        """Write a chunk immediately, not at the end of the iteration."""
        if not self.closed:
            self.connection.send_now(chunk if self.is_old else b"%x\r\n%b\r\n" % (len(chunk), chunk))

    def end(self) -> None:
        if self.closed:
            return
        if not self.is_old and not self.is_head:
            self.connection.send(b"0\r\n\r\n")
        self._finish()

    def lost(self, why: str) -> None:
        """Record that the connection is lost."""
        if self._ticket is not None:
            self._ticket.cancel()
        if not self.closed:
            self.closed = True
            self.lost_by = why
            if self.on_close is not None:
                self.on_close()
        self.detach()

    def detach(self) -> None:
        """Forget the application's callbacks, once the response has ended. They refer back to it: a reference cycle."""
        self.on_close = self.on_writable = None

    def _finish(self) -> None:
        self.closed = True
        self.detach()
        self.connection.answered(self.keep_alive)

    def _head(self, status: int, headers: Mapping[str, str], body: bytes | None, chunked: bool) -> bytes:
        """Encode the status line and the headers. `body` is None if there is none, or if its length is unknown."""
        lines = [f"HTTP/1.{0 if self.is_old else 1} {status} {reason(status)}"]
        for name in sorted(headers):
            lines.append(f"{name}: {headers[name]}")
        if "Date" not in headers:
            lines.append(f"Date: {formatdate(self.connection.server.wall_clock(), usegmt=True)}")
        if body is not None:
            if "Content-Length" not in headers:
                lines.append(f"Content-Length: {len(body)}")
            if "Content-Type" not in headers and "Content-Type" in (guessed := with_type(headers, body)):
                lines.append(f"Content-Type: {guessed['Content-Type']}")
        if "Connection" not in headers:
            if self.is_old:
                if self.keep_alive:
                    lines.append("Connection: keep-alive")
            elif not self.keep_alive:
                lines.append("Connection: close")
        if chunked:
            lines.append("Transfer-Encoding: chunked")
        return ("\r\n".join(lines) + "\r\n\r\n").encode("utf-8", "surrogateescape")
