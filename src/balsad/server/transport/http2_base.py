"""Base of a server's HTTP/2 connection: output, queues, budgets, timers, close.

`Http2Control` adds the control frames to it, and `Http2Connection` the parser and the requests. `sink` is the socket's
transport. The `intake` counts all connections' incomplete requests against the budget, and throttles or narrows them.

preface ──> first SETTINGS ──> open ──(drain)──> draining ──(last stream ends)──> closed
                                └──(protocol error, flood, stall)──> closed
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from hpack.table import HeaderTable

from balsad.base import http2_frames as frames
from balsad.base.http2_frames import (
    FRAME_SIZE_MAX,
    STREAM_ID_MAX,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    Http2Error,
    window_update,
)
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.plain_sink import PlainSink, close_sink
from balsad.server.transport.stream import NARROW_WINDOW, PUMP_QUANTUM, Stream

if TYPE_CHECKING:
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import Sink
    from balsad.server.transport.rpc_server import RpcServer

CONNECTION_WINDOW: Final = 16 << 20
STREAM_WINDOW: Final = 1 << 20

# How long one connection may take in an event-loop iteration, and after how many requests this is checked.
TIME_SLICE_S_MAX: Final = 0.01
TIME_SLICE_S_MIN: Final = 0.001
"""Several busy connections share the time; each gets at least this much."""
READ_S_MAX: Final = 0.002
"""After a longer read a connection pauses for one iteration, or the loop would read it up to 32 times in a row."""
CLOCK_CHECK_FRAMES_MIN: Final = 4
CLOCK_CHECK_FRAMES_MAX: Final = 256
# Bytes of responses that may gather during a read; then they are written, and the socket may turn out to be full.
QUEUED_IN_READ_MAX: Final = 4 << 20
BACKLOG_BYTES: Final = 256 << 10
"""While the budget is congested, calls are deferred on a connection with more unread bytes."""
PASSING_CALLS_MAX: Final = 16
"""Unfinished priority calls of one kind that have passed a connection's backlog."""

# Within one read, output is written when this many pieces have gathered;
# queued data is moved to the output in portions of at most 1 MiB.
OUT_PIECES_MAX: Final = 384
PUMPED_PIECES_MAX: Final = 128
FLUSHED_BYTES_MAX: Final = 4 << 20
"""Queued bytes that are written in one event-loop iteration, however fast the client reads."""
CLOSE_TIMEOUT_S: Final = 10.0
DRAIN_PING: Final = b"draining"
KEEPALIVE_PING: Final = b"alive\x00\x00?"
IDLE_PING_INTERVAL_S: Final = 7200.0

AWAITING_PREFACE: Final = 0
AWAITING_SETTINGS: Final = 1
OPEN: Final = 2
CLOSED: Final = 3


class Http2Base:
    """The part of a connection that its streams use: an asyncio protocol, and a `protocols.ChargedConnection`."""

    # Attributes that every read uses are adjacent: with ten thousand connections each cache line has to be fetched.
    __slots__ = (  # noqa: RUF023
        "state",
        "clock",
        "last_read_at",
        "in_batch",
        "is_dirty",
        "buffered",
        "certificate_name",
        "server",
        "intake",
        "is_backlogged",
        "out",
        "streams",
        "stride",
        "paused",
        "queued_bytes",
        "fast_lane",
        "last_stream_id",
        "last_stream_id_before_read",
        "send_window",
        "fast_response_bytes_max",
        "recv_used",
        "reset_ping_strikes",
        "waiting",
        "out_is_large",
        "plain_sink",
        "sink",
        "goaway_sent",
        "block_bytes",
        "block_flags",
        "block_parts",
        "block_stream_id",
        "block_timeout_s",
        "blocked",
        "header_table",
        "draining",
        "is_stateless",
        "is_waiting",
        "large_headers",
        "last_ping_at",
        "overhead_bytes",
        "socket_bytes",
        "limits",
        "memo",
        "nuisance_at",
        "nuisance_left",
        "partial_bytes",
        "peer_address",
        "peer_header_list_max",
        "peer_initial_window",
        "peer_name",
        "ping_outstanding",
        "ping_sent_at",
        "ping_strikes",
        "secure",
        "streams_limit",
        "surplus_max",
        "timer_tick",
        "deferred",
        "passing",
        "starved",
        "is_narrow",
        "is_throttled",
        "is_loopback",
        "is_inner",
        "pumped_bytes",
        "_is_pump_due",
        "resets",
    )

    def __init__(self, server: RpcServer, sink: Sink, *, secure: bool, peer_name: str, peer_address: str) -> None:
        self.server = server
        self.sink = sink
        self.secure = secure
        self.peer_name = peer_name
        self.certificate_name = peer_name if secure or peer_name else None
        """`peer_name`, but None for clients on a port without certificates."""
        self.peer_address = peer_address
        self.memo: tuple[str, bytes] | None = None
        """For the application: a user's name, and the start of the audit entries for that user's calls here."""
        self.limits = server.limits
        self.clock = server.clock()
        self.streams_limit = min(server.limits.streams_max, server.limits.streams_hard_max)
        self.state = AWAITING_PREFACE
        self.buffered = b""
        self.out: list[Any] = []  # frames for the next `flush`
        self.out_is_large = False  # whether `out` has pieces that are too large to copy
        self.plain_sink = sink if isinstance(sink, PlainSink) else None
        self.is_dirty = False  # whether a `flush` is due or running
        self.in_batch = False  # whether received frames are being processed
        self.is_waiting = False  # whether received frames wait for the next loop iteration (unrelated to `waiting`)
        self.stride = CLOCK_CHECK_FRAMES_MIN  # frames between two checks of the time slice
        self.paused = False  # whether the socket is full
        self.streams: dict[int, Stream] = {}
        self.waiting: dict[int, Stream] = {}  # streams with bytes to send and an open window
        self.blocked: dict[int, Stream] = {}  # streams with bytes to send and no window
        self.queued_bytes = 0  # unsent bytes in the queues of the streams
        self.partial_bytes = 0  # bytes of incomplete messages and deferred calls
        self.overhead_bytes = 0
        """Bytes of large or incomplete header blocks, and `socket_bytes`."""
        self.socket_bytes = 0  # bytes in the event loop's write buffer when the socket became full
        self.large_headers: dict[int, int] = {}
        """Sizes of large header lists by stream id. Streams that have ended are removed lazily."""
        self.send_window = WINDOW_DEFAULT
        self.recv_used = 0  # bytes received since the last WINDOW_UPDATE of the connection
        self.peer_initial_window = WINDOW_DEFAULT
        self.surplus_max = 0  # the most by which any stream's send window has exceeded the initial one
        self.fast_response_bytes_max = FRAME_SIZE_MAX
        self.peer_header_list_max = WINDOW_MAX
        self.last_stream_id = 0
        self.last_stream_id_before_read = 0
        self.is_stateless = False
        """Whether the client uses no dynamic header table: then equal blocks have equal fields."""
        self.header_table: HeaderTable | None = None  # made with the first block that needs it
        self.fast_lane = False  # whether a HEADERS frame may be looked up in the server's cache at once
        # The header block that is being received. `block_stream_id` is 0 unless a CONTINUATION frame must follow.
        self.block_parts: list[bytes] = []
        self.block_bytes = 0
        self.block_stream_id = 0
        self.block_flags = 0
        self.block_timeout_s = -1.0  # negative without a grpc-timeout
        self.nuisance_left = float(server.limits.nuisance_burst)  # the token bucket of `_count_nuisance`
        self.nuisance_at = self.clock()
        self.reset_ping_strikes = False  # set when a response is sent, as in grpc-go
        self.ping_strikes = 0  # pings that came too early
        self.last_ping_at = -IDLE_PING_INTERVAL_S
        self.last_read_at = 0.0
        self.ping_sent_at = 0.0
        self.ping_outstanding = False
        self.timer_tick = 0  # identifies the armed timer; 0 if there is none
        self.draining = False  # whether `drain` has asked the client to open no more streams
        self.goaway_sent = False
        self.intake = server.budget.intake
        self.is_backlogged = False  # whether the client has so much to read that new calls are deferred
        self.deferred: dict[Call, None] = {}
        """Calls that start when the client has read its backlog of responses."""
        self.passing: dict[str, list[int]] = {}
        """Stream ids of the calls that started despite the backlog, by kind. Ended ones are removed lazily."""
        self.starved: dict[Stream, None] = {}
        """Streams that wait for the window for a large message."""
        self.is_narrow = False  # whether the intake has shrunk the receive windows of the streams
        self.is_throttled = False  # whether the intake has stopped reading
        self.is_loopback: bool = getattr(sink, "is_loopback", False)
        """Whether its calls serve requests that were admitted already; the intake must not delay those."""
        self.is_inner: bool = getattr(sink, "is_inner", False)  # whether the server made it to serve another call
        self._is_pump_due = False  # whether `_pump_later` is scheduled; to pump is to move queued data to `out`
        self.pumped_bytes = 0  # total that was moved from the streams' queues to `out`
        self.resets = 0  # RST_STREAM frames of the client

    # Events of the event loop.

    def connection_made(self, transport: Any) -> None:
        """Only called if this object is the socket's first protocol."""

    def connection_lost(self, error: Exception | None) -> None:
        self.state = CLOSED
        self.fast_lane = False
        self.server.connections.pop(self, None)
        self.intake.forget(self)
        self.intake.narrowed.pop(self, None)
        self._release_overhead()
        if self.timer_tick:
            self.server.disarm(self, self.timer_tick)
            self.timer_tick = 0
        self.waiting.clear()
        self.blocked.clear()
        self.out.clear()
        streams = list(self.streams.values())
        self.streams.clear()
        for stream in streams:
            if stream.timer_tick:
                self.server.disarm(stream, stream.timer_tick)
            stream.drop_pending()
            stream.on_gone()

    def eof_received(self) -> bool:
        return False

    def pause_writing(self) -> None:
        # Reading continues until a frame waits. A large response fills the socket again as soon as it has space, so
        # new calls and cancellations would otherwise stay unread until that response ends.
        self.paused = True
        if self.state != CLOSED:
            self._set_socket_bytes(self.sink.get_write_buffer_size())

    def resume_writing(self) -> None:
        self.paused = False
        if self.state == CLOSED:
            return
        self._set_socket_bytes(0)
        if not self.is_waiting:
            if not self.is_throttled:
                self.sink.resume_reading()
            if not self.in_batch:
                self.data_received(b"")  # continues with the frames in `buffered`

    def data_received(self, data: bytes) -> None:
        raise NotImplementedError

    def on_timer(self) -> None:
        """Check whether the client still responds. Source: grpc-go keepalive."""
        self.timer_tick = 0
        if self.state == CLOSED:
            # The client does not read the last frames either.
            self.sink.abort()
            return
        if self.state < OPEN:  # the client has not completed its handshake in time
            self.abort()
            return
        limits = self.limits
        now = self.clock()
        if self.ping_outstanding and self.last_read_at <= self.ping_sent_at and not self.is_throttled:
            self.abort()
            return
        self.ping_outstanding = False
        idle = now - self.last_read_at
        if idle < limits.keepalive_time_s:
            self._arm(limits.keepalive_time_s - idle)
            return
        self.ping_outstanding = True
        self.ping_sent_at = now
        self.out.append(frames.ping(KEEPALIVE_PING))
        self.mark()
        self._arm(limits.keepalive_timeout_s)

    # Methods for streams and the server.

    def mark(self) -> None:
        """Mark the output to be written at the end of this event-loop iteration."""
        if not self.is_dirty:
            self.is_dirty = True
            self.server.add_dirty(self)

    def write_gathered(self) -> None:
        """Write the output so far as a piece of its own. Unlike `flush`, this lets no stream continue."""
        if self.out and self.state != CLOSED:
            data = b"".join(self.out)
            self.out.clear()
            self.sink.write(data)

    def flush(self) -> None:
        """Write the gathered output."""
        out = self.out
        # Output added meanwhile is also written here.
        self.is_dirty = True
        pumped_before = self.pumped_bytes
        while out and self.state != CLOSED:
            if self.out_is_large and self.plain_sink is not None:
                pieces = out.copy()
                out.clear()
                self.out_is_large = False
                self.plain_sink.write_pieces(pieces)
            else:
                data = out[0] if len(out) == 1 else b"".join(out)
                out.clear()
                self.sink.write(data)
            if self.waiting and not self.paused:
                if self.pumped_bytes - pumped_before < FLUSHED_BYTES_MAX:
                    self._pump_waiting()
                elif not self._is_pump_due:
                    assert self.server.scheduler is not None
                    self._is_pump_due = True
                    self.server.scheduler.call_soon(self._pump_later)
        self.is_dirty = False
        if self.is_backlogged and self.queued_bytes <= self._backlog_bytes_max():
            # Not at once: the member also flushes in the middle of applying entries.
            assert self.server.scheduler is not None
            self.server.scheduler.call_soon(self.start_deferred)
        # After large responses, the client closes first, or the server's grace period ends. A closed socket would
        # answer the client's next WINDOW_UPDATE with a reset, and discard what the kernel has not sent yet.
        if self.goaway_sent and not self.streams and not (self.pumped_bytes and self.server.draining):
            self._close_sink()

    def _pump_later(self) -> None:
        self._is_pump_due = False
        if self.state != CLOSED:
            self._pump_waiting()
            self.flush()

    def forget(self, stream: Stream) -> None:
        """Remove a stream that has ended on this side."""
        stream_id = stream.stream_id
        self.streams.pop(stream_id, None)
        if stream.timer_tick:
            self.server.disarm(stream, stream.timer_tick)
            stream.timer_tick = 0
        if self.goaway_sent and not self.streams:
            self.mark()

    def can_queue(self) -> bool:
        """Whether the connection is open. With too many queued bytes it also becomes backlogged, which defers calls."""
        self.server.check_budget()
        if self.queued_bytes > self._backlog_bytes_max():
            self.is_backlogged = True
        return self.state != CLOSED

    def _backlog_bytes_max(self) -> int:
        return BACKLOG_BYTES if self.server.budget.is_congested else self.limits.queue_bytes_max

    def let_pass(self, kind: str, stream_id: int) -> bool:
        """Count a priority call that starts despite the backlog; False if there are too many already."""
        passing = [other_id for other_id in self.passing.get(kind, []) if other_id in self.streams]
        if len(passing) >= PASSING_CALLS_MAX:
            return False
        self.passing[kind] = [*passing, stream_id]
        return True

    def start_deferred(self) -> None:
        """Start deferred calls while the backlog of responses allows it."""
        while self.is_backlogged and self.queued_bytes <= self._backlog_bytes_max() and self.state != CLOSED:
            if self.deferred:
                next(iter(self.deferred)).resume()
            else:
                self.is_backlogged = False

    def exceeded(self, limit: Limit, maximum: float) -> None:
        """Log that this client has exceeded a limit."""
        self.server.limit_log.exceeded(limit, maximum, self.peer_address)

    def abort(self) -> None:
        """Drop the connection at once."""
        self.state = CLOSED
        self.fast_lane = False
        self.out.clear()
        self._release_overhead()
        for stream in self.streams.values():
            stream.drop_pending()
            stream.drop_received()
        self.sink.abort()

    def drain(self) -> None:
        """Ask the client to open no more streams; the connection closes when the last one has ended."""
        if self.state == CLOSED or self.draining:
            return
        self.draining = True
        self.fast_lane = False
        if self.state < OPEN:
            self.close()
            return
        # Requests that the client sends before it reads this are still served: the ping's response comes after them.
        self.out.append(frames.goaway(STREAM_ID_MAX, frames.NO_ERROR, b"") + frames.ping(DRAIN_PING))
        self.mark()

    def close(self) -> None:
        """Write the output, and close the connection."""
        if self.state == CLOSED:
            return
        self.flush()
        self._close_sink()

    def _close_sink(self) -> None:
        if self.state == CLOSED:
            return
        self.state = CLOSED
        self.fast_lane = False
        self._arm(CLOSE_TIMEOUT_S)
        close_sink(self.sink)

    def _arm(self, delay_s: float) -> None:
        """Set this connection's one timer."""
        if self.timer_tick:
            self.server.disarm(self, self.timer_tick)
        self.timer_tick = self.server.arm(self, delay_s)

    def _close_with(self, code: int, text: str) -> None:
        if self.state == CLOSED:
            return
        self.out.append(frames.goaway(self.last_stream_id, code, text.encode()))
        self.close()

    @property
    def held_bytes(self) -> int:
        return self.queued_bytes + self.partial_bytes + self.overhead_bytes

    @property
    def header_bytes(self) -> int:
        return max(0, self.overhead_bytes - self.socket_bytes)

    @property
    def sent_bytes(self) -> int:
        """A count that changes whenever the client reads queued data."""
        return self.pumped_bytes - (self.sink.get_write_buffer_size() if self.paused else 0)

    @property
    def awaits_server(self) -> bool:
        """Whether only the server, and not the client's own unread responses, keeps the client from sending."""
        return (self.is_throttled or bool(self.starved)) and not self.paused and not self.deferred

    def unsent_bytes(self, counted: set[int]) -> int:
        """The memory of unsent responses, except shared buffers whose ids are in `counted`, to which it adds."""
        streams = {**self.waiting, **self.blocked}.values()
        return self.socket_bytes + sum([stream.unsent_bytes(counted) for stream in streams])

    def throttle(self, is_throttled: bool) -> None:
        self.is_throttled = is_throttled
        self.last_read_at = self.clock()
        if self.state == CLOSED:
            return
        if is_throttled:
            self.sink.pause_reading()
        else:
            # Frames that were read already have waited, too: compressed messages take much more memory once parsed.
            self._yield_to_loop()

    def narrow_windows(self) -> None:
        """Shrink the windows of all streams, open or not. The connection's own would also hold up small calls."""
        self.is_narrow = True
        self.intake.narrowed[self] = None
        self.out.append(frames.settings_frame([(frames.SETTINGS_INITIAL_WINDOW_SIZE, NARROW_WINDOW)]))
        for stream in self.streams.values():
            stream.refill_narrow_window()

    def widen_windows(self) -> None:
        self.is_narrow = False
        self.out.append(frames.settings_frame([(frames.SETTINGS_INITIAL_WINDOW_SIZE, STREAM_WINDOW)]))
        self.mark()

    def count_overhead(self, size: int) -> None:
        """Add to `overhead_bytes`; `size` may be negative."""
        if self.state != CLOSED:
            self.overhead_bytes += size
            self.server.held_bytes += size

    def count_large_headers(self, stream_id: int, size: int) -> None:
        """Charge the header list of a new stream to the budget."""
        large = self.large_headers
        if len(large) > 2 * len(self.streams):
            for ended in [charged_id for charged_id in large if charged_id not in self.streams]:
                self.count_overhead(-large.pop(ended))
        large[stream_id] = size
        self.count_overhead(size)
        self.server.check_budget()

    def _set_socket_bytes(self, size: int) -> None:
        self.count_overhead(size - self.socket_bytes)
        self.socket_bytes = size

    def _release_overhead(self) -> None:
        self.server.held_bytes -= self.overhead_bytes
        self.overhead_bytes = 0

    def count_partial(self, size: int) -> None:
        """Add to the number of bytes held of incomplete messages; `size` may be negative."""
        self.partial_bytes += size
        self.intake.count_partial(size)
        self.server.held_bytes += size

    # Fair scheduling between connections.

    def _yield_to_loop(self) -> None:
        """Continue in the next iteration, after other connections."""
        if not self.is_waiting:
            self.is_waiting = True
            self.stride = 1
            self.sink.pause_reading()
            self._count_busy(1)
            assert self.server.scheduler is not None
            self.server.scheduler.call_soon(self._resume)

    def _count_busy(self, delta: int) -> None:
        """Add or remove one busy connection; all of them share the time of the event loop."""
        server = self.server
        server.taking_turns += delta
        server.turn_s = max(TIME_SLICE_S_MIN, TIME_SLICE_S_MAX / (1 + server.taking_turns))

    def _resume(self) -> None:
        self.is_waiting = False
        self._count_busy(-1)
        if self.state != CLOSED and not self.paused and not self.is_throttled:
            self.sink.resume_reading()
            self.data_received(b"")

    # Budgets.

    def _refuse_stream(self, stream_id: int) -> None:
        """Refuse a stream before it has any effect."""
        self.exceeded(Limit.STREAMS, self.streams_limit)
        self._count_nuisance()
        self.out.append(frames.rst_stream(stream_id, frames.REFUSED_STREAM))

    def _count_received(self, size: int) -> None:
        """Count received bytes, and refill the connection's window once half is used. Raises: Http2Error."""
        self.recv_used += size
        if self.recv_used > CONNECTION_WINDOW >> 1:
            if self.recv_used > CONNECTION_WINDOW:
                raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window exceeded")
            self.out.append(window_update(0, self.recv_used))
            self.recv_used = 0

    def _count_nuisance(self, cost: float = 1.0) -> None:
        """Count a frame that causes work but serves no request. Raises: Http2Error if the client sends too many."""
        self.nuisance_left -= cost
        if self.nuisance_left >= 0:
            return
        limits = self.limits
        now = self.last_read_at
        refill = (now - self.nuisance_at) * limits.nuisance_per_s
        self.nuisance_at = now
        self.nuisance_left = min(self.nuisance_left + refill, float(limits.nuisance_burst))
        if self.nuisance_left < 0:
            self.exceeded(Limit.CONTROL_FRAMES, limits.nuisance_burst)
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too many control or empty frames")

    def _remove(self, stream: Stream) -> None:
        """Remove a stream from all tables, with its unsent data."""
        stream.drop_pending()
        self.forget(stream)

    def _drop_stream(self, stream: Stream, code: int) -> None:
        """Reset a stream with this error code, which counts as a nuisance."""
        self._count_nuisance()
        self._remove(stream)
        self.out.append(frames.rst_stream(stream.stream_id, code))
        stream.on_gone()

    def _pump_waiting(self) -> None:
        """Send data of the streams with an open window, round-robin, until output or windows are full."""
        waiting = self.waiting
        while waiting and self.send_window > 0 and not self.paused and len(self.out) < PUMPED_PIECES_MAX:
            stream_id = next(iter(waiting))
            stream = waiting.pop(stream_id)
            stream.pump(PUMP_QUANTUM)
            if stream_id in waiting:
                # Move it to the end of the queue.
                del waiting[stream_id]
                waiting[stream_id] = stream
