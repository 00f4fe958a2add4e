"""Protocols of the application, event loop and sockets that the transport uses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol


class StreamHandler(Protocol):
    """The application's handler of a stream."""

    def on_message(self, message: bytes) -> None: ...

    def on_half_close(self) -> None:
        """The client has sent its last message."""

    def on_cancel(self) -> None:
        """The call has ended, but not by the application; nothing more can be sent."""


class Sink(Protocol):
    """The output of a connection, such as an asyncio transport."""

    def write(self, data: bytes) -> None: ...

    def close(self) -> None: ...

    def abort(self) -> None: ...

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def get_write_buffer_size(self) -> int:
        """The number of bytes that wait for the kernel."""

    def get_extra_info(self, name: str) -> Any:
        """Like asyncio's method of the same name, for example for `sockname`."""


class Connection(Protocol):
    """A client's connection, with any protocol."""

    @property
    def peer_address(self) -> str: ...

    @property
    def is_inner(self) -> bool:
        """Whether the server made it to serve another call. That call needs it to clean up, also during a shutdown."""

    def flush(self) -> None: ...

    def drain(self) -> None:
        """Close the connection after the requests in progress."""

    def abort(self) -> None: ...

    @property
    def held_bytes(self) -> int:
        """Bytes that the client has not read yet, and of incomplete messages."""


class ChargedConnection(Connection, Protocol):
    """A connection that holds memory of the client budget."""

    last_read_at: float
    """When the client last sent data, or was allowed to again."""

    @property
    def partial_bytes(self) -> int: ...

    @property
    def header_bytes(self) -> int: ...

    @property
    def sent_bytes(self) -> int:
        """A count that changes whenever the client reads queued data."""

    @property
    def awaits_server(self) -> bool:
        """Whether the server itself keeps the client from making progress."""

    def unsent_bytes(self, counted: set[int]) -> int:
        """The memory of its unsent responses, except the shared buffers with ids in `counted`, to which it adds."""

    def throttle(self, is_throttled: bool) -> None:
        """Stop or resume reading."""


class Timed(Protocol):
    """An object for which a deadline can be set."""

    def on_timer(self) -> None: ...


class Handle(Protocol):
    def cancel(self) -> None: ...


class Scheduler(Protocol):
    """The part of an event loop that is used here."""

    def time(self) -> float: ...

    def call_soon(self, callback: Callable[[], None], /) -> Any: ...

    def call_at(self, when: float, callback: Callable[[], None], /) -> Handle: ...
