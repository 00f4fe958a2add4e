"""A request body that its handler reads while the client is still sending it, over HTTP/1.1 or HTTP/2.

The bytes stay here, charged to the client budget as an incomplete request, until the handler has consumed them. The
client may only send a little ahead of the handler.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

AHEAD_BYTES_MAX: Final = 64 << 10


class OpenBody:
    """The `BodyReader` of such a request."""

    def __init__(self, count: Callable[[int], None], resume: Callable[[], None]) -> None:
        """`count` gets each change of the number of held bytes. `resume` is called when `is_full` may have ended."""
        self.data = bytearray()
        self.is_complete = False
        self._count: Callable[[int], None] | None = count
        self._resume: Callable[[], None] | None = resume
        self._on_more: Callable[[], None] | None = None

    # Methods for the connection.

    @property
    def is_full(self) -> bool:
        """Whether the client has to wait for the handler."""
        return self._on_more is None and len(self.data) > AHEAD_BYTES_MAX

    def feed(self, data: bytes) -> None:
        if self._count is not None:
            self.data += data
            self._count(len(data))
            self._wake()

    def end(self) -> None:
        self.is_complete = True
        self._wake()

    def lost(self) -> None:
        """Drop the bytes, and all that still arrive."""
        self.consume(len(self.data))
        self._count = self._resume = self._on_more = None

    def _wake(self) -> None:
        on_more, self._on_more = self._on_more, None
        if on_more is not None:
            on_more()

    # Methods for the handler.

    def consume(self, size: int) -> None:
        """Remove the first `size` bytes of `data`."""
        if self._count is not None and self._resume is not None:
            resume = self._resume
            del self.data[:size]
            self._count(-size)
            resume()

    def wait(self, on_more: Callable[[], None]) -> None:
        """Call `on_more` once, when `data` has grown or the body is complete."""
        if self._resume is not None:
            self._on_more = on_more
            self._resume()
