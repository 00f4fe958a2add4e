"""HTTP/2 connection of a server: parses frames, calls handlers, writes responses. It owns no socket and no clock.

It is the asyncio protocol of its transport. Responses that handlers send during a
read are appended to `out`, and written together at its end.

The server announces a header table of size 0. For clients that follow, equal header
blocks have equal fields on every connection. So all connections share one dict from a
block's bytes to its Headers. The usual unary request is a known block, then the whole
message in one DATA frame: it is served without an object of its own.

A connection is "stateless" once its client uses no header table. A "timed" block is one with a grpc-timeout, which is
cached without that value. `fast_lane` allows lookups in the cache: the connection is stateless, accepts new streams,
and is not within a header block. A "nuisance" is a frame that serves no request; too many end the connection.
The *intake* limits the memory of received requests. When that is scarce (`is_tight`), it shrinks the streams' windows
(`is_narrow`). `paused` means that the socket is full. The attributes are defined in `http2_base`.

Source: RFC 9113; limits and messages as in grpc-go http2_server.go.
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Any, Final

from hpack.table import HeaderTable

from balsad.base import http2_frames as frames
from balsad.base.http2_frames import (
    DATA,
    FLAG_ACK,
    FLAG_END_HEADERS,
    FLAG_END_STREAM,
    FLAG_PADDED,
    FLAG_PRIORITY,
    FRAME_SIZE_MAX,
    HEADERS,
    PREFACE,
    SETTINGS,
    STREAM_ID_MAX,
    Http2Error,
    header_fragment,
    unpack_frame_head,
    unpack_u32,
    unpadded,
    window_update,
)
from balsad.errors import Code, RequestError
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.call import Call, whole_response
from balsad.server.transport.grpc_headers import parse_timeout, read_timeout
from balsad.server.transport.header_block import (
    Field,
    HeaderBlockError,
    HeaderListTooLargeError,
    decode_block,
    find_timeout,
    is_timeout_field,
)
from balsad.server.transport.http2_base import (
    AWAITING_PREFACE,
    AWAITING_SETTINGS,
    CLOCK_CHECK_FRAMES_MAX,
    CLOSED,
    OPEN,
    OUT_PIECES_MAX,
    QUEUED_IN_READ_MAX,
    READ_S_MAX,
    STREAM_WINDOW,
)
from balsad.server.transport.http2_control import Http2Control
from balsad.server.transport.http2_exchange import Http2Exchange

if TYPE_CHECKING:
    from balsad.server.transport.methods import Headers

# DATA frame header and gRPC message prefix: (length << 8, flags, stream id, compressed, message length).
unpack_message_head: Final[Callable[[bytes, int], tuple[int, int, int, int, int]]] = Struct(">IBIBI").unpack_from

CACHED_BLOCK_MAX: Final = 2048
FIELD_OVERHEAD: Final = 128
"""Memory of a decoded header field besides its name and value."""
# First byte of a block that changes the table's size: to 0, and to any size (RFC 7541, 6.3).
TABLE_OF_NOTHING: Final = b"\x20"
TABLE_SIZES: Final = frozenset(bytes((first,)) for first in range(0x20, 0x40))
TIMEOUT_BYTES_MAX: Final = 16


class Http2Connection(Http2Control):
    """The connection of one client."""

    __slots__ = ()

    def data_received(self, data: bytes) -> None:
        """Process received bytes and write the responses. Empty `data` resumes the frames that were buffered."""
        if self.state == CLOSED:
            return
        self.last_read_at = self.clock()
        self.in_batch = True
        # Output appended from here on is written below.
        self.is_dirty = True
        self.last_stream_id_before_read = self.last_stream_id
        intake = self.intake
        partial_before, delayed_before = intake.partial_bytes, intake.delayed_bytes
        try:
            self._process(data)
        except Http2Error as error:
            self._close_with(error.code, error.text)
            return
        finally:
            self.in_batch = False
        # Slow down a client that adds incomplete or delayed requests. In-process calls were admitted already.
        if intake.is_tight and self.state == OPEN and not self.is_loopback:
            if not self.is_narrow and (self.partial_bytes or intake.delayed_bytes > delayed_before):
                self.narrow_windows()
            intake.after_read(self, partial_before, delayed_before)
        if self.queued_bytes:
            # Data waits for a window, which the client enlarges only after an acknowledgement.
            self.send_delayed_ack()
        if self.waiting:  # streams with unsent data
            self._pump_waiting()
        self.flush()
        if self.paused and self.state != CLOSED and self._has_whole_frame():
            # Stop reading from a client that does not read, which limits the memory that it can take.
            self.sink.pause_reading()

    # Frames.

    def _has_whole_frame(self) -> bool:
        data = self.buffered
        return len(data) >= 9 + min(int.from_bytes(data[:3], "big"), FRAME_SIZE_MAX)

    def _process(self, data: bytes) -> None:
        """Handle the complete frames in the input, until the socket is full or the time slice is used up.

        Unary requests are handled in this loop, because a function call for each would be measurable:

            cached HEADERS, then the whole message   responded to by `Method.fast`, or submitted as a Call
            cached HEADERS alone                     opens a Call
            DATA with the whole message of a Call    passed to that Call

        All other frames go to `_on_frame`. A frame's head has 9 bytes, and a gRPC message's head 5.
        """
        if self.buffered:
            data = self.buffered + data
            self.buffered = b""
        pos = 0
        if self.state < OPEN:
            pos = self._open(data)
            if pos < 0:
                self.buffered = data
                return
        end = len(data)
        out = self.out
        streams = self.streams
        server = self.server
        cache = server.header_cache
        # Bytes of fast requests, subtracted from the connection's window at the end.
        received = 0
        started = server.stopwatch()
        frames_until_check = self.stride  # the clock is read only once in this many frames
        while end - pos >= 9:
            if self.paused or len(out) > OUT_PIECES_MAX or self.queued_bytes > QUEUED_IN_READ_MAX:
                self.flush()
                if self.paused or self.state == CLOSED:
                    break
            frames_until_check -= 1
            if frames_until_check < 0:
                if server.stopwatch() - started > server.turn_s:
                    self._yield_to_loop()
                    break
                frames_until_check = self.stride = min(2 * self.stride, CLOCK_CHECK_FRAMES_MAX)
            word, flags, stream_id = unpack_frame_head(data, pos)
            # `word` is the payload's length << 8 | the frame's type.
            start = pos + 9
            stop = start + (word >> 8)
            if stop > end:
                if word >> 8 > FRAME_SIZE_MAX:
                    raise Http2Error(frames.FRAME_SIZE_ERROR, "frame too large")
                break
            kind = word & 0xFF
            # A client with many unread responses (`is_backlogged`) takes the slow path, which defers its calls.
            if kind == HEADERS and flags == FLAG_END_HEADERS and self.fast_lane and not self.is_backlogged:
                block = data[start:stop]
                headers: Headers | None = cache.get(block)
                is_timed = headers is None  # on a miss, the block may be cached without its timeout
                if is_timed:
                    headers = self._find_timed(block)
                if headers is not None and self.last_stream_id < stream_id <= STREAM_ID_MAX and stream_id & 1:
                    method = headers.unary
                    # Look ahead at the next frame's head and its message's head: 9 + 5 bytes.
                    if method is not None and end - stop >= 14:
                        data_word, data_flags, data_id, compressed, length = unpack_message_head(data, stop)
                        message_stop = stop + 14 + length
                        if (
                            data_word == (length + 5) << 8  # DATA is type 0, and holds exactly one message
                            and data_flags == FLAG_END_STREAM
                            and data_id == stream_id
                            and not compressed
                            and message_stop <= end
                            and length <= FRAME_SIZE_MAX - 5
                        ):
                            # The usual request: known headers, then the whole message.
                            self.last_stream_id = stream_id
                            received += length + 5
                            message = data[stop + 14 : message_stop]
                            pos = message_stop
                            fast = method.fast
                            response: Any = None
                            if fast is not None:
                                response = fast(headers, self.certificate_name, message)
                            if not isinstance(response, bytes):
                                # The response comes later.
                                if len(streams) >= self.streams_limit:
                                    self._refuse_stream(stream_id)
                                    continue
                                call = Call(self, stream_id, headers, True, self.last_read_at, message, response)
                                streams[stream_id] = call
                                method.calls += 1
                                method.bytes_in += length
                                if is_timed:
                                    self._arm_deadline(call, self.block_timeout_s)
                                call.submit(method, message)
                                continue
                            size = len(response) + 5
                            if size > self.fast_response_bytes_max or size > self.send_window:
                                self._respond_slowly(stream_id, headers, message, response)
                                continue
                            self.send_window -= size
                            out.append(whole_response(stream_id, response))
                            method.fast_responded += 1
                            method.bytes_in += length
                            method.bytes_out += size - 5
                            if method.calls_to_skip:  # only a sample of the calls is reported
                                method.calls_to_skip -= 1
                            elif method.on_sample is not None:
                                method.on_sample(self, headers, message, length + size - 5, self.last_read_at)
                            continue
                    if method is not None and len(streams) < self.streams_limit:
                        # Busy clients send many HEADERS before the first DATA.
                        self.last_stream_id = stream_id
                        opened = streams[stream_id] = Call(self, stream_id, headers)
                        if is_timed:
                            self._arm_deadline(opened, self.block_timeout_s)
                        pos = stop
                        continue
            elif kind == DATA and flags == FLAG_END_STREAM and stop - start >= 5 and not self.block_stream_id:
                stream = streams.get(stream_id)
                if (
                    type(stream) is Call
                    and not stream.begun
                    and stream.headers.unary is not None
                    and stream.chunks is None  # no part of the message has arrived before
                    and not data[start]  # not compressed
                    and unpack_u32(data, start + 1)[0] == stop - start - 5  # the message fills the frame
                    and stop - start <= FRAME_SIZE_MAX
                ):
                    received += stop - start
                    stream.recv_closed = True
                    stream.read_at = self.last_read_at
                    pos = stop
                    stream.on_message(data[start + 5 : stop])
                    continue
            if word >> 8 > FRAME_SIZE_MAX:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "frame too large")
            self._on_frame(kind, flags, stream_id & STREAM_ID_MAX, data, start, stop)
            pos = stop
            if self.state == CLOSED:
                return
        if received:
            self._count_received(received)
            self.reset_ping_strikes = True  # as in grpc-go, a response forgives pings that came too early
        if pos < end:
            self.buffered = data[pos:] if pos else data
        # After a long read, let other connections run before this one is read again.
        if pos and not self.is_waiting and self.state != CLOSED and server.stopwatch() - started > READ_S_MAX:
            self._yield_to_loop()

    def _open(self, data: bytes) -> int:
        """The offset of the first frame after the preface; -1 while that is incomplete."""
        pos = 0
        if self.state == AWAITING_PREFACE:
            if len(data) < len(PREFACE):
                if not PREFACE.startswith(data):
                    raise Http2Error(frames.PROTOCOL_ERROR, "not an HTTP/2 preface")
                return -1
            if not data.startswith(PREFACE):
                raise Http2Error(frames.PROTOCOL_ERROR, "not an HTTP/2 preface")
            self.state = AWAITING_SETTINGS
            self.out.append(self._settings())
            self._arm(self.limits.preface_timeout_s)
            pos = len(PREFACE)
        if len(data) - pos < 9:
            self.buffered = data[pos:]
            return len(data)
        word, flags, _ = unpack_frame_head(data, pos)
        if word & 0xFF != SETTINGS or flags & FLAG_ACK:
            raise Http2Error(frames.PROTOCOL_ERROR, "the first frame is not SETTINGS")
        self.state = OPEN
        self._arm(self.limits.keepalive_time_s)
        return pos

    def _on_frame(self, kind: int, flags: int, stream_id: int, data: bytes, start: int, stop: int) -> None:
        """Dispatch a frame that no fast path has handled. Its payload is `data[start:stop]`."""
        size = stop - start
        if self.block_stream_id and (kind != frames.CONTINUATION or stream_id != self.block_stream_id):
            raise Http2Error(frames.PROTOCOL_ERROR, "a header block is not continued")
        if kind == DATA:
            self._on_data(flags, stream_id, data, start, stop)
        elif kind == HEADERS:
            self._on_headers(flags, stream_id, data[start:stop])
        elif kind == frames.WINDOW_UPDATE:
            self._on_window_update(stream_id, data, start, size)
        elif kind == frames.RST_STREAM:
            self._on_rst_stream(stream_id, size)
        elif kind == frames.PING:
            self._on_ping(flags, stream_id, data[start:stop])
        elif kind == SETTINGS:
            self._on_settings(flags, stream_id, data[start:stop])
        elif kind == frames.CONTINUATION:
            if not self.block_stream_id:
                raise Http2Error(frames.PROTOCOL_ERROR, "CONTINUATION without HEADERS")
            self._add_to_block(flags, data[start:stop])
        elif kind == frames.PRIORITY:
            if size != 5:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "PRIORITY has an invalid length")
            self._count_nuisance()
        elif kind == frames.PUSH_PROMISE:
            raise Http2Error(frames.PROTOCOL_ERROR, "PUSH_PROMISE from a client")
        elif kind == frames.GOAWAY:
            if stream_id or size < 8:
                raise Http2Error(frames.PROTOCOL_ERROR, "malformed GOAWAY")
            self._count_nuisance()
        else:
            self._count_nuisance()

    def _on_headers(self, flags: int, stream_id: int, block: bytes) -> None:
        if not stream_id & 1:
            raise Http2Error(frames.PROTOCOL_ERROR, "HEADERS on a stream that no client can open")
        if flags & (FLAG_PADDED | FLAG_PRIORITY):
            block = header_fragment(flags, block)
        self.block_flags = flags
        if flags & FLAG_END_HEADERS:
            self._on_block(stream_id, block)
            return
        self.fast_lane = False
        self.block_stream_id = stream_id
        self.block_parts = [block]
        self.block_bytes = len(block)
        self.count_overhead(len(block))
        self.server.check_budget()

    def _add_to_block(self, flags: int, part: bytes) -> None:
        """Add the payload of a CONTINUATION frame to the header block, and handle the block if it is complete."""
        self.block_parts.append(part)
        self.block_bytes += len(part)
        self.count_overhead(len(part))
        limits = self.limits
        if self.block_bytes > limits.header_list_bytes_max or len(self.block_parts) > limits.header_block_frames_max:
            self.exceeded(Limit.HEADER_SIZE, limits.header_list_bytes_max)
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "header block too large")
        if flags & FLAG_END_HEADERS:
            stream_id = self.block_stream_id
            block = b"".join(self.block_parts)
            self.block_stream_id = 0
            self.block_parts = []
            self.count_overhead(-self.block_bytes)
            self.fast_lane = self.is_stateless and not self.draining
            self._on_block(stream_id, block)

    def _on_block(self, stream_id: int, block: bytes) -> None:
        """Handle a complete header block: get its Headers from the cache or by decoding, and open its stream."""
        server = self.server
        timeout_s = -1.0  # no deadline
        headers: Headers | None = None
        header_bytes = 0
        if not self.is_stateless and block[:1] == TABLE_OF_NOTHING and block[1:2] not in TABLE_SIZES:
            # The usual first request. The client's table is empty now.
            block = block[1:]
            self._forget_table()
        if self.is_stateless:
            headers = server.header_cache.get(block)
            if headers is None:
                headers = self._find_timed(block)
                timeout_s = self.block_timeout_s
        if headers is None:
            fields = self._decode(block)
            for name, value in fields:
                header_bytes += len(name) + len(value) + FIELD_OVERHEAD
            headers, timeout = server.router.route(fields, self.secure and server.serves_http, server.serves_grpc)
            if timeout:
                timeout_s = parse_timeout(timeout) or 0.0
            if headers.method is not None and self.is_stateless and len(block) <= CACHED_BLOCK_MAX:
                if timeout:
                    self._remember_timed(block, headers)
                else:
                    server.remember(block, headers)
        end_stream = self.block_flags & FLAG_END_STREAM != 0
        stream = self.streams.get(stream_id)
        if stream is not None:
            # Trailers of the client, which gRPC does not use.
            if not end_stream or stream.recv_closed:
                raise Http2Error(frames.PROTOCOL_ERROR, "second HEADERS on a stream")
            stream.on_half_close()
            return
        if stream_id <= self.last_stream_id:
            # Trailers for a call that the server has ended early.
            self._count_nuisance()
            return
        self.last_stream_id = stream_id
        self._open_stream(stream_id, headers, timeout_s, end_stream)
        if header_bytes > CACHED_BLOCK_MAX and stream_id in self.streams:
            self.count_large_headers(stream_id, header_bytes)

    def _decode(self, block: bytes) -> list[Field]:
        """Decode a header block with HPACK, and track whether the client uses a header table. Raises: Http2Error."""
        if self.is_stateless and block[:1] in TABLE_SIZES:
            # A client that had emptied its table before it got our settings may use it again.
            self.is_stateless = self.fast_lane = False
        table = self.header_table
        if table is None and not self.is_stateless:
            table = self.header_table = HeaderTable()
        try:
            fields = decode_block(block, self.limits.header_list_bytes_max, table)
        except HeaderListTooLargeError:
            self.exceeded(Limit.HEADER_SIZE, self.limits.header_list_bytes_max)
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "header list too large") from None
        except HeaderBlockError as error:
            raise Http2Error(frames.COMPRESSION_ERROR, str(error)) from error
        if table is not None and table.maxsize == 0:
            self._forget_table()
        return fields

    def _forget_table(self) -> None:
        """Record that the client uses no header table any more."""
        self.header_table = None
        self.is_stateless = True
        self.fast_lane = not self.draining

    def _open_stream(self, stream_id: int, headers: Headers, timeout_s: float, end_stream: bool) -> None:
        """Begin or refuse a call or an HTTP exchange. `timeout_s` is negative if the client has set none."""
        # The final GOAWAY has told the client that this stream is not processed.
        if self.draining and self.goaway_sent:
            return
        if len(self.streams) >= self.streams_limit:
            self._refuse_stream(stream_id)
            return
        if headers.is_reset:
            self._count_nuisance()
            self.out.append(frames.rst_stream(stream_id, frames.PROTOCOL_ERROR))
            return
        if headers.is_http:
            self._open_exchange(stream_id, headers, end_stream)
            return
        call = Call(self, stream_id, headers)
        if headers.refusal_code:
            if headers.is_no_grpc:
                self._count_nuisance()
            call.recv_closed = end_stream
            call.fail(headers.refusal_code, headers.refusal_text)
            return
        if timeout_s == 0:
            call.recv_closed = end_stream
            call.fail(Code.DEADLINE_EXCEEDED, "context deadline exceeded")
            return
        self.streams[stream_id] = call
        if timeout_s > 0:
            self._arm_deadline(call, timeout_s)
        method = headers.method
        assert method is not None
        # A streaming method gets its handler now. A unary one begins when its message has arrived.
        if method.factory is not None:
            method.calls += 1
            call.begun = True
            try:
                call.handler = method.factory(call)
            except RequestError as error:
                call.fail(error.code, error.text)
            if call.closed:
                call.detach()
        if end_stream:
            call.on_half_close()

    def _open_exchange(self, stream_id: int, headers: Headers, end_stream: bool) -> None:
        """Begin a plain HTTP request, or respond with the router's refusal."""
        exchange = Http2Exchange(self, stream_id, headers)
        self.streams[stream_id] = exchange
        if headers.refusal_code:
            exchange.recv_closed = end_stream
            fields = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}
            if headers.refusal_code == 405:
                fields["Allow"] = "POST"
            exchange.respond(headers.refusal_code, fields, headers.refusal_text.encode() + b"\n")
        elif end_stream:
            exchange.on_half_close()

    def _find_timed(self, block: bytes) -> Headers | None:
        """Cached Headers of a block that differs from this one only in grpc-timeout.

        Clients with deadlines send another timeout with every call. It is stored
        in `block_timeout_s`, -1 without one.
        """
        self.block_timeout_s = -1.0
        pos = find_timeout(block)
        if pos < 0 or pos >= len(block):
            return None
        stop = pos + 1 + (block[pos] & 127)  # the value's length byte; its top bit is the Huffman flag
        headers = self.server.timed_header_cache.get(block[:pos] + block[stop:])
        if headers is None or stop > len(block):
            return None
        seconds = read_timeout(block[pos:stop])
        if seconds <= 0:
            # Malformed or 0: refused when the stream is opened.
            return None
        self.block_timeout_s = seconds
        return headers

    def _remember_timed(self, block: bytes, headers: Headers) -> None:
        """Cache the Headers of this block for any value of grpc-timeout.

        This is safe because the bytes before the value decode to the same fields
        in every block.
        """
        pos = find_timeout(block)
        if pos < 0 or sum([name == b"grpc-timeout" for name, _ in headers.fields]) != 1:
            return
        length = block[pos] & 127
        if length <= TIMEOUT_BYTES_MAX and is_timeout_field(block, pos, self.limits.header_list_bytes_max):
            self.server.remember_timed(block[:pos] + block[pos + 1 + length :], headers)

    def _on_data(self, flags: int, stream_id: int, data: bytes, start: int, stop: int) -> None:
        """Handle a DATA frame: account for it in both receive windows, and pass the payload to its stream."""
        size = stop - start
        self._count_received(size)
        stream = self.streams.get(stream_id)
        if stream is None:
            if stream_id > self.last_stream_id or not stream_id & 1:
                raise Http2Error(frames.PROTOCOL_ERROR, "DATA on a stream that is not open")
            if not size:
                self._count_nuisance()
            return
        if stream.recv_closed:
            self._drop_stream(stream, frames.STREAM_CLOSED)
            return
        payload = data[start:stop]
        if flags & FLAG_PADDED:
            payload = unpadded(flags, payload)
        end_stream = flags & FLAG_END_STREAM
        stream.recv_used += size
        if stream.recv_used > STREAM_WINDOW:
            raise Http2Error(frames.FLOW_CONTROL_ERROR, "stream window exceeded")
        if end_stream:
            stream.recv_closed = True
        elif stream.recv_used > STREAM_WINDOW >> 1 and not self.is_narrow and not stream.withholds_window():
            self.out.append(window_update(stream_id, stream.recv_used))
            stream.recv_used = 0
        if payload:
            if not stream.closed:
                stream.on_data(payload)
                if self.partial_bytes > self.limits.partial_bytes_max:
                    self.exceeded(Limit.PARTIAL_REQUESTS, self.limits.partial_bytes_max)
                    raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many unfinished messages")
                self.server.check_budget()
        elif not end_stream:
            self._count_nuisance()
        if end_stream and not stream.closed:
            stream.on_half_close()
        elif self.is_narrow:
            stream.refill_narrow_window()

    def _respond_slowly(self, stream_id: int, headers: Headers, message: bytes, response: bytes) -> None:
        """Send a response of `Method.fast` that does not fit one frame or the window, through a Call."""
        call = Call(self, stream_id, headers, recv_closed=True, read_at=self.last_read_at, message=message)
        self.streams[stream_id] = call
        method = headers.unary
        assert method is not None
        method.calls += 1
        method.bytes_in += len(message)
        call.respond(response)

    def _arm_deadline(self, call: Call, timeout_s: float) -> None:
        call.deadline = timeout_s
        call.timer_tick = self.server.arm(call, timeout_s)
