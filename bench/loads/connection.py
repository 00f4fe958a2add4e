"""A minimal gRPC client connection: raw HTTP/2 frames, any number of calls in flight.

It requests a header table of size 0, so that identical trailers have identical bytes and each distinct block is decoded
only once. A call succeeds only with grpc-status 0. Subclasses handle completed calls (`on_call_done`) and stream data
(`on_data`).
"""

from __future__ import annotations

import asyncio
import functools
import ssl
import struct
import time
from collections.abc import Coroutine, Sequence
from typing import Any, Final, TypeVar, cast

import hpack

T = TypeVar("T")

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
WINDOW: Final = 2**31 - 1
DEFAULT_WINDOW: Final = 65_535
FRAME_MAX: Final = 16_384
FRAME_HEAD_BYTES: Final = 9
GRPC_PREFIX: Final = 5
HEADER_TABLE_SIZE: Final = 1
INITIAL_WINDOW_SIZE: Final = 4
READY_S: Final = 30.0
CONNECTS_MAX: Final = 100
"""Maximum number of concurrent connection attempts; low enough not to overflow a server's backlog."""
_HEAD: Final = struct.Struct(">I")


class LoadError(Exception):
    """The server closed or refused the connection, or returned an error or a wrong response."""


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _HEAD.pack(len(payload) << 8 | kind) + bytes((flags,)) + _HEAD.pack(stream) + payload


def grpc_message(body: bytes) -> bytes:
    return b"\0" + _HEAD.pack(len(body)) + body


def header_block(path: str, authority: str, *, is_tls: bool = False, token: str = "") -> bytes:
    """The request's headers, encoded without using the HPACK dynamic table."""

    def text(value: str) -> bytes:
        assert len(value) < 127
        return bytes((len(value),)) + value.encode()

    return (
        (b"\x83\x87" if is_tls else b"\x83\x86")  # :method POST, :scheme https or http
        + b"\x04"
        + text(path)
        + b"\x01"
        + text(authority)
        + b"\x0f\x10"
        + text("application/grpc")
        + b"\x00"
        + text("te")
        + text("trailers")
        + (b"\x00" + text("token") + text(token) if token else b"")
    )


class Connection(asyncio.Protocol):
    """Sends calls of one method and invokes `on_call_done` for each."""

    wants_data = False
    """Whether `on_data` is called for incoming data."""

    def __init__(self, path: str, authority: str, *, is_tls: bool = False, token: str = "") -> None:
        loop = asyncio.get_running_loop()
        self.is_tls = is_tls
        self.ready: asyncio.Future[None] = loop.create_future()
        self.failure: str | None = None
        self.data_bytes = 0
        """Bytes received in DATA frames: the messages and their 5-byte prefixes."""
        self._block = header_block(path, authority, is_tls=is_tls, token=token)
        self._table_update = b""
        """Prefix of the next header block that acknowledges a new table size limit (RFC 7541 4.2)."""
        self._next_stream = 1
        self._started: dict[int, float] = {}
        self._send_window = DEFAULT_WINDOW
        self._stream_window = DEFAULT_WINDOW
        self._unsent: dict[int, tuple[memoryview, int]] = {}
        """By stream: the part of a message that is blocked by flow control, and the stream's window."""
        self._received = 0
        self._buffer = b""
        self._out: list[bytes] = []
        self._status_by_trailers: dict[bytes, bool] = {}
        self._closing = False
        self._transport: asyncio.Transport | None = None

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        """Handle a completed call; times are from perf_counter. Calls started here are sent with the next flush."""

    def on_data(self, stream: int, data: bytes) -> None:
        """Handle a DATA frame's payload: whole or partial messages, each with a 5-byte prefix."""

    def on_connection_failed(self, reason: str) -> None:
        """Record that the whole connection has failed."""

    @property
    def in_flight(self) -> int:
        return len(self._started)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        settings = struct.pack(">HIHI", HEADER_TABLE_SIZE, 0, INITIAL_WINDOW_SIZE, WINDOW)
        self._out = [
            PREFACE,
            frame(SETTINGS, 0, 0, settings),
            frame(WINDOW_UPDATE, 0, 0, _HEAD.pack(WINDOW - DEFAULT_WINDOW)),
        ]
        self.flush()

    def begin_call(self, message: bytes, now: float) -> int:
        """Queue a call for the next `flush` and return its stream ID. `message` includes gRPC's 5-byte prefix."""
        stream = self.open_stream(now)
        size = len(message)
        if size <= FRAME_MAX and size <= self._send_window and size <= self._stream_window:
            self._send_window -= size
            self._out.append(frame(DATA, END_STREAM, stream, message))
        else:
            self._unsent[stream] = (memoryview(message), self._stream_window)
            self._send_unsent()
        return stream

    def open_stream(self, now: float) -> int:
        """A stream without a message yet."""
        stream = self._next_stream
        self._next_stream = stream + 2
        self._started[stream] = now
        self._out.append(frame(HEADERS, END_HEADERS, stream, self._table_update + self._block))
        self._table_update = b""
        return stream

    def send_message(self, stream: int, message: bytes) -> None:
        """Send one of many short messages on an open stream, with the next `flush`.

        The stream's flow-control window is not tracked: the server is known to replenish it as it reads.
        """
        self._out.append(frame(DATA, 0, stream, message))

    def flush(self) -> None:
        if self._out and self._transport is not None:
            self._transport.write(b"".join(self._out))
            self._out = []

    def close(self) -> None:
        self._closing = True
        if self._transport is not None:
            self._transport.close()

    def _send_unsent(self) -> None:
        for stream in list(self._unsent):
            rest, window = self._unsent[stream]
            while rest:
                size = min(len(rest), FRAME_MAX, window, self._send_window)
                if size <= 0:
                    break
                is_last = size == len(rest)
                self._out.append(frame(DATA, END_STREAM if is_last else 0, stream, bytes(rest[:size])))
                rest, window, self._send_window = rest[size:], window - size, self._send_window - size
            if rest:
                self._unsent[stream] = (rest, window)
            else:
                del self._unsent[stream]

    def data_received(self, data: bytes) -> None:
        buffer = self._buffer + data if self._buffer else data
        now = time.perf_counter()
        pos, end = 0, len(buffer)
        while end - pos >= 9:
            size = _HEAD.unpack_from(buffer, pos)[0] >> 8
            if end - pos < 9 + size:
                break
            kind, flags = buffer[pos + 3], buffer[pos + 4]
            body = pos + 9
            pos = body + size
            if kind == DATA:
                self._received += size
                self.data_bytes += size
                if self.wants_data:
                    self.on_data(_HEAD.unpack_from(buffer, body - 4)[0], buffer[body:pos])
            elif kind == HEADERS:
                if flags & END_STREAM:
                    stream = _HEAD.unpack_from(buffer, body - 4)[0]
                    self._end_call(stream, buffer[body:pos], now)
            else:
                self._handle_control_frame(kind, flags, _HEAD.unpack_from(buffer, body - 4)[0], buffer[body:pos])
        self._buffer = buffer[pos:]
        if self._received >= 1 << 29:
            self._out.append(frame(WINDOW_UPDATE, 0, 0, _HEAD.pack(self._received)))
            self._received = 0
        self.flush()

    def _end_call(self, stream: int, block: bytes, now: float) -> None:
        is_ok = self._status_by_trailers.get(block)
        if is_ok is None:
            is_ok = self._status_by_trailers[block] = self._check_trailers(block)
        self._unsent.pop(stream, None)
        self.on_call_done(stream, is_ok, self._started.pop(stream), now)

    def _check_trailers(self, block: bytes) -> bool:
        fields = {bytes(name): bytes(value) for name, value in hpack.Decoder().decode(block, raw=True)}
        if fields.get(b"grpc-status") == b"0":
            return True
        self.failure = f"grpc-status {fields.get(b'grpc-status', b'?').decode()}: " + (
            fields.get(b"grpc-message", b"").decode("utf-8", "replace")
        )
        return False

    def _handle_control_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == SETTINGS:
            if flags & ACK:
                if not self.ready.done():
                    self.ready.set_result(None)
            else:
                for name, value in struct.iter_unpack(">HI", payload):
                    if name == HEADER_TABLE_SIZE and value == 0:
                        self._table_update = b"\x20"
                    elif name == INITIAL_WINDOW_SIZE:
                        change, self._stream_window = value - self._stream_window, value
                        self._unsent = {
                            stream_id: (rest, left + change) for stream_id, (rest, left) in self._unsent.items()
                        }
                self._out.append(frame(SETTINGS, ACK, 0, b""))
        elif kind == WINDOW_UPDATE:
            increment = _HEAD.unpack(payload)[0] & WINDOW
            if stream == 0:
                self._send_window += increment
            elif stream in self._unsent:
                rest, window = self._unsent[stream]
                self._unsent[stream] = (rest, window + increment)
            self._send_unsent()
        elif kind == PING and not flags & ACK:
            self._out.append(frame(PING, ACK, 0, payload))
        elif kind == GOAWAY:
            self._fail("the server sent GOAWAY")
        elif kind == RST_STREAM:
            self._fail("the server reset a stream")

    def _fail(self, reason: str) -> None:
        self.failure = self.failure or reason
        if not self.ready.done():
            self.ready.set_exception(LoadError(reason))
        self.on_connection_failed(reason)

    def connection_lost(self, error: Exception | None) -> None:
        if not self._closing:
            self._fail(str(error or "the server closed the connection"))


@functools.cache
def _tls_context() -> ssl.SSLContext:
    """A TLS context that checks no certificates, as only servers are measured."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    return context


C = TypeVar("C", bound=Connection)


async def connect(address: str, connection: C) -> C:
    """Connect, and wait until the server acknowledges the settings. Raises LoadError, OSError, TimeoutError."""
    host, _, port = address.rpartition(":")
    tls = _tls_context() if connection.is_tls else None
    await asyncio.get_running_loop().create_connection(lambda: connection, host, int(port), ssl=tls)
    await asyncio.wait_for(asyncio.shield(connection.ready), READY_S)
    return connection


async def connect_all(address: str, connections: Sequence[Connection]) -> None:
    """Open the connections in batches. Raises the same errors as `connect`."""
    for first in range(0, len(connections), CONNECTS_MAX):
        await asyncio.gather(
            *(connect(address, connection) for connection in connections[first : first + CONNECTS_MAX])
        )


class _OneCall(Connection):
    """Collects the complete response of one call."""

    wants_data = True

    def __init__(self, path: str, authority: str, *, token: str = "") -> None:
        super().__init__(path, authority, token=token)
        self.done: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self.parts: list[bytes] = []

    def on_data(self, stream: int, data: bytes) -> None:
        self.parts.append(data)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.done.set_result(is_ok)

    def on_connection_failed(self, reason: str) -> None:
        if not self.done.done():
            self.done.set_result(False)


async def _call(address: str, path: str, body: bytes, timeout_s: float, token: str) -> bytes:
    connection = _OneCall(path, address, token=token)
    try:
        await connect(address, connection)
        connection.begin_call(grpc_message(body), time.perf_counter())
        connection.flush()
        if not await asyncio.wait_for(connection.done, timeout_s):
            raise LoadError(f"{path}: {connection.failure}")
        return b"".join(connection.parts)[GRPC_PREFIX:]
    except (OSError, TimeoutError) as error:
        raise LoadError(f"{path} of {address}: {error or type(error).__name__}") from error
    finally:
        connection.close()


def run_loop(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine, on uvloop if it is installed."""
    try:
        import uvloop
    except ImportError:
        return asyncio.run(coroutine)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return runner.run(coroutine)


def call(address: str, path: str, body: bytes, timeout_s: float = 60.0, *, token: str = "") -> bytes:
    """Make one call and return its response. Raises LoadError."""
    return run_loop(_call(address, path, body, timeout_s, token))
