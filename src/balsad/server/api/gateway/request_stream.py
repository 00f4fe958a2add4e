"""A call of the JSON gateway whose HTTP body is still open: each request is passed on as soon as it is complete.

    find the end of a JSON value --> parse it --> send it, as fast as the client reads the responses --> next

As with a complete body, broken JSON is an error in the first request, and ends the requests after it.

Source: grpc-gateway's handlers for methods with a stream of requests.
"""

from __future__ import annotations

import asyncio
import re
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import Code
from balsad.server.api.gateway.calls import GRPC_TYPE, Metadata, StreamingCall, broken_json_code, respond_error
from balsad.server.api.gateway.go_scan import DEPTH_MAX, GoJsonError
from balsad.server.api.gateway.parser_thread import Outcome, ParseJob, TooLargeError

if TYPE_CHECKING:
    from balsad.server.api.gateway.handlers import Gateway
    from balsad.server.api.gateway.routes import Route
    from balsad.server.transport.http import HttpRequest, HttpResponder
    from balsad.server.transport.open_body import OpenBody

_PIECE_BYTES: Final = 16 << 10
"""Bytes that are read in one iteration of the event loop. Each request counts as its size plus the overhead."""
_REQUEST_OVERHEAD: Final = 512
_NOT_SPACE: Final = re.compile(rb"[^ \t\r\n]")
_CHARACTERS: Final = rb'[^"\\]*(?:\\.[^"\\]*)*'
_UNTIL_STRING_END: Final = re.compile(_CHARACTERS, re.DOTALL)
_UNTIL_BRACKET: Final = re.compile(rb'[^"{}\[\]]*(?:"%b"[^"{}\[\]]*)*' % _CHARACTERS, re.DOTALL)
"""Skips whole strings, so that the loop in Python runs only for brackets, whose number is limited."""
_NULL: Final = b"null"


def count_values(text: bytes | bytearray) -> int:
    """About the number of JSON values in a text. Commas and brackets within strings count, too; base64 has none."""
    return len(text) - len(text.translate(None, b",[{"))


class ValueSearch:
    """Finds the end of the JSON value at the start of a growing text. It reads each byte once, without validating."""

    def __init__(self) -> None:
        self.position = 0
        self.values = 0
        """Approximate number of JSON values in the pieces that were searched without finding the end."""
        self._depth = 0
        self._is_in_string = False

    def advance(self, text: bytearray) -> int:
        """Search one piece further. Returns the value's size, or 0 if its end is not found yet.

        What cannot be a request ends with the text, for the parser to refuse.
        """
        if not self.position and not text.startswith(b"{"):
            return len(_NULL) if text.startswith(_NULL) else min(len(text), _PIECE_BYTES)
        start, stop = self.position, min(len(text), self.position + _PIECE_BYTES)
        while self.position < stop:
            skipped = (_UNTIL_STRING_END if self._is_in_string else _UNTIL_BRACKET).match(text, self.position, stop)
            assert skipped is not None, "both patterns match the empty text"
            self.position = skipped.end()
            if self.position == stop:
                break
            byte = text[self.position]
            self.position += 1
            if byte in b"\\":  # the piece ends within an escape
                self.position += 1
            elif byte in b'"':
                self._is_in_string = not self._is_in_string
            else:
                self._depth += 1 if byte in b"{[" else -1
                if not 0 < self._depth <= DEPTH_MAX:
                    return self.position
        self.values += count_values(text[start:stop])
        return 0


class RequestStream:
    """Reads an open body, and lives as long as the response. The call begins with the first request."""

    def __init__(
        self,
        gateway: Gateway,
        route: Route,
        request: HttpRequest,
        body: OpenBody,
        responder: HttpResponder,
        metadata: Metadata,
    ) -> None:
        self._gateway = gateway
        self._route = route
        self._request = request
        self._body = body
        self._responder = responder
        self._metadata = metadata
        self._search = ValueSearch()
        self._unyielded_bytes = 0
        """Cost of the requests sent since this stream last yielded to the event loop."""
        self._job: ParseJob | None = None
        self._call: StreamingCall | None = None
        responder.on_close = self._cancel
        self._read()

    def _cancel(self) -> None:
        if self._job is not None:
            self._job.is_canceled = True
            self._job = None
        if self._call is not None:
            self._call.cancel()

    def _read_later(self) -> None:
        asyncio.get_running_loop().call_soon(self._read)

    def _read(self) -> None:
        """Look for the next request in the body: parse it, wait for more of it, or end the requests."""
        if self._responder.closed:
            return
        body, search = self._body, self._search
        if not search.position:
            start = _NOT_SPACE.search(body.data)
            body.consume(len(body.data) if start is None else start.start())
        may_become_null = len(body.data) < len(_NULL) and _NULL.startswith(body.data)  # also if there is no data
        if may_become_null and not body.is_complete:
            body.wait(self._read_later)
            return
        size = search.advance(body.data)
        if error := self._gateway.check_limits(self._request, size or search.position, search.values):
            self._refuse(error)
        elif size:
            self._parse(size)
        elif search.position < len(body.data):
            # More data has arrived than one piece. Search the next piece in the next iteration.
            self._read_later()
        elif not body.is_complete:
            body.wait(self._read_later)
        elif body.data:
            # The body has ended within a value. The parser reports that.
            self._parse(len(body.data))
        else:
            # The body has ended. Sending no messages closes the sending side, unless the route is kept open.
            (self._call or self._open({})).send([])

    def _parse(self, size: int) -> None:
        """Parse the first `size` bytes of the body as one request. `_on_parsed` continues, at once or later."""
        self._search = ValueSearch()
        request = self._request.as_post(bytes(self._body.data[:size]))
        job = self._gateway.read_request(request, self._route, partial(self._on_parsed, size))
        # Without a job it was parsed at once, and the job of a later request may already be set.
        if job is not None:
            self._job = job

    def _on_parsed(self, size: int, messages: Outcome) -> None:
        """Send a parsed request. After each _PIECE_BYTES it goes through `feed`, which yields to the event loop."""
        self._job = None
        if self._responder.closed:
            return
        if isinstance(messages, Exception):
            self._refuse(messages)
            return
        call = self._call or self._open(GRPC_TYPE)
        self._unyielded_bytes += size + _REQUEST_OVERHEAD
        if self._unyielded_bytes < _PIECE_BYTES:
            for message in messages:
                call.stream.send(message)
            self._gateway.loopback.flush()
            self._on_sent(size)
        else:
            self._unyielded_bytes = 0
            call.feed(messages, partial(self._on_sent, size))

    def _on_sent(self, size: int) -> None:
        self._body.consume(size)
        self._read()

    def _refuse(self, error: Exception) -> None:
        """Stop reading the body after an error. Invalid JSON after the first request only ends the requests."""
        self._body.lost()
        if isinstance(error, TooLargeError):
            (self._call or self._open({})).fail(Code.RESOURCE_EXHAUSTED, str(error))
        elif not isinstance(error, GoJsonError):
            (self._call or self._open({})).fail(Code.INTERNAL, "cannot parse the request body")
            raise error
        elif self._call is None:
            respond_error(self._gateway.dialect, self._responder, broken_json_code(self._route), str(error))
        else:
            self._call.send([])

    def _open(self, headers: dict[str, str]) -> StreamingCall:
        """Start the gRPC call, and replace the `on_close` that it sets with one that also cancels a parse job."""
        self._call = StreamingCall(self._gateway, self._route, self._responder, self._metadata, headers)
        self._responder.on_close = self._cancel
        return self._call
