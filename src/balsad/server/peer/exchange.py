"""Requests to the peer port and their responses, with etcd's response texts.

Source: etcd httptypes/errors.go.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Final

from balsad.base.go.json import quote
from balsad.server.transport.http import BodyReader, HttpRequest
from balsad.server.transport.http1_response import Http1Response

Handler = Callable[[HttpRequest, "PeerResponder"], None]
"""Responds to a request with its whole body, at once or later."""


@dataclass(frozen=True, slots=True)
class Route:
    """The handler of a path: `handler` with the whole body, or `begin` with the head alone.

    `begin` returns a reader for the body, or responds at once and returns None.
    """

    handler: Handler | None = None
    _: KW_ONLY
    begin: Callable[[HttpRequest, PeerResponder], BodyReader | None] | None = None
    body_bytes_max: int = 64 << 10


class OutgoingStream:
    """An endless response: each write is sent immediately as a chunk."""

    def __init__(self, response: Http1Response) -> None:
        self._responder = response
        self._connection = response.connection
        self.on_lost: Callable[[str], None] | None = None
        """Called once when the connection is lost, with the reason."""
        response.on_close = self._on_close

    @property
    def on_writable(self) -> Callable[[], None] | None:
        """Called when the socket has space again after `is_full`."""
        return self._responder.on_writable

    @on_writable.setter
    def on_writable(self, callback: Callable[[], None] | None) -> None:
        self._responder.on_writable = callback

    @property
    def is_full(self) -> bool:
        """Whether the socket is full; further writes wait in memory."""
        return self._connection.paused

    @property
    def unsent_bytes(self) -> int:
        return self._connection.queued_bytes + self._connection.sink.get_write_buffer_size()

    def write(self, data: bytes) -> None:
        self._responder.write_now(data)

    def close(self) -> None:
        """End the response normally."""
        self.on_lost = self.on_writable = None
        self._responder.keep_alive = False
        self._responder.end()

    def abort(self) -> None:
        self.on_lost = self.on_writable = None
        self._connection.abort()

    def _on_close(self) -> None:
        if self.on_lost is not None:
            self.on_lost(self._responder.lost_by)


class PeerResponder:
    """Responds to one request."""

    __slots__ = ("_responder", "headers")

    def __init__(self, response: Http1Response) -> None:
        self._responder = response
        self.headers: dict[str, str] = {}
        """Headers of every response."""

    def respond(self, status: int, body: bytes = b"", headers: Mapping[str, str] | None = None) -> None:
        """Send a whole response."""
        self._responder.respond(status, {**self.headers, **(headers or {})}, body)

    def fail(self, status: int, text: str, headers: Mapping[str, str] | None = None) -> None:
        """Respond with an error text. Source: Go's http.Error."""
        self.respond(status, f"{text}\n".encode(), {**(headers or {}), **_ERROR})

    def fail_as_json(self, status: int, message: str) -> None:
        """Respond with an error as JSON. Source: etcd httptypes.HTTPError."""
        body = f'{{"message":{quote(message)}}}'
        self.respond(status, body.encode("utf-8", "surrogateescape"), {"Content-Type": "application/json"})

    def allows(self, request: HttpRequest, method: str) -> bool:
        """Whether the request has this method; otherwise an error response is sent."""
        if request.method == method:
            return True
        self.fail(405, "Method Not Allowed", {"Allow": method})
        return False

    def start_stream(self) -> OutgoingStream | None:
        """Begin an endless response; None if the client has gone."""
        responder = self._responder
        if responder.closed:
            return None
        responder.start_stream(200, self.headers)
        return OutgoingStream(responder)

    def is_last(self) -> None:
        """Close the connection after the response."""
        self._responder.keep_alive = False

    def break_off(self) -> None:
        """Close the connection without a response; earlier requests keep theirs."""
        self._responder.connection.flush()
        self._responder.connection.abort()


_ERROR: Final = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}
