"""HTTP requests and responders, the same for HTTP/1.1 and HTTP/2."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from balsad.server.transport.admission import Ticket
    from balsad.server.transport.http1_connection import Http1Connection
    from balsad.server.transport.open_body import OpenBody

# Source: net/http DetectContentType.
_BINARY: Final = re.compile(rb"[\x00-\x08\x0b\x0e-\x1a\x1c-\x1f]")


def has_body(status: int) -> bool:
    """Whether a response of this status may have a body."""
    return status >= 200 and status not in (204, 304)


def with_type(headers: Mapping[str, str], body: bytes) -> Mapping[str, str]:
    """The headers with a Content-Type, text or binary, guessed from the body like Go."""
    if not body or "Content-Type" in headers or "Content-Encoding" in headers:
        return headers
    is_text = _BINARY.search(body[:512]) is None
    return {**headers, "Content-Type": "text/plain; charset=utf-8" if is_text else "application/octet-stream"}


class HttpRequest:
    """A request with its whole body, or with an open one."""

    def __init__(
        self,
        method: str,
        target: str,
        headers: dict[str, str],
        body: bytes,
        *,
        version: str,
        secure: bool,
        peer_name: str,
        peer_address: str,
    ) -> None:
        self.method = method
        self.target = target
        path, _, query = target.partition("?")
        self.path = path
        self.query = query
        self.headers = headers
        """Headers by lower-case name; values of a repeated name are joined with ", ", cookies with "; "."""
        self.body = body
        self.version = version
        self.secure = secure
        self.peer_name = peer_name
        self.peer_address = peer_address
        self.open_body: OpenBody | None = None
        """In place of `body`, if the client has not sent all of it yet; see `RpcServer.takes_open_body`."""
        self.small_ticket: Ticket | None = None
        """The place of a small request in its lane. A handler releases it before a wait that may take any time."""
        self.needs_client = False
        """Set by a handler whose work must end as soon as the client ends its side of the connection."""
        self.connection: Http1Connection | None = None
        """The connection, if the request asks to switch it to another protocol."""

    def header_tokens(self, name: str) -> list[str]:
        """The comma-separated items of a header, in lower case."""
        return [token.strip().lower() for token in self.headers.get(name, "").split(",")]

    @property
    def asks_for_websocket(self) -> bool:
        return "websocket" in self.header_tokens("upgrade") and "upgrade" in self.header_tokens("connection")

    def as_post(self, body: bytes) -> HttpRequest:
        """A POST of the same client to the same path."""
        return HttpRequest(
            "POST",
            self.path,
            self.headers,
            body,
            version=self.version,
            secure=self.secure,
            peer_name=self.peer_name,
            peer_address=self.peer_address,
        )


class BodyReader(Protocol):
    """Receives a request's body piece by piece."""

    def feed(self, data: bytes) -> None: ...

    def end(self) -> None:
        """The body is complete; respond to the request."""

    def lost(self) -> None:
        """There will be no more of the body: the client has gone, or already has its response."""


class HttpResponder(Protocol):
    """Responds to one request, at once or in parts."""

    on_close: Callable[[], None] | None
    """Called when the connection is lost before the response is complete."""
    on_writable: Callable[[], None] | None
    """Called when `pending_bytes` falls below 64 KiB again."""

    @property
    def pending_bytes(self) -> int:
        """Bytes that the client has not read yet."""

    def has_capacity(self, most: int) -> bool:
        """Whether to write more data that could also wait, see `Stream.has_capacity`."""

    @property
    def closed(self) -> bool:
        """Whether the response is complete, or the client has gone."""

    def respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        """Send a whole response; a Content-Length is added."""

    def start(self, status: int, headers: Mapping[str, str]) -> None:
        """Begin a response whose length is not known yet."""

    def write(self, chunk: bytes) -> None: ...

    def end(self) -> None: ...
