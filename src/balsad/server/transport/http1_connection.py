"""HTTP/1.1 connection of a server: a strict parser, and one response at a time.

    request line ──> headers ──> body ──> handler ──(response is sent)──> next request line
                        │          │            ├──(Connection: close)──> closed
                        │          │            └──(Upgrade)──> WebSocket, which reads all further input
                        │          └──> BodyReader, which receives it piece by piece, such as an OpenBody
                        └──(responded before the body arrived)──> the rest is discarded ──> done
                                                      └──(more than 256 KiB)──> done, closed soon after

Pipelined requests wait until the previous one has its response. After a few of them the connection yields to the event
loop, so that one client does not delay the others.

Source: RFC 9112; messages and header order as in Go's net/http server.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.server.observe.limit_log import Limit
from balsad.server.transport import http1_bounds as bounds
from balsad.server.transport.http import BodyReader, HttpRequest
from balsad.server.transport.http1_request import (
    BadRequestError,
    ChunkedBody,
    TooLargeError,
    UnknownProtocolError,
    check_first_line,
    error_response,
    head_end,
    parse_head,
)
from balsad.server.transport.http1_response import DISCARD_BYTES_MAX, WRITABLE_MARK, DiscardedBody, Http1Response
from balsad.server.transport.http2_base import READ_S_MAX
from balsad.server.transport.open_body import OpenBody
from balsad.server.transport.plain_sink import close_sink

if TYPE_CHECKING:
    from balsad.server.transport.protocols import Sink
    from balsad.server.transport.rpc_server import RpcServer
    from balsad.server.transport.websocket import WebSocket

READING_HEAD: Final = 0
READING_BODY: Final = 1
RESPONDING: Final = 2
CLOSED: Final = 3
LINGERING: Final = 4
"""The request was refused, and further bytes are dropped. Closing at once would reset the connection, and the client
would lose the response."""
UPGRADED: Final = 5

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"


class Http1Connection:
    """One client. It is an asyncio protocol, and a `ChargedConnection` of the budget (see `protocols`)."""

    is_inner = False  # see `protocols.Connection`; the server's calls to itself use HTTP/2

    def __init__(self, server: RpcServer, sink: Sink, *, secure: bool, peer_name: str, peer_address: str) -> None:
        self.server = server
        self.sink = sink
        self.secure = secure
        self.peer_name = peer_name
        self.peer_address = peer_address
        self.limits = server.limits
        self.is_detected = not secure and server.http2_by is None
        """Whether etcd detects the protocol here by the first line, and closes connections with an unknown one.

        Over TLS, and where HTTP/2 is passed on, all other connections go to Go's HTTP server.
        """
        self.state = READING_HEAD
        self.buffered = b""  # input that is not parsed yet
        self.searched = 0  # bytes of `buffered` that do not have the end of the head
        self.line_seen = False  # whether the request line is complete and checked
        self.chunked: ChunkedBody | None = None  # the decoder of the present body, if that is chunked
        self.body = bytearray()
        self.body_left = 0  # bytes still to come of a body with a Content-Length
        self.request: HttpRequest | None = None
        self.reader: BodyReader | None = None  # gets the body's pieces in place of `body`
        self.may_open_body = False  # whether the handler takes this request before its body is complete
        self.open_body: OpenBody | None = None  # the body that such a handler reads while it arrives
        self.discard_left = 0  # bytes that are still dropped while LINGERING
        self.answer: Http1Response | None = None  # the responder of the present request
        self.websocket: WebSocket | None = None
        self.framed_bytes = 0  # see `count_framed`
        self.out: list[bytes] = []  # output for the next `flush`
        self.is_dirty = False  # whether the server will call `flush` at the end of this iteration
        self.in_batch = False  # whether `_advance` is running, which ends with a flush
        self.served = 0  # requests in this run of `_advance`
        self.is_waiting = False
        """Whether received requests wait for the next loop iteration."""
        self.paused = False  # whether the socket is full
        self.queued: list[bytes] = []  # output that waits while `paused`
        self.queued_bytes = 0
        self.head_bytes = 0
        """Size of the present request's head, which stays in memory until the response is complete."""
        self.overhead_bytes = 0
        """Bytes charged to the budget for the head, unparsed input and the event loop's write buffer."""
        self.draining = False  # whether the server is shutting down
        self.closing = False  # whether the client has ended its side, and only waits for the response
        self.timer_tick = 0  # identifies the armed timer; 0 if there is none
        self.intake = server.budget.intake
        self.awaits_server = False  # whether the intake has throttled it
        self.last_read_at = 0.0
        self.written_bytes = self.written_at_timer = 0  # the total output now, and at the last half-close timer

    # Events of the event loop.

    def connection_made(self, transport: Any) -> None:
        """Only called if this object is the socket's first protocol."""

    def connection_lost(self, error: Exception | None) -> None:
        self.state = CLOSED
        self.server.connections.pop(self, None)
        self.intake.forget(self)
        self._count_overhead()
        self._drop_queued()
        self._drop_body()
        self._disarm()
        self._drop_reader()
        responder = self.answer
        self.answer = self.websocket = self.request = None
        if responder is not None:
            responder.lost("EOF" if error is None else str(error) or type(error).__name__)

    def eof_received(self) -> bool:
        # The client has sent its last request, but may still read the response, unless that is endless.
        responder, request = self.answer, self.request
        if responder is None or responder.is_delayed or (request is not None and request.needs_client):
            return False
        if self.state == RESPONDING and not responder.started and not self.secure:
            self.closing = True
            self._disarm()
            self.timer_tick = self.server.arm(self, bounds.HALF_CLOSED_S)
            return True
        return False

    def pause_writing(self) -> None:
        # Stop reading from a client that does not read.
        self.paused = True
        if self.state != CLOSED:
            self.sink.pause_reading()
            self._count_overhead()

    def resume_writing(self) -> None:
        self.paused = False
        if self.state == CLOSED:
            return
        self._maybe_resume_reading()
        self._count_overhead()
        before = self.queued_bytes
        if self.queued:
            self.out += self.queued
            self._drop_queued()
            self.flush()
        responder = self.answer
        if (
            responder is not None
            and responder.on_writable is not None
            and (before > WRITABLE_MARK or responder.is_endless)
        ):
            responder.on_writable()
        self._advance()

    def data_received(self, data: bytes) -> None:
        if self.state == CLOSED:
            return
        if self.state == LINGERING:
            self.discard_left -= len(data)
            if self.discard_left < 0:
                self.close()
            return
        self.buffered = self.buffered + data if self.buffered else data
        if self.state != RESPONDING:
            self._advance()
        if self.open_body is not None and self.open_body.is_full:
            self.sink.pause_reading()
        if len(self.buffered) > bounds.AHEAD_BYTES_MAX and self.state in (RESPONDING, UPGRADED):
            self.sink.pause_reading()
            if self.state == RESPONDING:
                self._arm()  # nothing shows now whether the client has gone
        if self.buffered or self.head_bytes or self.overhead_bytes:
            self._count_overhead()
            self.server.check_budget()

    def on_timer(self) -> None:
        """Close the connection: a request's head, the rest of a refused one, or a response has taken too long."""
        self.timer_tick = 0
        if self.awaits_server:  # the server has stopped reading, so the delay is not the client's fault
            self._arm()
        elif isinstance(self.reader, DiscardedBody):
            self.reader.end()
        elif self.state != RESPONDING or (self.answer is not None and not self.answer.started):
            if self.state == READING_HEAD and self.buffered:
                self._exceeded(Limit.HEADER_TIMEOUT, self.limits.http_silence_s or self.limits.http_header_timeout_s)
            self.close()
        elif self.closing and (self.paused or self.written_bytes > self.written_at_timer):  # still being written
            self.written_at_timer = self.written_bytes
            self.timer_tick = self.server.arm(self, bounds.HALF_CLOSED_S)
        elif self.closing or (len(self.buffered) > bounds.AHEAD_BYTES_MAX and self.answer and self.answer.is_endless):
            self.close()  # an idle stream: without a write, nothing would show that its client has gone

    # Methods for responses and the server.

    def mark(self) -> None:  # schedules a `flush` for the end of this iteration
        if not self.in_batch and not self.is_dirty:
            self.is_dirty = True
            self.server.add_dirty(self)

    def flush(self) -> None:
        self.is_dirty = False
        out = self.out
        if out and self.state != CLOSED:
            data = b"".join(out)
            out.clear()
            self.written_bytes += len(data)
            self.sink.write(data)
            if self.paused:
                self._count_overhead()
                self.server.check_budget()

    def send(self, data: bytes) -> None:
        """Write data, or queue it if the socket is full."""
        if self.paused:
            if self.queued_bytes > self.limits.queue_bytes_max:
                self._exceeded(Limit.UNSENT_RESPONSES, self.limits.queue_bytes_max)
                self.abort()
                return
            self.queued.append(data)
            self.queued_bytes += len(data)
            self.server.hold(len(data))
        else:
            self.out.append(data)
            self.mark()

    def send_now(self, data: bytes) -> None:
        """Write at once, unless the socket is full: the end of the iteration is too late for raft's streams."""
        if self.paused:
            self.send(data)
        elif self.state != CLOSED:
            if self.out:
                self.flush()
            self.sink.write(data)

    def postpone(self, respond: Callable[[], None]) -> bool:
        """Delay an early response until the body has arrived, as in Go; returns whether it is delayed."""
        if self.state != READING_BODY or self.open_body is not None:
            return False
        self._drop_reader()
        if self.body_left > DISCARD_BYTES_MAX:
            return False
        self.reader = DiscardedBody(respond)
        return True

    def may_keep(self) -> bool:
        """Whether another request can follow the present one."""
        return self.state != READING_BODY and not self.draining

    def answered(self, keep: bool) -> None:
        """Record that the response is complete. `keep`: the connection may serve another request."""
        self.answer = None
        self.request = None
        self.head_bytes = 0
        may_skip_body = keep and self.open_body is not None
        self._drop_body()
        if self.state == CLOSED:
            return
        if self.overhead_bytes:
            self._count_overhead()
        if self.state == READING_BODY:
            if may_skip_body:  # the response has ended first, and its head did not announce a close
                self.reader, self.may_open_body = DiscardedBody(lambda: self.answered(keep=True)), False
                self._maybe_resume_reading()
                self._set_timer()
            else:
                self.linger(self.limits.http_linger_s)
            return
        if not keep or self.closing or self.draining:
            self.close_after_output()
            return
        self.state = READING_HEAD
        self._maybe_resume_reading()
        if not self.in_batch:
            if self.buffered and not self.is_waiting:
                # Not at once: the next request must not see the partial state of the code that is still responding.
                self._yield_to_loop()
            self._set_timer()

    def upgrade(self, websocket: WebSocket) -> None:
        self.answer = self.websocket = websocket
        self.state = UPGRADED
        self.read_later()

    def read_later(self) -> None:
        """Continue with the input in the next iteration."""
        if self.state == UPGRADED and not self.is_waiting:
            self._yield_to_loop()

    def count_framed(self, added: int) -> None:
        """Add to the bytes of incomplete messages in a WebSocket or an open body. They are charged like a body."""
        self.framed_bytes += added
        self.last_read_at = self.server.now()
        self.intake.count_partial(added)
        self.server.hold(added)

    def drain(self) -> None:  # at shutdown: closes now, or after a finite response in progress
        self.draining = True
        if self.state != RESPONDING or self.answer is None or self.answer.is_endless:
            self.close()

    @property
    def held_bytes(self) -> int:
        return self.queued_bytes + self.partial_bytes + self.overhead_bytes

    @property
    def partial_bytes(self) -> int:
        return len(self.body) + self.framed_bytes

    @property
    def header_bytes(self) -> int:
        return self.head_bytes + (len(self.buffered) if self.state != READING_BODY else 0)

    @property
    def sent_bytes(self) -> int:
        return self.written_bytes - self.sink.get_write_buffer_size()

    def unsent_bytes(self, counted: set[int]) -> int:
        return self.queued_bytes + (self.sink.get_write_buffer_size() if self.paused and self.state != CLOSED else 0)

    def throttle(self, is_throttled: bool) -> None:
        self.awaits_server = is_throttled
        self.last_read_at = self.server.now()
        if self.state != CLOSED and is_throttled:
            self.sink.pause_reading()
        elif self.state != CLOSED:
            self._maybe_resume_reading()

    def _count_overhead(self) -> None:
        size = 0
        if self.state != CLOSED:
            size = self.head_bytes + len(self.buffered) + (self.sink.get_write_buffer_size() if self.paused else 0)
        self.server.held_bytes += size - self.overhead_bytes
        self.overhead_bytes = size

    def _exceeded(self, limit: Limit, maximum: float) -> None:
        self.server.limit_log.exceeded(limit, maximum, self.peer_address)

    def _drop_body(self) -> None:
        if self.open_body is not None:
            self.open_body.lost()
            self.open_body = None
        size, self.framed_bytes = len(self.body) + self.framed_bytes, 0
        self.server.held_bytes -= size
        self.intake.count_partial(-size)
        self.body.clear()

    def _drop_queued(self) -> None:
        self.queued.clear()
        self.server.held_bytes -= self.queued_bytes
        self.queued_bytes = 0

    def abort(self) -> None:
        self.state = CLOSED
        self._drop_queued()
        self._drop_body()
        self.buffered = b""
        self._count_overhead()
        self.sink.abort()

    def close(self) -> None:
        if self.state != CLOSED:
            self.flush()
            self.state = CLOSED
            self._disarm()
            close_sink(self.sink)

    def close_after_output(self) -> None:
        self.out += self.queued
        self._drop_queued()
        self.close()

    # Requests.

    def _advance(self) -> None:
        """Serve complete requests, up to a limit for each iteration."""
        if self.in_batch or self.is_waiting:
            return
        self.in_batch, self.served = True, 0
        partial_before, delayed_before = self.intake.partial_bytes, self.intake.delayed_bytes
        started = self.server.stopwatch() if self.buffered else 0.0
        try:
            while self.buffered and not self.paused and self.state in (READING_HEAD, READING_BODY, UPGRADED):
                if self.served >= bounds.REQUESTS_PER_ITERATION_MAX:
                    self._yield_to_loop()
                    break
                if len(self.out) >= bounds.OUT_PIECES_MAX:
                    self.flush()
                    continue
                if self.state == READING_HEAD:
                    if not self._read_head():
                        break
                elif not (self._read_body() if self.websocket is None else self.websocket.read()):
                    break
                elif self.server.stopwatch() - started > READ_S_MAX:
                    self._yield_to_loop()
                    break
        except BadRequestError as error:
            self._reject(error)
            return
        except UnknownProtocolError:
            if not self.is_detected:
                self.out.append(error_response(BadRequestError("400 Bad Request")))
            self.close()
        finally:
            self.in_batch = False
        if self.intake.is_tight and self.state != CLOSED:
            self.intake.after_read(self, partial_before, delayed_before)
        if started and not self.is_waiting and self.state != CLOSED and self.server.stopwatch() - started > READ_S_MAX:
            self._yield_to_loop()
        self._set_timer()
        self.flush()

    def _reject(self, error: BadRequestError) -> None:
        """Respond to a broken request, unless its response has begun: there is no second status."""
        has_status = self.state == READING_BODY and (self.answer is None or self.answer.started)
        if not has_status:
            self.out.append(error_response(error))
        if isinstance(error, TooLargeError):
            self._exceeded(Limit.HTTP_SIZE, error.limit)
        if isinstance(error, TooLargeError) and not has_status and self.open_body is None:
            self.linger(self.limits.http_linger_s)
        else:
            self.close()

    def _set_timer(self) -> None:
        """Set the timeout for a request's head. A body may take any time while data arrives."""
        if self.state == LINGERING:
            return
        awaits_body = self.state == READING_BODY and not self.may_open_body
        is_partial = awaits_body or (self.websocket is not None and self.websocket.awaits_client)
        if self.state != CLOSED and (is_partial or (self.state == READING_HEAD and self.limits.http_silence_s)):
            self._disarm()
            self._arm()
        elif self.state == READING_HEAD and self.buffered:
            self._arm()
        else:
            self._disarm()

    def linger(self, seconds: float) -> None:
        """Read and drop the rest of a refused request."""
        self.flush()
        self.state, self.buffered = LINGERING, b""
        self.discard_left = self.limits.http_linger_bytes_max
        self._drop_body()
        self._disarm()
        self.timer_tick = self.server.arm(self, seconds)

    def _yield_to_loop(self) -> None:
        self.is_waiting = True
        self.sink.pause_reading()
        assert self.server.scheduler is not None
        self.server.scheduler.call_soon(self._resume)

    def _resume(self) -> None:
        self.is_waiting = False
        if self.state != CLOSED:
            self._maybe_resume_reading()
            self._advance()
            self._count_overhead()

    def _maybe_resume_reading(self) -> None:
        """Resume reading, unless there is another reason to pause."""
        is_ahead = self.open_body is not None and self.open_body.is_full
        if not (self.paused or self.is_waiting or self.awaits_server or is_ahead or self.state == CLOSED):
            self.sink.resume_reading()

    def _read_head(self) -> bool:  # parses a complete head, if there is one; returns whether to continue
        data = self.buffered
        if not self.line_seen:
            self.line_seen = check_first_line(data, self.is_detected)
        stop = head_end(data, self.searched)
        if (len(data) if stop < 0 else stop) > self.limits.http_header_bytes_max:
            raise TooLargeError("431 Request Header Fields Too Large", "a head", self.limits.http_header_bytes_max)
        if stop < 0:
            self.searched = max(0, len(data) - 3)
            return False
        self.searched = 0
        self.line_seen = False
        self.buffered = data[stop:]
        head = parse_head(data[:stop])
        request = self.request = head.request(self.secure, self.peer_name, self.peer_address)
        expect = head.headers.get("expect", "").lower()
        responder = Http1Response(self, head)
        if expect not in ("", "100-continue"):
            responder.keep_alive = False
            responder.respond(417, {"Connection": "close"}, b"")
            return False
        self.answer = responder
        self.head_bytes = stop if stop > bounds.SMALL_HEAD_BYTES else 0
        self._drop_body()
        self.body_left = head.length
        self.state = READING_BODY
        self.may_open_body = self.server.takes_open_body is not None and self.server.takes_open_body(request)
        body_bytes_max = bounds.ENDLESS if self.may_open_body else self.limits.http_body_bytes_max
        if self.server.http_begin is not None:
            wanted = self.server.http_begin(request, responder)
            if self.state != READING_BODY:
                return False
            if isinstance(wanted, int):  # `http_begin` returns a size limit for the body, or a reader for it
                body_bytes_max = wanted
            else:
                self.reader = wanted or self.reader
                body_bytes_max = bounds.ENDLESS
        if head.length > body_bytes_max:
            raise TooLargeError("413 Request Entity Too Large", "a body", body_bytes_max)
        if expect and (head.is_chunked or head.length):
            self.out.append(CONTINUE)
        self.chunked = ChunkedBody(body_bytes_max) if head.is_chunked else None
        if not head.is_chunked and not head.length:
            self._end_body()
        return True

    def _read_body(self) -> bool:
        """Read more of a body; returns whether to continue at once."""
        data = self.buffered
        if self.chunked is not None:
            is_sliced = self.reader is None or isinstance(self.reader, OpenBody | DiscardedBody)
            piece = data[: bounds.PIECE_BYTES] if is_sliced else data
            done, pos = self.chunked.feed(piece, 0)
            self.buffered = data[pos:]
            for part in self.chunked.parts:
                self._take(part)
            self.chunked.parts.clear()
            has_more = 0 < pos < len(data) and piece is not data
        else:
            part = data[: self.body_left]
            self.body_left -= len(part)
            self.buffered = data[len(part) :]
            self._take(part)
            done = not self.body_left
            has_more = False
        if self.state != READING_BODY:
            return False
        if done:
            self._end_body()
        elif self.may_open_body and self.body:
            self._serve_open_body()
        return done or has_more

    def _serve_open_body(self) -> None:  # calls the handler with a body that is still arriving
        request, responder, received = self.request, self.answer, bytes(self.body)
        assert request is not None and responder is not None
        self._drop_body()
        self.reader = self.open_body = request.open_body = OpenBody(self.count_framed, self._maybe_resume_reading)
        self.reader.feed(received)
        responder.serve(request)

    def _take(self, part: bytes) -> None:
        if self.reader is not None:
            self.reader.feed(part)
        elif self.state == READING_BODY:
            # In one buffer: a list of many small pieces would take much more memory.
            self.body += part
            self.last_read_at = self.server.now()
            self.intake.count_partial(len(part))
            self.server.hold(len(part))

    def _drop_reader(self) -> None:
        reader, self.reader = self.reader, None
        if reader is not None:
            reader.lost()

    def _end_body(self) -> None:
        self.state = RESPONDING
        self.served += 1
        self.chunked = None
        reader, self.reader = self.reader, None
        if reader is not None:
            reader.end()
            return
        request, responder = self.request, self.answer
        assert request is not None and responder is not None
        request.body = bytes(self.body)
        self._drop_body()
        if request.target == "*" and request.method == "OPTIONS":
            responder.respond(200, {"Content-Length": "0"}, b"")
            return
        responder.serve(request)

    def _arm(self) -> None:
        if not self.timer_tick:
            self.timer_tick = self.server.arm(self, self.limits.http_silence_s or self.limits.http_header_timeout_s)

    def _disarm(self) -> None:
        if self.timer_tick:
            self.server.disarm(self, self.timer_tick)
            self.timer_tick = 0
