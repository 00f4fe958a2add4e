"""Protocol of a connected socket, which the event loop calls: it feeds the HTTP/2 connection and wakes tasks."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.http2_frames import Http2Error
from balsad.client.http2 import ClientConnection

if TYPE_CHECKING:
    from balsad.client.loop_protocols import Handle, Loop, TransportLike

_PING_ACK_DELAY_S: Final = 1.0
_BLOCK_BYTES: Final = 512 << 10


class Wire:
    """A connected socket and its HTTP/2 connection.

    It implements `asyncio.Protocol`: the event loop calls `connection_made`, `data_received`, `eof_received`,
    `pause_writing`, `resume_writing` and `connection_lost`. It calls `on_change` when the connection becomes ready,
    begins to drain, or is lost.
    """

    __slots__ = (
        "_is_closing",
        "_on_change",
        "_ping_timer",
        "_silent_at",
        "connection",
        "endpoint",
        "error",
        "flush_due",
        "loop",
        "transport",
    )

    def __init__(
        self, loop: Loop, connection: ClientConnection, on_change: Callable[[Wire], None], endpoint: str = ""
    ) -> None:
        self.connection = connection
        self.endpoint = endpoint
        self.transport: TransportLike | None = None
        self.error: Exception | None = None
        self.loop = loop
        self.flush_due = False
        """Whether the queued bytes will be written before the loop waits again."""
        self._on_change = on_change
        self._ping_timer: Handle | None = None
        """The timer of a delayed ping acknowledgement; see `ClientConnection.ping_waits`."""
        self._is_closing = False
        self._silent_at = -1  # `connection.bytes_received` at the last call of `doubt`
        connection.loop = loop

    @property
    def is_doubtful(self) -> bool:
        """Whether a response is overdue and the server has sent nothing since."""
        return self._silent_at == self.connection.bytes_received

    def doubt(self) -> None:
        """Send new calls over another connection, if there is one, until the server responds."""
        self._silent_at = self.connection.bytes_received

    def connection_made(self, transport: Any) -> None:
        # asyncio allocates 256 KiB for every read. glibc needs three system calls for each such block until a larger
        # one has been freed; after that it keeps the memory. Without this, a get takes 50% more CPU.
        block = bytes(_BLOCK_BYTES)
        del block
        self.transport = transport
        self.flush()

    def data_received(self, data: bytes) -> None:
        """Process received bytes, resume the tasks whose replies have ended, and write what that has produced."""
        connection = self.connection
        try:
            connection.receive(data)
        except Http2Error as error:
            self.fail(error)
        if connection.ended:
            self._resume_ended()
        if self.error is not None:
            return
        if connection.out:
            self.flush()
        elif connection.ping_waits and self._ping_timer is None and not connection.awaits_reply:
            # Not during back-to-back calls: a pending timer slows every loop iteration.
            self._ping_timer = self.loop.call_later(_PING_ACK_DELAY_S, self._acknowledge_ping)
        if connection.has_changed or connection.draining:
            self._follow_state()

    def _follow_state(self) -> None:
        """Close a draining connection after its last call, and report a change of state."""
        connection = self.connection
        if connection.draining and not connection.active:
            self._close_transport()
        if connection.has_changed:
            connection.has_changed = False
            self._on_change(self)

    def _resume_ended(self) -> None:
        """Run the tasks whose replies have ended, here, where no other task runs."""
        ended = self.connection.ended
        if self._is_closing:
            # TLS may deliver its remaining data to the task that closes it.
            self._resume_later()
            return
        self.flush_due = True  # their next requests go out in one write
        try:
            while ended:
                ended.popleft().resume()
        finally:
            self.flush_due = False
            if ended:  # An interrupt ends one of them, not the others.
                self._resume_later()

    def _resume_later(self) -> None:
        """Resume the tasks whose replies have ended from the event loop, because the caller may itself be a task."""
        ended = self.connection.ended
        while ended:
            self.loop.call_soon(ended.popleft().resume)

    def eof_received(self) -> bool | None:
        return None

    def pause_writing(self) -> None:
        """HTTP/2's windows already bound what is written."""

    def resume_writing(self) -> None:
        """See pause_writing."""

    def connection_lost(self, error: Exception | None) -> None:
        self.error = self.error or error
        self._lose()

    def flush_soon(self) -> None:
        """Write the queued data of all calls once per event-loop iteration."""
        if not self.flush_due:
            self.flush_due = True
            self.loop.call_soon(self.flush)

    def flush(self) -> None:
        self.flush_due = False
        out, transport = self.connection.out, self.transport
        if out and transport is not None:
            data = b"".join(out)
            out.clear()
            transport.write(data)

    def _acknowledge_ping(self) -> None:
        self._ping_timer = None
        if self.connection.ping_waits and not self.connection.closed:
            self.connection.acknowledge_ping()
            self.flush()

    def fail(self, error: Exception) -> None:
        """Abandon the connection."""
        self.error = self.error or error
        if self.transport is not None:
            self.transport.abort()
        self._lose()

    def close(self) -> None:
        """Send GOAWAY and close the socket. Calls in progress end as cancelled."""
        self.connection.close()
        self._resume_later()
        self.flush()
        transport = self.transport
        extra_info = getattr(transport, "get_extra_info", None)
        is_asyncio_tls = not self._is_closing and extra_info is not None and extra_info("sslcontext") is not None
        self._close_transport()
        # asyncio waits for the server's TLS close_notify, and leaks the socket if the loop ends before it arrives.
        if transport is not None and is_asyncio_tls:
            transport.abort()

    def _lose(self) -> None:
        """End all calls after the socket has gone, and report the change."""
        self.connection.lost("transport is closing")
        self._resume_later()
        self._on_change(self)

    def _close_transport(self) -> None:
        # A TLS transport of asyncio that is closed twice raises in `abort`. Only asyncio's have `is_closing`.
        is_closing = getattr(self.transport, "is_closing", None)
        is_already_closing = is_closing is not None and is_closing()
        if self.transport is not None and not is_already_closing:
            self._is_closing = True
            self.transport.close()
            self._is_closing = False
