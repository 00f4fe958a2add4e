"""One client's HTTP/2 connection that carries gRPC calls: bytes in, bytes out, no socket.

    connecting --SETTINGS of the server--> ready --GOAWAY--> draining
                                             any --lost or broken--> closed

The owner gives received bytes to `receive`, writes what `data_to_send` returns
after every call, and calls `lost` when the socket is gone. The handler of a
`Stream` receives every message and, exactly once, the final status. A `Reply` that
ended is in `ended`, for the owner to resume. To *credit* received bytes is to
return them to the server's flow-control window; `to_credit` counts those that are still to be returned.

Source: RFC 9113 (HTTP/2), gRPC over HTTP/2.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import (
    CANCEL,
    CONTINUATION,
    DATA,
    FLAG_ACK,
    FLAG_END_HEADERS,
    FLAG_END_STREAM,
    FLAG_PADDED,
    FLAG_PRIORITY,
    FRAME_SIZE_MAX,
    GOAWAY,
    HEADERS,
    NO_ERROR,
    PING,
    PING_ACK_HEAD,
    PREFACE,
    PROTOCOL_ERROR,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    SETTINGS_ACK,
    SETTINGS_ENABLE_PUSH,
    SETTINGS_INITIAL_WINDOW_SIZE,
    SETTINGS_MAX_CONCURRENT_STREAMS,
    SETTINGS_MAX_FRAME_SIZE,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    WINDOW_UPDATE,
    Http2Error,
    frame,
    goaway,
    header_fragment,
    header_frames,
    pack_frame_head,
    ping,
    read_settings,
    rst_stream,
    settings_frame,
    unpack_frame_head,
    unpadded,
    window_update,
)
from balsad.client.fast_responses import MESSAGE_HEAD, FastResponses
from balsad.client.grpc_status import CANCELED, INTERNAL, UNAVAILABLE, Status, status_of_reset
from balsad.client.header_blocks import HEADER_BYTES_MAX, BlockError, Metadata, RequestBlocks, ResponseBlocks
from balsad.client.stream import Call, Reply, Stream

if TYPE_CHECKING:
    from balsad.client.loop_protocols import StreamHandler

_WHOLE_HEADERS: Final = FLAG_END_HEADERS | FLAG_PADDED | FLAG_PRIORITY
"""A header block in a single plain frame has only the first of these flags."""

CONNECTION_WINDOW: Final = 64 << 20
_CONNECTION_CREDIT: Final = CONNECTION_WINDOW // 4
"""The number of bytes consumed before a window update is sent."""
STREAM_WINDOW: Final = 4 << 20
_STREAM_ID_MAX: Final = 0x7FFFFF00


_MEASURING_PING: Final = bytes.fromhex("02041010090e0707")
"""grpc-go sends this ping on nearly every call to estimate the window that uploads need: see `ping_waits`.

Source: grpc-go internal/transport/bdp_estimator.go.
"""


class ClientConnection(FastResponses):
    """The client's side of one HTTP/2 connection. The base class has `_streams`, `ended` and the fast path."""

    __slots__ = (
        "_at_once_max",
        "_credit_due",
        "_frame_size",
        "_header_block",
        "_header_flags",
        "_header_stream",
        "_held_back",
        "_in",
        "_initial_window",
        "_next_id",
        "_requests",
        "_response_blocks",
        "_stream_window",
        "_streams_max",
        "_waiting",
        "_window",
        "bytes_received",
        "closed",
        "draining",
        "has_changed",
        "loop",
        "out",
        "ping_waits",
        "pings_acked",
        "pings_too_often",
        "ready",
        "takes_calls",
    )

    def __init__(self, *, scheme: str, authority: str, user_agent: str, stream_window: int = STREAM_WINDOW) -> None:
        super().__init__()
        self.ready = False
        self.draining = False
        self.closed = False
        self.takes_calls = False
        """A call can begin: the connection is ready and not draining."""
        self.has_changed = False
        """The connection became ready or began to drain, and the owner has not handled that yet."""
        self.pings_acked = 0
        self.pings_too_often = False
        """The server closed the connection because of too many pings."""
        self.ping_waits = False
        """The server sent a BDP ping, and its windows are large enough, so `acknowledge_ping` can be delayed.

        It sends no other ping until then. Acknowledging at once would cost each small call a wakeup and a write.
        """
        self.bytes_received = 0
        self.loop: Any = None
        """The event loop of the tasks that wait for replies."""
        self._requests = RequestBlocks(scheme=scheme, authority=authority, user_agent=user_agent)
        self._response_blocks = ResponseBlocks()
        self.out: list[bytes] = []
        self._in = b""  # an incomplete frame
        self._waiting: deque[tuple[Call, bytes]] = deque()  # calls above the server's limit, with their header blocks
        self._next_id = 1
        self._window = WINDOW_DEFAULT  # the bytes that may still be sent on the connection
        self._initial_window = WINDOW_DEFAULT  # the send window of a new stream
        self._frame_size = FRAME_SIZE_MAX
        self._streams_max = 100
        self._at_once_max = 0
        """The largest message that is sent whole as soon as its call begins."""
        self._held_back = False
        """Some call has more to send than its flow-control windows allow."""
        self._header_stream = 0  # the stream whose header block is incomplete; 0 if there is none
        self._header_flags = 0
        self._header_block = bytearray()
        self._stream_window = stream_window
        self._credit_due = stream_window // 4  # bytes that a stream consumes before a window update is sent
        settings = settings_frame([(SETTINGS_ENABLE_PUSH, 0), (SETTINGS_INITIAL_WINDOW_SIZE, stream_window)])
        self.out += (PREFACE, settings, window_update(0, CONNECTION_WINDOW - WINDOW_DEFAULT))

    @property
    def active(self) -> int:
        """The number of calls in progress."""
        return len(self._streams) + len(self._waiting)

    @property
    def awaits_reply(self) -> bool:
        """Whether a task is waiting for a reply."""
        return any(call.handler is None for call in self._streams.values())

    def stream_handler(self, stream_id: int) -> StreamHandler | None:
        """The handler that was passed to `open`; None if that call has ended."""
        stream = self._streams.get(stream_id)
        return stream.handler if isinstance(stream, Stream) else None

    def data_to_send(self) -> bytes:
        """The bytes to write now; empty when there are none."""
        if not self.out:
            return b""
        data = b"".join(self.out)
        self.out.clear()
        return data

    def open(self, path: str, metadata: Metadata, handler: StreamHandler) -> Stream:
        """Begin a call. Only on a connection that is neither draining nor closed."""
        stream = Stream(self, handler)
        self._begin(stream, path, metadata)
        return stream

    def ask(self, path: str, metadata: Metadata, message: bytes) -> Reply:
        """Begin a unary call, for a task to await."""
        size = len(message) + 5  # with gRPC's message head: a compression flag and the length
        number = self._next_id
        reply = Reply(number, None, 0)
        reply._loop, reply._callback = self.loop, None
        block = self._requests.made.get((path, metadata))
        if (
            block is None
            or len(self._streams) >= self._streams_max
            or size > self._at_once_max
            or size > self._window
            or number > _STREAM_ID_MAX
        ):
            reply.id = 0  # the shortcut below does not apply; `_start` assigns the ID
            self._begin(reply, path, metadata)
            self.send(reply, message, last=True)
            return reply
        assert not self.closed and not self.draining, "a call needs a live connection"
        self._next_id = number + 2
        self._streams[number] = reply
        self._window -= size
        # Both frames whole: HEADERS, and DATA that ends the stream.
        self.out += (
            pack_frame_head(len(block) << 8 | HEADERS, FLAG_END_HEADERS, number),
            block,
            MESSAGE_HEAD.pack(size << 8, FLAG_END_STREAM, number, 0, size - 5),  # the frame's and the message's head
            message,
        )
        return reply

    def send(self, call: Call, message: bytes, *, last: bool = False) -> None:
        """Send a message of a call; with `last` nothing more will be sent."""
        if not call.finished:
            self._enqueue(call, b"\0" + len(message).to_bytes(4, "big") + message, last)

    def finish(self, call: Call) -> None:
        """Close the sending side of the call."""
        if not call.finished:
            self._enqueue(call, b"", True)

    def cancel(self, call: Call) -> None:
        """Cancel a call without notifying its handler."""
        if not call.finished:
            call.detach()
            self._withdraw(call)

    def ping(self) -> None:
        """Send a PING; `pings_acked` counts the acknowledgements."""
        self.out.append(ping(b"balsad\0\0"))

    def acknowledge_ping(self) -> None:
        """Acknowledge the PING that `ping_waits` reports."""
        self.ping_waits = False
        self.out += (PING_ACK_HEAD, _MEASURING_PING)

    def close(self) -> None:
        """Send GOAWAY; calls in progress end as if the connection were lost."""
        if not self.closed:
            self.out.append(goaway(0, NO_ERROR, b""))
            self.lost("the client connection is closing", code=CANCELED)

    def lost(self, text: str, *, code: int = UNAVAILABLE) -> None:
        """The socket is closed: every call ends with this status."""
        if self.closed:
            return
        self.closed = True
        self.ready = self.takes_calls = False
        waiting, self._waiting = self._waiting, deque()
        streams, self._streams = self._streams, {}
        for call in streams.values():
            self._end(call, Status(code, text))
        for call, _block in waiting:
            self._end(call, Status(code, text, unprocessed=True))

    # ---- sending

    def _begin(self, call: Call, path: str, metadata: Metadata) -> None:
        """Start a call, or queue it if the server's limit of concurrent streams is reached."""
        assert not self.closed and not self.draining, "a call needs a live connection"
        block = self._requests.made.get((path, metadata)) or self._requests.make(path, metadata)
        if len(self._streams) >= self._streams_max:
            self._waiting.append((call, block))
        else:
            self._start(call, block)

    def _start(self, call: Call, block: bytes) -> None:
        call.id = self._next_id
        call.send_window = self._initial_window
        self._next_id += 2
        if self._next_id > _STREAM_ID_MAX:
            self._drain()
        self._streams[call.id] = call
        self.out.append(header_frames(call.id, block, False))
        self._pump(call)

    def _drain(self) -> None:
        """Drain: serve the calls that have begun, and accept no others."""
        self.draining = self.has_changed = True
        self.takes_calls = False

    def _start_waiting(self) -> None:
        while self._waiting and len(self._streams) < self._streams_max and not self.draining:
            call, block = self._waiting.popleft()
            self._start(call, block)

    def _enqueue(self, call: Call, data: bytes, last: bool) -> None:
        if call.queue is None:
            call.queue = deque()
        call.queue.append((data, last))
        call.queued_bytes += len(data)
        self._pump(call)

    def _pump(self, call: Call) -> None:
        """Send as much as the flow-control windows allow."""
        if not call.id:  # the call is still in `_waiting`
            return
        queue = call.queue
        while queue:
            data, last = queue[0]
            if not data:  # queued by `finish`, to end the stream
                queue.popleft()
                self.out.append(frame(DATA, FLAG_END_STREAM, call.id, b""))
                continue
            available = min(self._window, call.send_window, self._frame_size)
            if available <= 0:
                self._held_back = True
                if self.ping_waits:
                    self.acknowledge_ping()
                return
            part = data[:available]
            if len(part) == len(data):
                queue.popleft()
                flags = FLAG_END_STREAM if last else 0
            else:
                queue[0] = (data[available:], last)
                flags = 0
            self._window -= len(part)
            call.queued_bytes -= len(part)
            call.send_window -= len(part)
            self.out.append(frame(DATA, flags, call.id, part))

    def _withdraw(self, call: Call) -> None:
        """Notify the server that the call is canceled."""
        call.queue = None
        if call.id:
            if self._streams.pop(call.id, None) is not None and not self.closed:
                self.out.append(rst_stream(call.id, CANCEL))
                self._start_waiting()
        else:
            self._waiting = deque((other, block) for other, block in self._waiting if other is not call)

    # ---- receiving

    def receive(self, data: bytes) -> None:
        """Process bytes from the socket. Raises Http2Error."""
        self.bytes_received += len(data)
        if self._in:
            data = self._in + data
            self._in = b""
        pos = 0 if self._header_stream or self._waiting else self._parse_responses(data)  # the fast path
        if pos < len(data):
            self._take_frames(data, pos)
        if self._to_credit >= _CONNECTION_CREDIT:
            self.out.append(window_update(0, self._to_credit))
            self._to_credit = 0

    def _take_frames(self, data: bytes, pos: int) -> None:
        """Handle the complete frames from `pos` on, and keep the rest. A frame's head has 9 bytes, a message's 5."""
        known = self._response_blocks.known
        size = len(data)
        while size - pos >= 9:
            head, flags, stream_id = unpack_frame_head(data, pos)
            length, kind = head >> 8, head & 255
            if length > FRAME_SIZE_MAX or (not self.ready and kind != SETTINGS):
                raise Http2Error(PROTOCOL_ERROR, "the server does not speak HTTP/2")
            end = pos + 9 + length
            if end > size:
                break
            start = pos + 9
            pos = end
            stream_id &= 0x7FFFFFFF
            if self._header_stream and (kind != CONTINUATION or stream_id != self._header_stream):
                raise Http2Error(PROTOCOL_ERROR, "a header block was interrupted")
            if kind == DATA:
                self._to_credit += length
                call = self._streams.get(stream_id)
                if call is None:
                    continue
                call.to_credit += length
                if (
                    call.buffer is None
                    and not flags & FLAG_PADDED
                    and length >= 5
                    and data[start : start + 5] == (length - 5).to_bytes(5, "big")
                ):
                    # The common case: one whole message.
                    if call.handler is None:
                        call.answer = data[start + 5 : end]
                    else:
                        call.handler.on_message(data[start + 5 : end])
                    if not call.finished and (flags or call.paused or call.to_credit >= self._credit_due):
                        self._after_data(call, flags, 0)
                else:
                    self._on_part(call, flags, unpadded(flags, data[start:end]))
                continue
            payload = data[start:end]
            # Frames that occur in every response are handled inline, the rest in separate functions.
            if kind == HEADERS and flags == FLAG_END_HEADERS:
                headers = known.get(payload)
                if headers is None or headers.before_end is not None:  # a new block, or one that means an error
                    self._on_headers(flags, stream_id, payload)
                else:
                    self._before = payload  # the block that precedes a response's data; `_on_headers` uses it
            elif kind == HEADERS and flags & _WHOLE_HEADERS == FLAG_END_HEADERS:
                self._on_headers(flags, stream_id, payload)
            elif kind == WINDOW_UPDATE:
                if stream_id or self._held_back:
                    self._on_window_update(stream_id, payload)
                else:
                    self._window += int.from_bytes(payload, "big") & WINDOW_MAX  # no call is waiting for it
            elif kind == PING and not flags and length == 8:
                if payload == _MEASURING_PING and not self._held_back:
                    self.ping_waits = True
                else:
                    self.out += (PING_ACK_HEAD, payload)
            else:
                self._on_frame(kind, flags, stream_id, payload)
        self._in = data[pos:]

    def _on_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind == HEADERS:
            self._header_stream, self._header_flags = stream_id, flags
            self._on_header_part(flags, header_fragment(flags, payload))
        elif kind == CONTINUATION:
            if not self._header_stream:
                raise Http2Error(PROTOCOL_ERROR, "unexpected CONTINUATION frame")
            self._on_header_part(flags, payload)
        elif kind == SETTINGS:
            self._on_settings(flags, payload)
        elif kind == PING:
            if flags & FLAG_ACK:
                self.pings_acked += 1
            else:
                self.out.append(frame(PING, FLAG_ACK, 0, payload))
        elif kind == RST_STREAM:
            self._on_reset(stream_id, payload)
        elif kind == GOAWAY:
            self._on_goaway(payload)
        elif kind == PUSH_PROMISE:
            raise Http2Error(PROTOCOL_ERROR, "the server sent PUSH_PROMISE although push is disabled")

    def _on_settings(self, flags: int, payload: bytes) -> None:
        if flags & FLAG_ACK:
            return
        streams_max = self._streams_max if self.ready else WINDOW_MAX  # no limit unless the first SETTINGS has one
        for name, value in read_settings(payload):
            if name == SETTINGS_MAX_CONCURRENT_STREAMS:
                streams_max = value
            elif name == SETTINGS_INITIAL_WINDOW_SIZE:
                change, self._initial_window = value - self._initial_window, value
                for call in self._streams.values():
                    call.send_window += change
            elif name == SETTINGS_MAX_FRAME_SIZE:
                self._frame_size = max(FRAME_SIZE_MAX, min(value, 1 << 20))
        self._streams_max = streams_max
        self._at_once_max = min(self._initial_window, FRAME_SIZE_MAX)
        self.has_changed = self.has_changed or not self.ready
        self.ready = True
        self.takes_calls = not self.draining
        self.out.append(SETTINGS_ACK)
        for call in list(self._streams.values()):
            self._pump(call)
        self._start_waiting()

    def _on_window_update(self, stream_id: int, payload: bytes) -> None:
        increment = int.from_bytes(payload, "big") & WINDOW_MAX
        if not stream_id:
            self._window += increment
            if self._held_back:
                self._held_back = False
                for call in list(self._streams.values()):
                    self._pump(call)
            return
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.send_window += increment
            self._pump(stream)

    def _on_reset(self, stream_id: int, payload: bytes) -> None:
        call = self._streams.pop(stream_id, None)
        if call is None:
            return
        self._end(call, status_of_reset(int.from_bytes(payload, "big")))
        self._start_waiting()

    def _on_goaway(self, payload: bytes) -> None:
        self._drain()
        self.pings_too_often = payload[8:] == b"too_many_pings"
        last_id = int.from_bytes(payload[:4], "big") & 0x7FFFFFFF
        status = Status(UNAVAILABLE, "the connection is draining", unprocessed=True)
        for stream_id in [number for number in self._streams if number > last_id]:
            self._end(self._streams.pop(stream_id), status)
        waiting, self._waiting = self._waiting, deque()
        for call, _block in waiting:
            self._end(call, status)

    def _on_part(self, call: Call, flags: int, payload: bytes) -> None:
        """A DATA frame that does not hold exactly one message."""
        if call.buffer is None:
            call.buffer = bytearray()
        buffer = call.buffer
        if isinstance(call, Stream) and call.on_part is not None:  # its reader takes the raw bytes, not messages
            call.on_part(payload)
            self._after_data(call, flags, 0)
            return
        buffer += payload
        pos = missing = 0
        while len(buffer) - pos >= 5:
            end = pos + 5 + int.from_bytes(buffer[pos + 1 : pos + 5], "big")
            if end > len(buffer):
                missing = end - len(buffer)
                break
            if buffer[pos]:  # the compression flag
                self._withdraw(call)
                self._end(call, Status(INTERNAL, "grpc: compressed message without grpc-encoding"))
                return
            message = bytes(buffer[pos + 5 : end])
            pos = end
            if call.handler is None:
                call.answer = message
            else:
                call.handler.on_message(message)
            if call.finished:
                return
        if pos:
            del buffer[:pos]
        if not buffer:
            call.buffer = None
        self._after_data(call, flags, missing)

    def _after_data(self, call: Call, flags: int, missing: int) -> None:
        """End the call or refill its window after a DATA frame; its current message lacks `missing` bytes."""
        if flags & FLAG_END_STREAM:
            self._streams.pop(call.id, None)
            self._end(call, Status(INTERNAL, "server closed the stream without sending trailers"))
            self._start_waiting()
        elif call.paused or call.to_credit >= self._credit_due:
            self.credit(call, missing)

    def credit(self, call: Call, missing: int = 0) -> None:
        """Send a window update for the consumed bytes; while paused, only for the rest of the current message."""
        credit = call.to_credit
        if call.paused:
            credit = missing - (self._stream_window - credit)  # what the message needs beyond the remaining window
        elif credit < self._stream_window // 4:
            return
        if credit > 0 and not call.finished:
            self.out.append(window_update(call.id, credit))
            call.to_credit -= credit

    def _on_header_part(self, flags: int, part: bytes) -> None:
        self._header_block += part
        if len(self._header_block) > HEADER_BYTES_MAX:
            raise Http2Error(PROTOCOL_ERROR, "header block too large")
        if not flags & FLAG_END_HEADERS:
            return
        stream_id, self._header_stream = self._header_stream, 0
        block = bytes(self._header_block)
        self._header_block.clear()
        self._on_headers(self._header_flags, stream_id, block)

    def _on_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        known = self._response_blocks.known
        headers = known.get(block)
        if headers is None:
            self._expected = None  # Reset the fast path: the new block may change HPACK's table, and so other blocks.
            try:
                headers = self._response_blocks.read(block)
            except BlockError as error:
                raise Http2Error(PROTOCOL_ERROR, str(error)) from error
        if not flags & FLAG_END_STREAM:
            if headers.before_end is not None and stream_id in self._streams:  # the status of a non-gRPC response
                self.out.append(rst_stream(stream_id, CANCEL))
                self._end(self._streams.pop(stream_id), headers.before_end)
                self._start_waiting()
            return
        call = self._streams.pop(stream_id, None)
        if call is None:
            return
        if call.queue:  # the server has ended the call before the whole request was sent
            self.out.append(rst_stream(stream_id, NO_ERROR))
            call.queue = None
        self._end(call, headers.at_end)  # the status that this block means as trailers
        if call.answer is not None and block in known and self._before in known:
            self._expect(self._before, block, headers.at_end)  # teach the fast path this pair of header blocks
        if self._waiting:
            self._start_waiting()

    def _end(self, call: Call, status: Status) -> None:
        if call.finished:
            return
        handler = call.handler
        call.detach()
        if handler is not None:
            handler.on_end(status)
        elif call.status is None:
            call.status = status
            self.ended.append(call)  # type: ignore[arg-type]  # only replies have no handler
