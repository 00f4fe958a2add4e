"""HTTP/2 streams: queued data, the two windows, the end.

open ──(client END_STREAM)──> recv_closed
  │
  └──(finished by the application)──> closed, still listed while data waits ──> gone

Sending: `queue` adds bytes to `pending`, and `pump` moves them as DATA frames to `connection.out` while both send
windows allow it. `connection.mark` has `out` written at the end of this event-loop iteration, and
`connection.paused` means that the socket is full. A stream that cannot continue is listed in its connection:

    waiting   it has queued data, and waits for the socket, the connection's window or its next quantum
    blocked   it has queued data, and its own send window is used up
    starved   it needs a larger receive window for the rest of a large message

Receiving: the *intake* limits the memory for incomplete requests of all clients. While that is short, each stream has
only `NARROW_WINDOW`, and a larger message has to wait for `grant_window`.

Sent bytes are counted three times while they are queued: in the stream's `pending_bytes`, the connection's
`queued_bytes` and the server's `held_bytes`. The server `is_crowded` while the last of these is above a limit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import (
    DATA,
    FLAG_END_STREAM,
    FLOW_CONTROL_ERROR,
    FRAME_SIZE_MAX,
    NO_ERROR,
    WINDOW_MAX,
    Http2Error,
    frame,
    pack_frame_head,
    rst_stream,
    window_update,
)

if TYPE_CHECKING:
    from balsad.server.transport.admission import Ticket
    from balsad.server.transport.http2_base import Http2Base

NARROW_WINDOW: Final = 1088
"""A stream's receive window while the intake is tight: enough for one small request."""
WRITABLE_MARK: Final = 64 * 1024
# Bytes that one stream sends before the next one is served.
PUMP_QUANTUM: Final = 64 * 1024
# Minimum piece size, so that a client that reads makes progress even when the budget is used up.
PIECE_MIN: Final = 8 * 1024
# From this size on, writing a piece by itself takes less time than copying it.
PIECE_UNCOPIED_MIN: Final = 4 * 1024


class Stream:
    """The common part of gRPC calls and HTTP exchanges.

    Most streams last microseconds and use few of the attributes. The rest has its defaults on the class. What every
    stream reads or sets has none there: CPython finds those slower, and stores them ten times slower.
    """

    closed: bool
    """Whether the stream has ended for sending, by the application or a cancel."""
    recv_closed: bool
    recv_used: int = 0
    """Received bytes that were not returned to the client's window yet. It is negative after a grant in advance."""
    send_used: int
    """Sent bytes minus those from WINDOW_UPDATEs; the window is the peer's initial window minus this."""
    pending: deque[bytes | memoryview] | None = None
    pending_bytes: int = 0
    """Bytes that wait for the flow control window or the socket."""
    on_writable: Callable[[], None] | None = None
    """Called when `pending_bytes` falls below 64 KiB again."""
    on_drained: Callable[[], None] | None = None
    """Called when `pending_bytes` falls to 0."""
    ticket: Ticket | None = None
    """The request's place in a lane of `admission`."""
    end_frames: bytes | None = None
    """The last frames of the stream, while they wait behind `pending`."""
    timer_tick: int
    """Identifies the timer of the deadline; 0 if there is none."""

    def __init__(self, connection: Http2Base, stream_id: int) -> None:
        self.connection = connection
        self.stream_id = stream_id
        self.closed = False
        self.recv_closed = False
        self.send_used = 0
        self.timer_tick = 0

    def on_timer(self) -> None:
        """The deadline has passed."""

    def on_gone(self) -> None:
        """The peer reset the stream, or the connection is lost."""

    def on_data(self, data: bytes) -> None:
        """The peer has sent data."""

    def on_half_close(self) -> None:
        """The peer has sent its last data."""

    def withholds_window(self) -> bool:
        """Whether the client has to wait until the application has read what it has sent."""
        return False

    def missing_bytes(self) -> int:
        """What is still to come of a large message that has begun; 0 if there is none."""
        return 0

    def refill_narrow_window(self) -> None:
        """Give the client window for another small message, or queue for the window that a large one needs."""
        if self.recv_closed or self.closed or self.withholds_window():
            return
        missing = self.missing_bytes()
        # The rest of the message does not fit into what is left of the window. The budget decides when to grant it.
        if missing and missing > NARROW_WINDOW - self.recv_used:
            self.connection.starved[self] = None
            self.connection.server.budget.wake()
        elif not missing and self.recv_used > 0:
            self.grant_window()

    def grant_window(self) -> int:
        """Let the client send the rest of its message, whose size is returned, and a small one after it."""
        connection = self.connection
        missing = self.missing_bytes()
        connection.starved.pop(self, None)
        connection.last_read_at = connection.clock()
        if self.recv_used + missing > 0:
            connection.out.append(window_update(self.stream_id, self.recv_used + missing))
            self.recv_used = -missing  # it is back at 0 once the message is complete
            connection.mark()
        return missing

    def end_partial(self, size: int) -> None:
        """Release the `size` bytes that were held of a message, and its claim to a window."""
        connection = self.connection
        connection.count_partial(-size)
        connection.starved.pop(self, None)
        connection.intake.end_reservation(self)

    def unsent_bytes(self, counted: set[int]) -> int:
        """Return the memory that the queued data holds.

        A memoryview keeps its whole buffer alive, which streams may share. `counted` has the IDs of the buffers that
        are already counted, and those of this stream are added to it.
        """
        total = 0
        for chunk in self.pending or ():
            if isinstance(chunk, bytes):
                total += len(chunk)
            elif id(chunk.obj) not in counted:
                counted.add(id(chunk.obj))
                total += len(memoryview(chunk.obj))
        return total

    def queue(self, head: bytes, data: bytes | memoryview) -> None:
        """Queue `head` and `data`; they are sent as soon as the windows and the socket allow it."""
        connection = self.connection
        if not connection.can_queue():
            return
        pending = self.pending
        if pending is None:
            pending = self.pending = deque()
        size = len(head) + len(data)
        if head:
            pending.append(head)
        if data:
            pending.append(data if len(data) <= FRAME_SIZE_MAX else memoryview(data))
        self.pending_bytes += size
        connection.queued_bytes += size
        connection.server.held_bytes += size
        if connection.paused:
            connection.waiting[self.stream_id] = self
        else:
            self.pump(PUMP_QUANTUM)

    def has_capacity(self, most: int) -> bool:
        """Whether to send more data that could also wait: `most` bytes may be unread, less with many slow clients.

        After a False result `on_writable` is called when there is space again.
        """
        pending = self.pending_bytes
        return pending <= WRITABLE_MARK or (pending <= most and not self.connection.server.is_crowded)

    def capacity(self, most: int) -> int:
        """Number of bytes to send of data that can be read again later; 0 while more than `most` bytes are unread.

        It gets smaller with all clients' unread bytes, so that together they stay within a limit.
        """
        server = self.connection.server
        if self.pending_bytes > (0 if server.is_crowded else most):
            return 0
        if self.waits_for_budget():
            return 0
        free_bytes = server.limits.behind_bytes - server.held_bytes
        return max(PIECE_MIN, free_bytes >> 8)  # a 256th of what is left

    def waits_for_budget(self) -> bool:
        """Whether all clients together have too much unread data; if so, `on_writable` is called when that ends."""
        budget = self.connection.server.budget
        if budget.is_congested:
            budget.waiting_senders[self] = None
        return budget.is_congested

    def end_with(self, frames: bytes) -> None:
        """Write `frames`, the end of this stream, after the queued data."""
        self.closed = True
        if self.pending_bytes:
            self.end_frames = frames
        else:
            self._write_end(frames)
        self.connection.mark()

    def end_with_data(self, data: bytes) -> None:
        """Send the last bytes and the end, in one frame if the windows allow it: some clients read no further."""
        connection = self.connection
        size = len(data)
        window = min(FRAME_SIZE_MAX, connection.send_window, connection.peer_initial_window - self.send_used)
        if size <= window and not self.pending_bytes and not connection.paused:
            connection.send_window -= size
            self.send_used += size
            self.end_with(frame(DATA, FLAG_END_STREAM, self.stream_id, data))
        else:
            self.queue(b"", data)
            self.end_with(frame(DATA, FLAG_END_STREAM, self.stream_id, b""))

    def pump(self, quantum: int) -> None:
        """Move up to `quantum` queued bytes to the connection's output, as the windows allow."""
        connection = self.connection
        if connection.paused:
            return
        stream_id = self.stream_id
        before = self.pending_bytes
        moved = min(before, quantum, connection.send_window, connection.peer_initial_window - self.send_used)
        if moved > 0:
            pending = self.pending
            assert pending is not None
            connection.send_window -= moved
            connection.queued_bytes -= moved
            connection.pumped_bytes += moved
            connection.server.held_bytes -= moved
            self.send_used += moved
            self.pending_bytes = before - moved
            _move_into_frames(pending, moved, stream_id, connection.out)
            if moved >= PIECE_UNCOPIED_MIN:
                connection.out_is_large = True
        # List the stream by what it waits for next, as in the table at the top.
        if not self.pending_bytes:
            connection.waiting.pop(stream_id, None)
        elif connection.peer_initial_window > self.send_used:
            connection.waiting[stream_id] = self
        else:
            connection.waiting.pop(stream_id, None)
            connection.blocked[stream_id] = self
        if moved <= 0:
            return
        connection.reset_ping_strikes = True  # sending data resets the count of the client's excess pings
        connection.mark()
        if not self.pending_bytes and self.end_frames is not None:
            self._write_end(self.end_frames)
        elif not self.pending_bytes and self.on_drained is not None:
            self.on_drained()
        elif before > WRITABLE_MARK >= self.pending_bytes and self.on_writable is not None and not self.closed:
            self.on_writable()

    def detach(self) -> None:
        """Forget the application's callbacks, once the stream has ended. They refer back to it: a reference cycle."""
        self.on_writable = self.on_drained = None

    def drop_received(self) -> None:
        """Drop the received part of an incomplete message."""

    def drop_pending(self) -> None:
        """Drop the queued data."""
        connection = self.connection
        connection.waiting.pop(self.stream_id, None)
        connection.blocked.pop(self.stream_id, None)
        connection.server.budget.waiting_senders.pop(self, None)
        connection.queued_bytes -= self.pending_bytes
        connection.server.held_bytes -= self.pending_bytes
        self.pending_bytes = 0
        self.pending = None
        self.end_frames = None

    def on_window_update(self, increment: int) -> None:
        """Enlarge the send window. Raises Http2Error if it would overflow."""
        connection = self.connection
        self.send_used -= increment
        # The connection records the most by which any stream's window has exceeded the initial one.
        if -self.send_used > connection.surplus_max:
            connection.surplus_max = -self.send_used
        window = connection.peer_initial_window - self.send_used
        if window > WINDOW_MAX:
            raise Http2Error(FLOW_CONTROL_ERROR, "stream window overflows")
        if self.pending_bytes and window > 0:
            connection.blocked.pop(self.stream_id, None)
            connection.waiting[self.stream_id] = self

    def _write_end(self, frames: bytes) -> None:
        """Write the stream's last frames, and remove it from the connection."""
        connection = self.connection
        connection.out.append(frames)
        connection.reset_ping_strikes = True
        if not self.recv_closed:
            # The response is complete, so the client may stop sending.
            connection.out.append(rst_stream(self.stream_id, NO_ERROR))
        connection.forget(self)


def _move_into_frames(pending: deque[bytes | memoryview], left: int, stream_id: int, out: list[Any]) -> None:
    """Move the first `left` bytes of `pending` to `out`, as DATA frames."""
    taken = 0  # the bytes of the first chunk that have been moved already
    while left:
        size = FRAME_SIZE_MAX if left > FRAME_SIZE_MAX else left
        left -= size
        out.append(pack_frame_head(size << 8, 0, stream_id))  # 24 bits of length, the type 0 (DATA), no flags
        while size:
            chunk = pending[0]
            rest = len(chunk) - taken
            if rest > size:
                out.append(chunk[taken : taken + size])
                taken += size
                break
            out.append(chunk[taken:] if taken else chunk)
            pending.popleft()
            size -= rest
            taken = 0
    if taken:
        pending[0] = pending[0][taken:]
