"""One gRPC call on an HTTP/2 stream, between its connection and its handler in `api`, "the application" below."""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import (
    FLAG_END_HEADERS,
    FLAG_END_STREAM,
    FRAME_SIZE_MAX,
    HEADERS,
    INTERNAL_ERROR,
    frame,
    header_frames,
    pack_u32,
    rst_stream,
    unpack_u32,
)
from balsad.errors import Code, RequestError
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.admission import REQUEST_OVERHEAD, SMALL_BYTES, Lane, Ticket
from balsad.server.transport.grpc_headers import OK_BLOCK, RESPONSE_BLOCK, GzipError, gunzip, gzip, trailer_block
from balsad.server.transport.methods import ALWAYS_SAMPLED_BYTES, Headers, Method
from balsad.server.transport.stream import NARROW_WINDOW, Stream

if TYPE_CHECKING:
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.protocols import StreamHandler

# A response is three frames (HEADERS, DATA, trailers), made of: START id MIDDLE id PREFIX message TRAILER id OK_BLOCK.
# A MIDDLE has the header block and the DATA frame's length, a PREFIX gRPC's message head. Both are by message size.
RESPONSE_START: Final = frame(HEADERS, FLAG_END_HEADERS, 0, RESPONSE_BLOCK)[:5]
RESPONSE_MIDDLES: Final = [RESPONSE_BLOCK + pack_u32(size + 5 << 8) + b"\0" for size in range(1024)]
RESPONSE_PREFIXES: Final = [b"\0" + pack_u32(size) for size in range(1024)]
RESPONSE_TRAILER: Final = frame(HEADERS, FLAG_END_HEADERS | FLAG_END_STREAM, 0, OK_BLOCK)[:5]
pack_message: Final = Struct(">IBIBI").pack  # a DATA frame's length << 8, flags and stream id, then a message head
pack_message_head: Final = Struct(">BI").pack  # what precedes each gRPC message: is it compressed, and its length


def whole_response(stream_id: int, message: bytes) -> bytes:
    """The frames of a response with status OK."""
    size = len(message)
    packed_id = pack_u32(stream_id)
    if size < 1024:
        middle = RESPONSE_MIDDLES[size]
        prefix = RESPONSE_PREFIXES[size]
    else:
        middle = RESPONSE_BLOCK + pack_u32(size + 5 << 8) + b"\0"
        prefix = b"\0" + pack_u32(size)
    return b"".join(
        (RESPONSE_START, packed_id, middle, packed_id, prefix, message, RESPONSE_TRAILER, packed_id, OK_BLOCK)
    )


MESSAGE_HEAD_SIZE: Final = 5
# Rough overhead of a block's fields in the size of a header list.
BLOCK_OVERHEAD: Final = 128
CROWDED_PIECE_BYTES_MAX: Final = 128 << 10  # bounds for `send_piece` while memory is scarce
CROWDED_PIECE_BYTES_MIN: Final = 512
COMPRESSED_BYTES_MAX: Final = 8 << 20


def _is_compressible(data: bytes | memoryview) -> bool:
    """Whether compressing it, and the other parts of the same buffer, is quick. Any message may be uncompressed."""
    return len(data if isinstance(data, bytes) else memoryview(data.obj)) <= COMPRESSED_BYTES_MAX


def _priority_kind(method: Method, message: bytes) -> str:
    """Return the kind of a priority call (see `Method.classify`), or an empty text for any other call."""
    if method.classify is None or len(message) > SMALL_BYTES:
        return ""
    return method.classify(message)


class Call(Stream):
    """A call. The connection calls the `on_` methods of `Stream`; `respond`, `finish`, `end_pieces`, `fail` end it."""

    deadline: float | None = None
    """The client's timeout in seconds, at the start of the call."""
    on_cancel: Callable[[], None] | None = None
    """Called when the client cancels the call, its deadline passes or the connection is lost."""
    on_deadline: Callable[[], None] | None = None
    """Called instead of the response DEADLINE_EXCEEDED; it has to end the call."""
    headers_sent: bool
    begun: bool
    """Whether the call was passed to the application, and counted as started."""
    chunks: bytearray | None = None
    """The received part of an incomplete message. In one buffer: a list of tiny pieces would take much more memory."""
    chunk_need: int = 0  # the size of that message with its head, or of the head alone while that is incomplete
    read_at: float
    """The time at which a unary call was read, by the event loop's clock."""
    message: bytes | None
    """The request of a unary call."""
    began: float
    """The time at which it was passed to the application, for methods whose calls are timed."""
    asked: bytes | None
    """The request, or a stream's last message. It is set only if `Method.on_end` must be called when the call ends."""
    plain_key: bytes = b""
    """The key of a tracked put of only key and value."""
    user: str = ""
    """The name of the user, set by the application."""
    prepared: Any
    """What the method's fast path (`Method.fast`) has left for the handler, if it could not respond by itself."""
    lane: Lane | None  # the admission lane of a call that started at once; a delayed one has a `ticket` instead
    charge: int
    """The bytes charged to `lane` by a call that has no ticket."""
    retained_bytes: int = 0  # see `retain`
    streamed_bytes: int = 0
    """The size of a response that is sent in pieces, or of the messages of a RangeStream."""
    omitted: tuple[int, list[int]] | None = None
    """What the summary of a response in pieces lacks: bytes, and the number of rows of each range."""

    def __init__(
        self,
        connection: Http2Base,
        stream_id: int,
        headers: Headers,
        recv_closed: bool = False,
        read_at: float = 0.0,
        message: bytes | None = None,
        prepared: Any = None,
    ) -> None:
        """`recv_closed`: a unary call whose whole message came with its headers; it has begun."""
        self.connection = connection
        self.stream_id = stream_id
        self.headers = headers
        self.closed = False
        self.recv_closed = recv_closed
        self.begun = recv_closed
        self.read_at = read_at
        self.message = message
        self.prepared = prepared
        self.headers_sent = False
        self.send_used = 0
        self.timer_tick = 0
        self.began = 0.0
        self.asked = None
        self.lane = None
        self.charge = 0
        # Not a default of the class: mypyc would leave it undefined, since StreamHandler is a Protocol.
        self.handler: StreamHandler | None = None  # the application's side of a streaming call

    @property
    def peer_name(self) -> str:
        """The common name of the client's verified certificate, or an empty text."""
        return self.connection.peer_name

    @property
    def certificate_name(self) -> str | None:
        """`peer_name`, but None for clients on a port without certificates."""
        return self.connection.certificate_name

    @property
    def peer_address(self) -> str:
        """The client's address, for logs."""
        return self.connection.peer_address

    # Methods for the application.

    def respond(self, message: bytes) -> None:
        """Respond to a unary call with this message and status OK."""
        self.release()
        connection = self.connection
        size = len(message) + MESSAGE_HEAD_SIZE
        if (
            size > connection.fast_response_bytes_max
            or size > connection.send_window
            or size > connection.peer_initial_window - self.send_used
            or self.closed
            or self.headers_sent
            or not self.recv_closed
            or self.headers.unary is None
        ):
            self.send(message)
            self._complete(0, "", message)
            return
        # The usual case: the whole response fits one frame and both windows. This does the work of `_end` in one step.
        connection.send_window -= size
        stream_id = self.stream_id
        connection.out.append(whole_response(stream_id, message))
        self.closed = True
        method = self.headers.unary
        method.ok += 1
        method.bytes_out += size - MESSAGE_HEAD_SIZE
        self._sample(method, size - MESSAGE_HEAD_SIZE)
        if self.began:  # the call is timed
            self._observe(method, failed=False)
        if self.asked is not None and method.on_end is not None:
            method.on_end(self, 0, "", message)
        if self.on_cancel is not None:
            self.detach()
        if self.timer_tick or connection.goaway_sent:  # a deadline's timer or a shutdown needs the full clean-up
            connection.forget(self)
        else:
            del connection.streams[stream_id]
        if not connection.is_dirty:  # no write is scheduled yet; `mark` schedules one
            connection.reset_ping_strikes = True
            connection.mark()

    def send(self, message: bytes) -> None:
        """Send one message of a stream."""
        if self.closed:
            return
        compressed = 0
        if self.headers.is_gzip and _is_compressible(message):
            message = gzip(message)
            compressed = 1
        connection = self.connection
        if not self.headers_sent:
            self._send_headers()
        method = self.headers.method
        length = len(message)
        if method is not None:
            method.messages_out += 1
            method.bytes_out += length
        size = length + MESSAGE_HEAD_SIZE
        if (
            size > FRAME_SIZE_MAX
            or self.pending_bytes
            or connection.paused
            or size > connection.send_window
            or size > connection.peer_initial_window - self.send_used
        ):
            self.queue(pack_message_head(compressed, length), message)
        else:
            connection.send_window -= size
            self.send_used += size
            connection.out += (pack_message(size << 8, 0, self.stream_id, compressed, length), message)
        connection.reset_ping_strikes = True
        connection.mark()

    def send_shared(self, head: bytes, body: bytes | memoryview) -> None:
        """Send `head + body` as one message, whose body is also sent to other clients.

        A large body is not copied, so slow readers share its memory.
        """
        if self.closed or len(body) <= FRAME_SIZE_MAX or (self.headers.is_gzip and _is_compressible(body)):
            self.send(head + bytes(body))
            return
        if not self.headers_sent:
            self._send_headers()
        length = len(head) + len(body)
        method = self.headers.method
        if method is not None:
            method.messages_out += 1
            method.bytes_out += length
        self.queue(pack_message_head(0, length) + head, body)
        connection = self.connection
        connection.reset_ping_strikes = True
        connection.mark()

    def begin_pieces(self, length: int) -> None:
        """Begin a response of `length` bytes, for `send_piece`. gRPC allows it to be uncompressed in any call."""
        self._send_headers()
        method = self.headers.method
        if method is not None:
            method.bytes_out += length
        self.streamed_bytes = length
        self.queue(pack_message_head(0, length), b"")

    def send_piece(self, data: bytes, start: int) -> int:
        """Send `data` from `start` on; returns where to continue, after `on_drained` if bytes are pending.

        While memory is scarce, this takes little more than the client can receive now.
        """
        connection = self.connection
        stop = len(data)
        if connection.server.is_crowded:
            window = min(connection.send_window, connection.peer_initial_window - self.send_used)
            size = 0 if connection.paused else min(window, CROWDED_PIECE_BYTES_MAX)
            stop = min(stop, start + max(size, CROWDED_PIECE_BYTES_MIN))
        self.queue(b"", data[start:stop])
        connection.flush()
        return stop

    def end_pieces(self, summary: bytes) -> None:
        """End the response. Logs and traces get `summary` in its place."""
        self._complete(0, "", summary)

    def abort_pieces(self, text: str) -> None:
        """End the call in the middle of its response, with a status that lets the client try again."""
        self.drop_pending()
        self.fail(Code.UNAVAILABLE, text)

    def release_if_small(self) -> None:
        """Make way for the method's other small calls, before a response that may take any time."""
        if len(self.message or b"") <= SMALL_BYTES:
            self.release()

    def retain(self, size: int) -> None:
        """Charge a stream's messages that wait in the application to the budget; `size` may be negative."""
        if not self.closed:
            self.retained_bytes += size
            self.connection.intake.count_delayed(size)

    def release_retained(self) -> None:
        if self.retained_bytes:
            self.connection.intake.count_delayed(-self.retained_bytes)
            self.retained_bytes = 0

    def release(self) -> None:
        """Free the call's place in its lane. Any response does this."""
        lane = self.lane
        if lane is not None:
            self.lane = None
            lane.used_bytes -= self.charge
            if lane.delayed:
                lane.admission.budget.wake()
        elif self.ticket is not None:
            self.ticket.release()

    def finish(self) -> None:
        """End the call with status OK."""
        self._complete(0, "")

    def fail(self, code: int, text: str) -> None:
        """End the call with this status."""
        self._complete(int(code), text)

    # Events of the connection.

    def on_data(self, data: bytes) -> None:
        if self.begun and self.handler is None:
            # grpc-go never reads a second message of a unary call.
            return
        self.read_at = self.connection.last_read_at
        chunks = self.chunks
        if chunks is not None:
            chunks += data
            self.connection.count_partial(len(data))
            if len(chunks) < self.chunk_need:
                return
            if len(chunks) == self.chunk_need > MESSAGE_HEAD_SIZE and not chunks[0]:  # the first byte flags compression
                # One whole message; its length was checked at its start.
                message = bytes(memoryview(chunks)[MESSAGE_HEAD_SIZE:])
                self.drop_received()
                self.on_message(message)
                return
            data = self._take_chunks()
        pos = 0
        size = len(data)
        while size - pos >= MESSAGE_HEAD_SIZE:
            length: int = unpack_u32(data, pos + 1)[0]
            limit = self.connection.limits.message_bytes_max
            if length > limit:
                self._refuse_size(length, limit)
                return
            stop = pos + MESSAGE_HEAD_SIZE + length
            if stop > size:
                self._keep(data, pos, MESSAGE_HEAD_SIZE + length)
                return
            message = data[pos + MESSAGE_HEAD_SIZE : stop]
            if data[pos]:  # the message is compressed
                if data[pos] != 1 or not self.headers.is_gzip:
                    self._refuse_payload(data[pos])
                    return
                try:
                    message = gunzip(message, limit)
                except GzipError as error:
                    self._refuse(Code.INTERNAL, f"grpc: failed to decompress the message: {error}")
                    return
                if len(message) > limit:
                    self._refuse_size(len(message), limit)
                    return
            self.on_message(message)
            if self.closed or self.handler is None:
                return
            pos = stop
        if pos < size:
            self._keep(data, pos, MESSAGE_HEAD_SIZE)

    def on_message(self, message: bytes) -> None:
        """Pass a whole message to the application."""
        method = self.headers.method
        assert method is not None
        method.bytes_in += len(message)
        if method.handler is None:  # a streaming method: each call has its own handler
            method.messages_in += 1
            if self.asked is not None:
                self.asked = message
            handler = self.handler
            if handler is None:
                return
            try:
                handler.on_message(message)
            except RequestError as error:
                self._refuse(error.code, error.text)
            return
        self.begun = True
        self.message = message
        method.calls += 1
        if not self._defer(method, message):
            self._serve(method, message)

    def _defer(self, method: Method, message: bytes) -> bool:
        """Keep the call for `resume` if its client has too much to read."""
        connection = self.connection
        if not connection.is_backlogged:
            return False
        kind = _priority_kind(method, message)
        if kind and connection.let_pass(kind, self.stream_id):
            return False
        connection.deferred[self] = None
        connection.count_partial(len(message) + REQUEST_OVERHEAD)
        self.waits_for_budget()
        return True

    def resume(self) -> None:
        """Start a call that `_defer` has kept."""
        assert self.headers.method is not None and self.message is not None
        self.drop_received()
        self._serve(self.headers.method, self.message)

    def _serve(self, method: Method, message: bytes) -> None:
        if method.fast is not None:
            response = method.fast(self.headers, self.certificate_name, message)
            if isinstance(response, bytes):
                self.respond(response)
                return
            self.prepared = response
        self.submit(method, message)

    def submit(self, method: Method, message: bytes) -> None:
        """Pass a unary call to its handler once its lane has space. A lane is a memory limit that calls share."""
        size = len(message)
        lane = method.small_lane if size <= SMALL_BYTES else method.large_lane
        if lane is not None:
            size += REQUEST_OVERHEAD
            if lane.used_bytes > lane.limit_bytes or lane.delayed or lane.is_indirect:  # it may have to wait
                kind = _priority_kind(method, message)
                if kind:
                    lane = lane.admission.small_lane(kind, lane.is_indirect)
                self.ticket = Ticket(lane, size)
                self.ticket.submit(self._start)
                return
            lane.used_bytes += size
            self.lane = lane
            self.charge = size
        self._start()

    def _start(self) -> None:
        method = self.headers.method
        assert method is not None and method.handler is not None and self.message is not None
        try:
            method.handler(self, self.message)
        except RequestError as error:
            self.fail(error.code, error.text)

    def on_half_close(self) -> None:
        self.recv_closed = True
        if self.closed:
            return
        # Fewer bytes than a message's head are ignored.
        partial = self.chunks is not None and len(self.chunks) >= MESSAGE_HEAD_SIZE
        if self.handler is None:
            if not self.begun:
                self.fail(Code.UNKNOWN, "unexpected EOF" if partial else "EOF")
        elif partial:
            self._refuse(Code.INTERNAL, "unexpected EOF")
        else:
            try:
                self.handler.on_half_close()
            except RequestError as error:
                self._refuse(error.code, error.text)

    def on_gone(self) -> None:
        if not self.closed:
            self.closed = True
            method: Method | None = self.headers.method
            self._count(Code.CANCELED if method is None else method.code_when_gone)
            if self.asked is not None and method is not None and method.on_end is not None:
                method.on_end(self, int(Code.CANCELED), "the client went away", b"")
            self.drop_received()
            self._notify_cancelled()

    def on_timer(self) -> None:
        self.timer_tick = 0
        if self.closed:
            return
        if self.on_deadline is not None:
            self.on_deadline()
            return
        self._refuse(Code.DEADLINE_EXCEEDED, "context deadline exceeded")

    def missing_bytes(self) -> int:
        if self.chunks is None or self.chunk_need <= NARROW_WINDOW:
            return 0
        return self.chunk_need - len(self.chunks)

    def drop_received(self) -> None:
        if self.chunks is not None:
            self.end_partial(len(self.chunks))
            self.chunks = None
        elif self in self.connection.deferred:
            del self.connection.deferred[self]
            self.connection.count_partial(-len(self.message or b"") - REQUEST_OVERHEAD)

    def detach(self) -> None:
        self.handler = self.on_cancel = self.on_deadline = self.on_writable = self.on_drained = None

    # Internals.

    def _complete(self, code: int, text: str, response: bytes = b"") -> None:
        """End the call for the application, which needs no notification."""
        self.release()
        if not self.closed:
            self._end(code, text, response)
            self.detach()

    def _refuse(self, code: int, text: str) -> None:
        """End the call with an error, and notify the application."""
        if not self.closed:
            self._end(int(code), text)
            self._notify_cancelled()

    def _refuse_size(self, size: int, limit: int) -> None:
        self.connection.exceeded(Limit.MESSAGE_SIZE, limit)
        self._refuse(Code.RESOURCE_EXHAUSTED, f"grpc: received message larger than max ({size} vs. {limit})")

    def _refuse_payload(self, payload_format: int) -> None:
        # Source: grpc-go checkRecvPayload.
        if payload_format == 1:
            self._refuse(Code.INTERNAL, "grpc: compressed flag set with identity or empty encoding")
        else:
            self._refuse(Code.INTERNAL, f"grpc: received unexpected payload format {payload_format}")

    def _notify_cancelled(self) -> None:
        self.release_retained()
        if self.on_cancel is not None:
            self.release()  # the application stops its work
        elif self.lane is not None:  # the work continues, so it stays charged until it ends or its ticket expires
            self.ticket, self.lane = Ticket(self.lane, self.charge), None
        if self.ticket is not None:
            self.ticket.cancel()
        if self.handler is not None:
            self.handler.on_cancel()
        if self.on_cancel is not None:
            self.on_cancel()
        self.detach()

    def _keep(self, data: bytes, pos: int, need: int) -> None:
        self.chunks = bytearray(data[pos:] if pos else data)  # an incomplete message, until it has `need` bytes
        self.chunk_need = need
        self.connection.count_partial(len(self.chunks))

    def _take_chunks(self) -> bytes:
        assert self.chunks is not None
        data = bytes(self.chunks)
        self.drop_received()
        return data

    def _send_headers(self) -> None:
        self.headers_sent = True
        self.connection.out.append(header_frames(self.stream_id, self.headers.response_block, False))

    def _end(self, code: int, text: str, response: bytes = b"") -> None:
        self.closed = True
        self._count(code, len(response))
        if self.asked is not None:
            method: Method | None = self.headers.method
            if method is not None and method.on_end is not None:
                method.on_end(self, code, text, response)
        self.drop_received()
        self.release_retained()
        self.message = self.prepared = None  # no longer charged, however long the response stays unread
        block = trailer_block(code, text)
        if not self.headers_sent:
            block = self.headers.trailers_block + block
        if len(block) + BLOCK_OVERHEAD > self.connection.peer_header_list_max:
            # Source: grpc-go checkForHeaderListSize.
            self.end_with(rst_stream(self.stream_id, INTERNAL_ERROR))
            return
        self.end_with(header_frames(self.stream_id, block, True))

    def _count(self, code: int, response_bytes: int = 0) -> None:
        method: Method | None = self.headers.method
        if method is None or not self.begun:
            return
        if code == 0:
            method.ok += 1
        else:
            method.count_failed(code)
        if self.began:
            self._observe(method, code != 0)
        self._sample(method, self.streamed_bytes or response_bytes)  # for the counters of load by prefix and client

    def _sample(self, method: Method, response_bytes: int) -> None:
        request = self.message
        if request is not None:
            size = len(request) + response_bytes
            if method.calls_to_skip and size < ALWAYS_SAMPLED_BYTES:  # of the small calls, only a sample is reported
                method.calls_to_skip -= 1
            elif method.on_sample is not None:
                method.on_sample(self.connection, self.headers, request, size, self.read_at)

    def _observe(self, method: Method, failed: bool) -> None:
        if method.observe is not None:
            method.observe(self.connection.server.stopwatch() - self.began, failed)
