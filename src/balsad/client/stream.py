"""One gRPC call on a connection: a `Stream` passes every message to its handler, a `Reply` is awaited for its only one.

    await reply --> waiting --ended--> resume --> the task continues

A `Reply` implements asyncio's future protocol (`_asyncio_future_blocking` and `add_done_callback`), which is also all
that the small loop needs. A resolved asyncio future resumes its task in a later loop iteration, which costs more than
all the client's other work for a call. A `Reply` resumes the task in the same iteration, after the received bytes are
processed (`Wire`) and outside any other task, as the loop itself would.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any

from balsad.client.grpc_status import CANCELED, DEADLINE_EXCEEDED, DEADLINE_TEXT, Status

if TYPE_CHECKING:
    from contextvars import Context

    from balsad.client.http2 import ClientConnection
    from balsad.client.loop_protocols import Loop, StreamHandler


class Call:
    """The state of a call on a connection.

    Without a handler, `answer` is the last message, and `status` the final status.
    """

    __slots__ = (
        "answer",
        "buffer",
        "finished",
        "handler",
        "id",
        "paused",
        "queue",
        "queued_bytes",
        "send_window",
        "status",
        "to_credit",
    )

    def __init__(self, stream_id: int, handler: StreamHandler | None, window: int) -> None:
        self.id = stream_id
        self.handler = handler
        self.answer: bytes | None = None
        self.status: Status | None = None
        # `buffer` has an incomplete received message. `queue` has unsent pieces, each with its end-of-stream flag.
        # Most calls need neither: their messages arrive whole and are sent at once.
        self.buffer: bytearray | None = None
        self.queue: deque[tuple[bytes, bool]] | None = None
        # For flow control, `send_window` is the number of bytes that may still be sent. `to_credit` counts the received
        # bytes that no window update has covered yet.
        self.send_window = window
        self.to_credit = 0
        self.paused = False
        self.finished = False
        self.queued_bytes = 0
        """Bytes that wait for the server's flow-control window."""

    def detach(self) -> None:
        """End the call: drop its buffers, and its handler, which usually refers back to it."""
        self.finished = True
        self.handler = self.queue = self.buffer = None


class Stream(Call):
    """A streaming call."""

    __slots__ = ("_connection", "on_part")

    def __init__(self, connection: ClientConnection, handler: StreamHandler) -> None:
        super().__init__(0, handler, 0)
        self._connection = connection
        self.on_part: Callable[[bytes], None] | None = None
        """If set, it gets the raw bytes of messages that span frames, in place of the handler."""

    def detach(self) -> None:
        super().detach()
        self.on_part = None

    def send(self, message: bytes, *, last: bool = False) -> None:
        """Send one message; with `last` nothing more will be sent."""
        self._connection.send(self, message, last=last)

    def finish(self) -> None:
        """Close the sending side of the call."""
        self._connection.finish(self)

    def cancel(self) -> None:
        """Cancel the call; its handler is not called again."""
        self._connection.cancel(self)

    def pause(self) -> None:
        """Send no window updates until `resume`."""
        self.paused = True

    def resume(self) -> None:
        """Send the window updates that were withheld."""
        if self.paused:
            self.paused = False
            self._connection.credit(self)


class Reply(Call):
    """A unary call. Await it, then read `status` and `answer`."""

    __slots__ = (
        "_asyncio_future_blocking",
        "_callback",
        "_context",
        "_loop",
        "result",
    )
    _loop: Loop
    """asyncio also reads this attribute."""
    _callback: Callable[[Any], object] | None
    """The callback that resumes the waiting task."""
    _context: Context | None

    def __await__(self) -> Generator[Any, None, None]:
        self._asyncio_future_blocking = True
        # asyncio calls this before the task resumes, and only needs it to raise if the task is cancelled.
        self.result: Callable[[], object] = bool
        # A generator that yields once would be equivalent, but slower.
        return iter((self,))  # type: ignore[return-value]

    def done(self) -> bool:
        return self.status is not None

    def add_done_callback(self, callback: Callable[[Any], object], *, context: Context | None = None) -> None:
        self._callback = callback
        self._context = context
        if self.status is not None:
            self._loop.call_soon(self.resume)

    def remove_done_callback(self, callback: Callable[[Any], object]) -> int:
        if self._callback != callback:
            return 0
        self._callback = None
        return 1

    def resume(self) -> None:
        """Run the task that waits; call it outside of tasks only."""
        callback, self._callback = self._callback, None
        if callback is None:
            return
        if self._context is None:
            callback(self)
        else:
            self._context.run(callback, self)
        # A task that was cancelled keeps its exception, whose traceback keeps this frame: no way back to the task.
        callback = None

    def cancel(self, msg: object = None) -> bool:
        """Cancel the call. asyncio invokes this when the task that awaits the reply is cancelled."""
        if self.status is not None:
            return False
        self.result = _raise_cancelled
        self._end_early(Status(CANCELED))
        return True

    def expire(self) -> None:
        """End the call with a timeout."""
        if self.status is None:
            self._end_early(Status(DEADLINE_EXCEEDED, DEADLINE_TEXT))

    def _end_early(self, status: Status) -> None:
        self.status = status
        self._loop.call_soon(self.resume)


def _raise_cancelled() -> None:
    from asyncio import CancelledError

    raise CancelledError
