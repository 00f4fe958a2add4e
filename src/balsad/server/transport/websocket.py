"""A WebSocket on an HTTP/1.1 connection. The `websockets` library reads and writes its frames.

    GET with Upgrade --101--> open --end of the response--> closing --the client's close frame, or a timeout--> closed
                               |--the client's close frame------------------------------------------------------^
                               +--a malformed or oversized frame--> a close frame that says why; input is dropped

It is the responder of its request: each line that is written becomes a text message. Received messages are passed on
like request bodies, with a line break after each. They have the size limit of a body, are charged to the client budget
and wait for admission. While the handler has not asked for more, the connection is not read.

Source: RFC 6455; github.com/tmc/grpc-websocket-proxy for the mapping between messages and lines.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from websockets.frames import CloseCode, Frame, Opcode
from websockets.protocol import Protocol, Side, State

from balsad.server.observe.limit_log import Limit
from balsad.server.transport.http import HttpRequest
from balsad.server.transport.http1_request import RequestHead
from balsad.server.transport.http1_response import Http1Response

if TYPE_CHECKING:
    from balsad.server.transport.http1_connection import Http1Connection

_PIECE_BYTES: Final = 4096
"""Bytes that are read before the time is checked: they may be hundreds of frames."""
_FAILURE_LINGER_S: Final = 1.0
_KEY: Final = re.compile(r"[A-Za-z0-9+/]{22}==")
_KEY_SUFFIX: Final = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_DATA: Final = (Opcode.TEXT, Opcode.BINARY, Opcode.CONT)

# At the level debug the library would log the frames, which contain values and passwords.
_frame_log: Final = logging.getLogger(f"{__name__}.frames")
_frame_log.setLevel(logging.ERROR)


def handshake_error(request: HttpRequest) -> str:
    """What is wrong with a request for a WebSocket; empty if it can be accepted."""
    if request.method != "GET" or request.version != "HTTP/1.1" or request.connection is None:
        return "a WebSocket must be requested with GET over HTTP/1.1"
    if "13" not in request.header_tokens("sec-websocket-version"):
        return "the header Sec-WebSocket-Version must be 13"
    if not _KEY.fullmatch(request.headers.get("sec-websocket-key", "")):
        return "the header Sec-WebSocket-Key must be 16 bytes in base64"
    return ""


def _close_code(status: int) -> CloseCode:
    """Return the WebSocket close code that stands for an HTTP status."""
    if status < 400:
        return CloseCode.NORMAL_CLOSURE
    if status in (408, 429, 503, 504):
        return CloseCode.TRY_AGAIN_LATER
    return CloseCode.POLICY_VIOLATION if status < 500 else CloseCode.INTERNAL_ERROR


class WebSocket(Http1Response):
    """One WebSocket. The connection calls `read` for its input, and the handler uses it as an `HttpResponder`.

    Input moves from `connection.buffered` through `_protocol`, which parses frames and keeps an incomplete one in
    `reader.buffer`, to `_received`. `_deliver` passes the complete messages there to the handler.

    From the base class: `closed` means that the handler's response has ended, although the closing handshake may still
    be running. `admit` waits for an admission slot, and `release` frees it. `lost` ends the response because the
    connection is gone, and `detach` drops the handler's callbacks.
    """

    def __init__(self, request: HttpRequest, subprotocol: str, on_data: Callable[[HttpRequest], None]) -> None:
        """Accept a request without a `handshake_error`, in place of its responder.

        `on_data` gets a POST whose body has one or more messages, and is called again after `receive_more`.
        """
        connection: Http1Connection | None = request.connection
        assert connection is not None and connection.answer is not None
        connection.answer.release()  # the admission slot of the ordinary response, which this object replaces
        super().__init__(connection, RequestHead("GET", request.target, "HTTP/1.1", {}))
        self.started = self.is_endless = True  # no HTTP head follows, and a shutdown does not wait for the end
        self._request = request
        self._on_data: Callable[[HttpRequest], None] | None = on_data
        self._protocol = Protocol(Side.SERVER, max_size=connection.limits.http_body_bytes_max, logger=_frame_log)
        self._received = bytearray()
        self._complete_bytes = 0  # of `_received`; the rest are fragments of a message
        self._is_busy = False  # whether the handler has got messages, and has not called `receive_more` yet
        self._ignores_data = False
        self._is_in_message = False  # whether an outgoing message is incomplete
        self.close_code = CloseCode.NORMAL_CLOSURE
        """The code with which `end` closes the socket."""
        digest = hashlib.sha1((request.headers["sec-websocket-key"] + _KEY_SUFFIX).encode(), usedforsecurity=False)
        lines = ["HTTP/1.1 101 Switching Protocols", "Upgrade: websocket", "Connection: Upgrade"]
        lines.append(f"Sec-WebSocket-Accept: {base64.b64encode(digest.digest()).decode()}")
        if subprotocol:
            lines.append(f"Sec-WebSocket-Protocol: {subprotocol}")
        connection.send("\r\n".join([*lines, "", ""]).encode())
        connection.upgrade(self)

    # Input.

    @property
    def awaits_client(self) -> bool:
        """Whether a message or the closing handshake is incomplete, so that a silent client is timed out."""
        return self.closed or (not self._is_busy and bool(self._received or self._protocol.reader.buffer))

    def read(self) -> bool:
        """Read a piece of the connection's input; returns whether more may be read."""
        # Backpressure: the handler is busy, and the next message is already complete.
        if self._is_busy and self._complete_bytes and not self.closed:
            return False
        connection, protocol = self.connection, self._protocol
        data = connection.buffered
        # A large frame is incomplete if the library has buffered much. There is nothing to parse within it, so the
        # piece grows with that buffer, up to 16 times.
        size = max(_PIECE_BYTES, min(len(protocol.reader.buffer), 16 * _PIECE_BYTES))
        connection.buffered = data[size:]
        protocol.receive_data(data[:size])
        for frame in protocol.events_received():
            if isinstance(frame, Frame) and frame.opcode in _DATA and not self._ignores_data and not self.closed:
                self._received += frame.data
                if frame.fin:
                    self._received += b"\n"
                    self._complete_bytes = len(self._received)
        self._send_frames()
        if protocol.eof_sent:  # the library asks to close the connection
            self._disconnect()
            return False
        self._deliver()
        return True

    def receive_more(self) -> None:
        """Release the last messages, and ask for the next."""
        self.release()
        self._is_busy = False
        if self._complete_bytes and not self.closed:
            self._deliver()
            self.connection.read_later()

    def ignore_data(self) -> None:
        """Drop all further messages. Frames are still read, to notice when the client leaves."""
        self._ignores_data = True
        self._received.clear()
        self._complete_bytes = 0
        self.connection.read_later()

    def _deliver(self) -> None:
        """Pass the complete messages to the handler unless it is busy, and charge the rest to the budget."""
        body = b""
        if not self._is_busy and not self.closed:
            body = bytes(self._received[: self._complete_bytes])
            del self._received[: self._complete_bytes]
            self._complete_bytes = 0
        held_bytes = len(self._received) + len(self._protocol.reader.buffer)
        # `framed_bytes` is what is charged now, and `count_framed` takes the change.
        self.connection.count_framed(held_bytes - self.connection.framed_bytes)
        if body and self._on_data is not None:
            self._is_busy = True
            request = self._request.as_post(body)
            self.admit(request, partial(self._on_data, request))

    def _disconnect(self) -> None:
        """End the connection after the closing handshake, or after an invalid frame."""
        connection, error = self.connection, self._protocol.parser_exc
        sent = self._protocol.close_sent
        self.lost("closed by the client" if error is None else str(error))
        if error is None:
            connection.close_after_output()
            return
        if sent is not None and sent.code == CloseCode.MESSAGE_TOO_BIG:
            maximum = connection.limits.http_body_bytes_max
            connection.server.limit_log.exceeded(Limit.HTTP_SIZE, maximum, connection.peer_address)
        connection.linger(_FAILURE_LINGER_S)  # keeps dropping input, so that the client can read the close frame

    def lost(self, why: str) -> None:
        super().lost(why)
        # The library's parser and its exception refer to the protocol, and hold the frame that was being read.
        protocol = self._protocol
        protocol.parser.close()
        protocol.parser_exc = None
        protocol.reader.buffer.clear()

    def detach(self) -> None:
        super().detach()
        self._on_data = None
        self._received.clear()
        self._complete_bytes = 0

    # Output. A status and headers cannot be sent after the handshake.

    def respond(self, status: int, headers: Mapping[str, str], body: bytes) -> None:
        self.start(status, headers)
        self.write(body if body.endswith(b"\n") else body + b"\n")
        self.end()

    def start(self, status: int, headers: Mapping[str, str]) -> None:
        self.set_status(status)

    def set_status(self, status: int) -> None:
        """Choose the close code for the HTTP status of the call."""
        self.close_code = _close_code(status)

    def write(self, chunk: bytes) -> None:
        """Send a line, or a part of one."""
        if self.closed or not chunk:
            return
        is_last = chunk.endswith(b"\n")
        send = self._protocol.send_continuation if self._is_in_message else self._protocol.send_text
        send(chunk[:-1] if is_last else chunk, is_last)
        self._is_in_message = not is_last
        self._send_frames()

    def end(self) -> None:
        """Complete the last message, and begin the closing handshake with `close_code`."""
        if self._is_in_message:
            self.write(b"\n")
        self.release()
        if not self.closed and self._protocol.state is State.OPEN:
            self.closed = True
            self.detach()
            self._protocol.send_close(self.close_code)
            self._send_frames()
            self.connection.read_later()

    def _send_frames(self) -> None:
        """Write the frames that the library has queued, including its own responses to pings and close frames."""
        if data := b"".join(self._protocol.data_to_send()):
            self.connection.send(data)
