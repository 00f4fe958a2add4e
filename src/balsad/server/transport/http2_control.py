"""Control frames of HTTP/2: settings, windows, pings, resets.

Frames that cause work without serving a request are counted by `_count_nuisance`, which closes the connection of a
client that sends too many. As in grpc-go, each ping that comes too early is a "strike", and a response resets them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.base import http2_frames as frames
from balsad.base.http2_frames import (
    FLAG_ACK,
    FRAME_SIZE_MAX,
    SETTINGS_ACK,
    SETTINGS_INITIAL_WINDOW_SIZE,
    SETTINGS_MAX_HEADER_LIST_SIZE,
    WINDOW_DEFAULT,
    WINDOW_MAX,
    Http2Error,
    read_settings,
    unpack_u32,
    window_update,
)
from balsad.server.observe.limit_log import Limit
from balsad.server.transport.http2_base import (
    CONNECTION_WINDOW,
    DRAIN_PING,
    IDLE_PING_INTERVAL_S,
    STREAM_WINDOW,
    Http2Base,
)

if TYPE_CHECKING:
    from balsad.server.transport.protocols import Sink
    from balsad.server.transport.rpc_server import RpcServer

PING_STRIKES_MAX: Final = 2
BANDWIDTH_PING: Final = b"\x02\x04\x10\x10\x09\x0e\x07\x07"
"""The payload of the pings with which grpc-go sizes its windows. Source: grpc-go bdp_estimator.go."""
BANDWIDTH_ACK_DELAY_S: Final = 0.1


class DelayedAck:
    """The acknowledgement of a bandwidth ping, which waits as long as the client's windows are large enough.

    grpc-go sends such a ping whenever it receives data and has no ping outstanding. Prompt acknowledgements would
    therefore add a read and a write to each response and each watch event, on both sides.
    """

    __slots__ = ("_connection", "timer_tick")

    def __init__(self, connection: Http2Control) -> None:
        self._connection = connection
        self.timer_tick = connection.server.arm(self, BANDWIDTH_ACK_DELAY_S)

    def on_timer(self) -> None:
        self._connection.send_delayed_ack()


class Http2Control(Http2Base):
    """The part of a connection that handles control frames."""

    __slots__ = ("delayed_ack",)

    def __init__(self, server: RpcServer, sink: Sink, *, secure: bool, peer_name: str, peer_address: str) -> None:
        super().__init__(server, sink, secure=secure, peer_name=peer_name, peer_address=peer_address)
        self.delayed_ack: DelayedAck | None = None

    def send_delayed_ack(self) -> None:
        delayed, self.delayed_ack = self.delayed_ack, None
        if delayed is not None:
            self.server.disarm(delayed, delayed.timer_tick)
            self.out.append(frames.PING_ACK_HEAD + BANDWIDTH_PING)
            self.mark()

    def _settings(self) -> bytes:
        """Return the server's first frames: its SETTINGS, and the update that enlarges the connection's window."""
        limits = self.limits
        settings = [
            (frames.SETTINGS_HEADER_TABLE_SIZE, 0),
            (SETTINGS_INITIAL_WINDOW_SIZE, STREAM_WINDOW),
            (SETTINGS_MAX_HEADER_LIST_SIZE, limits.header_list_bytes_max),
        ]
        # Clients then queue further calls themselves.
        settings.append((frames.SETTINGS_MAX_CONCURRENT_STREAMS, self.streams_limit))
        return frames.settings_frame(settings) + window_update(0, CONNECTION_WINDOW - WINDOW_DEFAULT)

    def _on_window_update(self, stream_id: int, data: bytes, start: int, size: int) -> None:
        if size != 4:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "WINDOW_UPDATE has an invalid length")
        increment: int = unpack_u32(data, start)[0] & WINDOW_MAX
        if not increment:
            raise Http2Error(frames.PROTOCOL_ERROR, "WINDOW_UPDATE with an increment of 0")
        if not stream_id:
            self.send_window += increment
            if self.send_window > WINDOW_MAX:
                raise Http2Error(frames.FLOW_CONTROL_ERROR, "connection window overflows")
            return
        stream = self.streams.get(stream_id)
        if stream is not None:
            stream.on_window_update(increment)
        elif stream_id > self.last_stream_id or not stream_id & 1:
            raise Http2Error(frames.PROTOCOL_ERROR, "WINDOW_UPDATE on a stream that is not open")

    def _on_rst_stream(self, stream_id: int, size: int) -> None:
        if size != 4:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "RST_STREAM has an invalid length")
        if stream_id > self.last_stream_id or not stream_id & 1:
            raise Http2Error(frames.PROTOCOL_ERROR, "RST_STREAM on a stream that is not open")
        stream = self.streams.get(stream_id)
        # A client may cancel all its calls, for example at their deadline, but not each as it sends it (rapid reset).
        is_immediate = stream_id == self.last_stream_id and self.last_stream_id > self.last_stream_id_before_read
        self.resets += 1
        has_more_resets_than_streams = 2 * self.resets > self.last_stream_id + 1  # a client uses only odd IDs
        if is_immediate or has_more_resets_than_streams:
            self._count_nuisance()
        if stream is not None:
            self._remove(stream)
            stream.on_gone()

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise Http2Error(frames.PROTOCOL_ERROR, "SETTINGS on a stream")
        if flags & FLAG_ACK:
            if payload:
                raise Http2Error(frames.FRAME_SIZE_ERROR, "SETTINGS acknowledgement with settings")
            self._count_nuisance()
            return
        # A new initial window is checked against every blocked stream, so the cost grows with their number.
        self._count_nuisance(1.0 + len(self.blocked) / 64)
        for key, value in read_settings(payload):
            if key == SETTINGS_INITIAL_WINDOW_SIZE:
                self._set_initial_window(value)
            elif key == SETTINGS_MAX_HEADER_LIST_SIZE:
                self.peer_header_list_max = value
        self.out.append(SETTINGS_ACK)

    def _set_initial_window(self, value: int) -> None:
        # Used bytes still count, so all streams' windows change by the difference, also below zero.
        self.peer_initial_window = value
        self.fast_response_bytes_max = min(value, FRAME_SIZE_MAX)
        if value + self.surplus_max > WINDOW_MAX:
            for stream in self.streams.values():
                if value - stream.send_used > WINDOW_MAX:
                    raise Http2Error(frames.FLOW_CONTROL_ERROR, "stream window overflows")
        for stream in list(self.blocked.values()):
            if value > stream.send_used:
                del self.blocked[stream.stream_id]
                self.waiting[stream.stream_id] = stream

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        """Respond to a ping. Source: grpc-go handlePing."""
        if len(payload) != 8:
            raise Http2Error(frames.FRAME_SIZE_ERROR, "PING has an invalid length")
        if stream_id:
            raise Http2Error(frames.PROTOCOL_ERROR, "PING on a stream")
        if flags & FLAG_ACK:
            if payload == DRAIN_PING and self.draining and not self.goaway_sent:
                # The client has read the first GOAWAY of `drain`, so the final one can name its last stream.
                self.goaway_sent = True
                self.out.append(frames.goaway(self.last_stream_id, frames.NO_ERROR, b""))
            self._count_nuisance()
            return
        now = self.last_read_at
        last = self.last_ping_at
        self.last_ping_at = now
        self.send_delayed_ack()
        # On a quiet connection a delay would save no ping, and cost a timer.
        if payload == BANDWIDTH_PING and now - last < 2 * BANDWIDTH_ACK_DELAY_S:
            self.delayed_ack = DelayedAck(self)
        else:
            self.out.append(frames.PING_ACK_HEAD + payload)
        if self.reset_ping_strikes:
            self.reset_ping_strikes = False
            self.ping_strikes = 0
            return
        limits = self.limits
        if not self.streams and not limits.ping_without_calls:
            if now - last < IDLE_PING_INTERVAL_S:
                self.ping_strikes += 1
        elif now - last < limits.ping_interval_s_min:
            self.ping_strikes += 1
        if self.ping_strikes > PING_STRIKES_MAX:
            self.exceeded(Limit.PINGS, PING_STRIKES_MAX)
            raise Http2Error(frames.ENHANCE_YOUR_CALM, "too_many_pings")
