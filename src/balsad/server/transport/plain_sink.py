"""Immediate writer to a socket without TLS.

uvloop sends written data only after all callbacks of the iteration. To avoid delaying responses, this writes to the
socket at once, and leaves to the event loop only the data that does not fit.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Any, Final

from balsad.server.transport.protocols import Sink

PIECES_MAX: Final = 1024
"""Maximum number of pieces in a write (IOV_MAX)."""


class PlainSink:
    """Writes to the file descriptor of `transport`, unless that one has queued data.

    Do not write after the transport has reported the connection as lost: the descriptor may belong to another file
    then.
    """

    def __init__(self, transport: asyncio.Transport, fd: int) -> None:
        self._transport = transport
        self._fd = fd
        self._waiting: Callable[[], int] = transport.get_write_buffer_size

    def write(self, data: bytes) -> None:
        if not self._waiting():
            try:
                sent = os.write(self._fd, data)
            except OSError:
                # The socket is full or broken: the transport gets the same error, and handles it.
                sent = 0
            if sent == len(data):
                return
            if sent:
                data = data[sent:]
        self._transport.write(data)

    def write_pieces(self, pieces: list[Any]) -> None:
        """Write bytes and memoryviews in order, without joining them."""
        if not self._waiting():
            try:
                sent = os.writev(self._fd, pieces if len(pieces) <= PIECES_MAX else pieces[:PIECES_MAX])
            except OSError:
                sent = 0
            pieces = _after(pieces, sent)
            if not pieces:
                return
        self._transport.writelines(pieces)

    def close(self) -> None:
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def pause_reading(self) -> None:
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._transport.resume_reading()

    def get_write_buffer_size(self) -> int:
        return self._waiting()

    def get_extra_info(self, name: str) -> Any:
        return self._transport.get_extra_info(name)


def _after(pieces: list[Any], sent: int) -> list[Any]:
    """The pieces without the first `sent` bytes."""
    if not sent:
        return pieces
    if sent == sum(map(len, pieces)):
        return []
    for at, piece in enumerate(pieces):
        size = len(piece)
        if sent < size:
            rest = pieces[at:]
            if sent:
                rest[0] = memoryview(piece)[sent:]
            return rest
        sent -= size
    return []


def sink_of(transport: asyncio.Transport) -> Sink:
    """The fastest way to write to this transport's socket."""
    if transport.get_extra_info("sslcontext") is not None:
        return transport
    socket = transport.get_extra_info("socket")
    return transport if socket is None else PlainSink(transport, socket.fileno())


def close_sink(sink: Sink) -> None:
    """If asyncio's TLS transport is closed after the client has closed it, its other methods raise AttributeError."""
    if not (isinstance(sink, asyncio.Transport) and sink.is_closing()):
        sink.close()
