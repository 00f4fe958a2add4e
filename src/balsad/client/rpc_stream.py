"""A streaming call as the client's services use it, and the errors for a call's status."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final

from balsad.client import codec
from balsad.client.codec import Message
from balsad.client.encoding import M
from balsad.client.grpc_status import CANCELED, DEADLINE_EXCEEDED, DEADLINE_TEXT, OK, Status

if TYPE_CHECKING:
    from balsad.client.loop_protocols import Handle, Loop
    from balsad.client.socket_protocol import Wire
    from balsad.client.stream import Stream
    from balsad.errors import RequestError

_CLOSED_TEXT: Final = "the client connection is closing"
_QUEUE_BYTES_MAX: Final = 8 << 20


class RpcStream:
    """A streaming call. `read` returns None when it ends normally."""

    def __init__(self, loop: Loop, wire: Wire, token: str = "") -> None:
        self._loop = loop
        self.token = token
        """The auth token with which it was opened."""
        self.wire = wire
        self._stream: Stream | None = None
        self._messages: deque[bytes] = deque()
        self._bytes = 0
        self._status: Status | None = None
        self._waiter: Any = None
        self._deadline: float | None = None
        self._timer: Handle | None = None

    def on_message(self, data: bytes) -> None:
        self._messages.append(data)
        self._bytes += len(data)
        if self._bytes > _QUEUE_BYTES_MAX and self._stream is not None:
            self._stream.pause()
        self._wake()

    def on_end(self, status: Status) -> None:
        if self._status is None:
            self._status = at_deadline(status, self._deadline, self._loop)
        self._wake()

    @property
    def has_ended(self) -> bool:
        return self._status is not None

    def _wake(self) -> None:
        waiter, self._waiter = self._waiter, None
        if waiter is not None and not waiter.done():
            waiter.set_result(None)

    def send(self, message: Message, *, last: bool = False) -> None:
        """Send a message; `last` says that nothing more will be sent."""
        if self._status is None and self._stream is not None:
            self._stream.send(codec.encode(message), last=last)
            self.wire.flush_soon()

    async def read(self) -> bytes | None:
        """The next message. Raises RequestError when the call failed."""
        while not self._messages:
            if self._status is not None:
                self._drop_timer()
                if self._status.code == OK:
                    return None
                raise error_of_status(self._status)
            self._waiter = self._loop.create_future()
            await self._waiter
        data = self._messages.popleft()
        self._bytes -= len(data)
        if self._bytes < _QUEUE_BYTES_MAX // 2 and self._stream is not None:
            self._stream.resume()
            self.wire.flush_soon()
        return data

    async def receive(self, kind: type[M]) -> M | None:
        """The next message, decoded."""
        data = await self.read()
        return None if data is None else codec.decode(kind, data)

    def cancel(self) -> None:
        """Cancel the call; a waiting reader gets an error."""
        self._drop_timer()
        if self._stream is not None:
            self._stream.cancel()
            self.wire.flush_soon()
        self.on_end(Status(CANCELED, "context canceled"))

    def _expire(self) -> None:
        if self._stream is not None and self._status is None:
            self._stream.cancel()
            self.wire.flush_soon()
            self.on_end(Status(DEADLINE_EXCEEDED, DEADLINE_TEXT))

    def _drop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def at_deadline(status: Status, deadline: float | None, loop: Loop) -> Status:
    """The status of a call, the same whichever side noticed the timeout first: a server knows the deadline and resets
    the stream.

    Source: grpc-go internal/transport/http2_client.go handleRSTStream.
    """
    if deadline is None or loop.time() < deadline:
        return status
    # etcd 3.4 sends this text with the code Unknown.
    is_late = status.code in (CANCELED, DEADLINE_EXCEEDED) or status.text == DEADLINE_TEXT
    return Status(DEADLINE_EXCEEDED, DEADLINE_TEXT) if is_late else status


def error_of_status(status: Status) -> RequestError:
    from balsad.client.errors import CallTimeoutError, ClientClosedError, error_of

    if status.code == DEADLINE_EXCEEDED and status.text == DEADLINE_TEXT:
        return CallTimeoutError()
    if status.code == CANCELED and status.text in ("context canceled", _CLOSED_TEXT):
        return ClientClosedError()
    return error_of(status.code, status.text)
