"""HTTP/1.1 client with a pool of idle connections, for requests between members and the v2 proxy.

Failures are DialErrors or RequestFailedErrors with Go's texts, as they appear in log lines that operators search for.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import os
import socket
import ssl
from collections.abc import AsyncIterable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from balsad.base.error_values import without_frames
from balsad.base.tls.context import DIALED
from balsad.server.env import portable
from balsad.server.transport.http1_reader import MalformedResponseError, ResponseReader
from balsad.server.transport.tls import handshake_errors
from balsad.server.transport.tls.peer import CertificateRefusedError, make_client_context

if TYPE_CHECKING:
    from balsad.server.config.urls import Url
    from balsad.server.transport.tls.peer import PeerTls

READ_BYTES: Final = 256 << 10
BODY_BYTES_MAX: Final = 100 << 20
"""Limit of a response's size: a lease may have many keys."""
IDLE_S_MAX: Final = 4.8
"""Idle connections are dropped before members close them, which they do after five seconds."""
IDLE_COUNT_MAX: Final = 128
"""A follower forwards each lease request on a connection of its own, and dialing costs more than the request."""
KEEPALIVE_S: Final = 30
STALL_S_MAX: Final = 300.0
"""Maximum time in which the receiver of a body reads nothing, as its disk may be slow."""


class RequestFailedError(Exception):
    """There was no response, or an invalid one."""


class DialError(RequestFailedError):
    """The address cannot be reached."""

    is_refused = False
    """Whether the machine at the address has refused the connection."""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A whole response."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def text(self) -> str:
        """The body without the newline that Go's http.Error adds."""
        return self.body.decode("utf-8", "replace").removesuffix("\n")


def request_head(method: str, path: str, host: str, headers: Mapping[str, str], length: int | None) -> bytes:
    """A request's head in Go's order; `length` None is a body in chunks, 0 none."""
    lines = [f"{method} {path} HTTP/1.1", f"Host: {host}"]
    if length is None:
        lines.append("Transfer-Encoding: chunked")
    elif length or method == "POST":
        lines.append(f"Content-Length: {length}")
    lines += [f"{name}: {value}" for name, value in sorted(headers.items())]
    return ("\r\n".join(lines) + "\r\n\r\n").encode("utf-8", "surrogateescape")


def go_error(error: BaseException) -> str:
    """Go's text for an error."""
    if isinstance(error, (asyncio.TimeoutError, TimeoutError)):
        return "i/o timeout"
    if isinstance(error, ssl.SSLError):
        return handshake_errors.dial_error(error)
    if isinstance(error, ConnectionRefusedError):
        return "connect: connection refused"
    if isinstance(error, ConnectionResetError):
        return "connection reset by peer"
    if isinstance(error, BrokenPipeError):
        return "broken pipe"
    if isinstance(error, socket.gaierror):
        return "no such host"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return str(error) or type(error).__name__


@dataclass(slots=True, eq=False)
class ClientConnection:
    """A connection as asyncio's streams.

    The streams keep the error that ended the connection. It is raised as a copy, because its traceback would refer to
    the streams, which is a reference cycle.
    """

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    idle_since: float = 0.0

    @property
    def is_dead(self) -> bool:
        return self.reader.at_eof() or self.reader.exception() is not None or self.writer.is_closing()

    async def read(self, size_max: int) -> bytes:
        """The next bytes; none at the end. Raises: OSError."""
        try:
            return await self.reader.read(size_max)
        except OSError as error:
            raise copy.copy(without_frames(error)) from None

    def write(self, data: bytes) -> None:
        """Raises: ConnectionResetError if the connection is lost, for which uvloop would raise a RuntimeError."""
        if self.writer.is_closing():
            raise ConnectionResetError
        self.writer.write(data)

    async def drain(self) -> None:
        """Return when more may be written. Raises: OSError."""
        try:
            await self.writer.drain()
        except OSError as error:
            raise copy.copy(without_frames(error)) from None

    def abort(self) -> None:
        self.writer.transport.abort()


class Dialer:
    """Makes connections to members, with certificates and a timeout."""

    def __init__(self, tls: PeerTls | None, timeout_s: float, local_address: str = "") -> None:
        """`local_address`: the IP address of this machine from which to connect; empty for any."""
        self._tls = tls
        self.timeout_s = timeout_s
        self._local = (local_address, 0) if local_address else None

    def _tls_arguments(self, url: Url) -> dict[str, Any]:
        """The TLS arguments for `create_connection`. Raises: DialError."""
        if not url.is_secure:
            return {}
        try:
            context = self._tls.client_context() if self._tls is not None else make_client_context("")
        except (OSError, ValueError) as error:
            raise DialError(go_error(error)) from error
        name = self._tls.server_name if self._tls is not None else ""
        return {"ssl": context, "server_hostname": name or url.host}

    async def _connection_arguments(self, url: Url) -> dict[str, Any]:
        """The arguments for `create_connection`, with a connected socket. Raises: DialError, OSError."""
        arguments = self._tls_arguments(url)
        connected = await _connect_socket(url.host, url.port_number, self._local, self.timeout_s)
        if arguments:
            DIALED.set([connected])
        return {"sock": connected, **arguments}

    async def connect(self, url: Url, protocol: asyncio.Protocol) -> asyncio.Transport:
        """Make a connection that calls back an asyncio `protocol`; `open` wraps this in streams. Raises: DialError."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(self.timeout_s):
                if url.is_unix:
                    tls = self._tls_arguments(url)
                    transport, _ = await loop.create_unix_connection(lambda: protocol, url.address, **tls)
                else:
                    transport = await _create_transport(protocol, **await self._connection_arguments(url))
        except OSError as error:
            raise dial_error(url, error) from error
        return transport

    async def open(self, url: Url, limit: int) -> ClientConnection:
        """Make a connection that reads up to `limit` bytes ahead. Raises: DialError."""
        loop = asyncio.get_running_loop()
        reader = asyncio.StreamReader(limit=limit, loop=loop)
        protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
        return ClientConnection(reader, asyncio.StreamWriter(await self.connect(url, protocol), protocol, reader, loop))

    def check(self, transport: asyncio.BaseTransport) -> None:
        """Check that the server's certificate has an allowed name. Raises: DialError."""
        if self._tls is not None and transport.get_extra_info("ssl_object") is not None:
            try:
                self._tls.check_name(transport.get_extra_info("peercert") or {})
            except CertificateRefusedError as error:
                raise DialError(str(error)) from error


async def _create_transport(protocol: asyncio.Protocol, sock: socket.socket, **tls: Any) -> asyncio.Transport:
    """Hand a connected socket over to the event loop. Raises: OSError."""
    loop = asyncio.get_running_loop()

    def disown() -> None:
        # If the first write fails, uvloop closes the descriptor without telling the socket object. Once collected, that
        # object would close the number again, which by then belongs to another connection or file.
        if not isinstance(loop, asyncio.BaseEventLoop):
            sock.detach()

    try:
        transport, _ = await loop.create_connection(lambda: protocol, sock=sock, **tls)
    except (OSError, asyncio.CancelledError):
        disown()
        raise
    if transport.is_closing():
        disown()
    return transport


async def _connect_socket(host: str, port: int, local: tuple[str, int] | None, timeout_s: float) -> socket.socket:
    """A socket connected to the first address of a host that responds. Raises: OSError."""
    try:
        infos = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        infos = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    problems: list[OSError] = []
    for family, kind, protocol, _, address in infos:
        try:
            # As in Go, a silent address has its share of the time: another one may respond.
            async with asyncio.timeout(timeout_s / len(infos)):
                return await _connect_to(socket.socket(family, kind, protocol), address, local)
        except OSError as error:
            problems.append(without_frames(error))
    # The host refuses only if all of its addresses do.
    problem = next((failure for failure in problems if not isinstance(failure, ConnectionRefusedError)), problems[0])
    if problem.errno:
        raise OSError(problem.errno, f"connect: {os.strerror(problem.errno)}") from problem
    raise type(problem)(*problem.args)  # a new one: its traceback will refer to `problems`


async def _connect_to(sock: socket.socket, address: Any, local: tuple[str, int] | None) -> socket.socket:
    try:
        sock.setblocking(False)
        if local is not None:
            sock.bind(local)
        await asyncio.get_running_loop().sock_connect(sock, address)
    except BaseException:
        sock.close()
        raise
    return sock


def keep_alive(transport: asyncio.BaseTransport) -> None:
    """Switch on the kernel's probes, which notice that the other machine is down."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return
    with contextlib.suppress(OSError):
        portable.keep_alive(sock, KEEPALIVE_S)


class HttpClient:
    """Sends requests to members, one at a time on each connection."""

    def __init__(self, dialer: Dialer) -> None:
        self._dialer = dialer
        self._idle: dict[str, list[ClientConnection]] = {}
        self._closed = False

    async def request(
        self,
        method: str,
        url: Url,
        path: str,
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
        *,
        timeout_s: float,
        body_bytes_max: int = BODY_BYTES_MAX,
    ) -> HttpResponse:
        """Send a request; returns the response. Raises: DialError, RequestFailedError."""
        head = request_head(method, path, url.address, headers or {}, len(body))
        where = f'{method.capitalize()} "{url}{path}"'
        try:
            async with asyncio.timeout(timeout_s):
                connection, is_fresh = await self._connect(url)
                while True:
                    try:
                        return await self._exchange(url, connection, head + body, body_bytes_max)
                    except (OSError, MalformedResponseError) as error:
                        if is_fresh or method != "GET":
                            raise RequestFailedError(f"{where}: {go_error(error)}") from error
                    # The idle connection was closed: a GET may be repeated.
                    connection, is_fresh = await self._dial(url), True
        except TimeoutError as error:
            raise RequestFailedError(
                f"{where}: context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
            ) from error

    async def post_chunks(
        self,
        url: Url,
        path: str,
        headers: Mapping[str, str],
        chunks: AsyncIterable[bytes],
        *,
        response_timeout_s: float,
    ) -> HttpResponse:
        """Post a body of unknown length in chunks; the response may come before its end.

        Sending may take any time, as long as the receiver continues to read.
        Raises: DialError, RequestFailedError, and what `chunks` raises.
        """
        connection = await self._dial(url)
        reading = asyncio.ensure_future(_read_response(connection, ResponseReader(), BODY_BYTES_MAX))
        try:
            try:
                connection.write(request_head("POST", path, url.address, headers, None))
                async for chunk in chunks:
                    connection.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))
                    async with asyncio.timeout(STALL_S_MAX):
                        await connection.drain()
                    if reading.done():
                        break
                else:
                    connection.write(b"0\r\n\r\n")
                    await connection.drain()
            except ConnectionError:
                # The response may have the reason; without one the reader fails, too.
                pass
            async with asyncio.timeout(response_timeout_s):
                return await reading
        except (OSError, MalformedResponseError) as error:
            # `reading` keeps its error, whose traceback has this frame.
            raise RequestFailedError(f'Post "{url}{path}": {go_error(error)}') from without_frames(error)
        finally:
            connection.abort()
            reading.cancel()
            await asyncio.wait((reading,))
            if not reading.cancelled():
                # Retrieve the error, so that asyncio does not log it as unhandled.
                reading.exception()

    def close(self) -> None:
        """Drop the idle connections; requests in progress end on their own."""
        self._closed = True
        for connections in self._idle.values():
            for connection in connections:
                connection.abort()
        self._idle.clear()

    async def _connect(self, url: Url) -> tuple[ClientConnection, bool]:
        """Return an idle connection from the pool, or else a new one, and whether it is new."""
        self._drop_expired()
        if idle := self._idle.get(url.text):
            return idle.pop(), False
        return await self._dial(url), True

    def _drop_expired(self) -> None:
        """Close the idle connections that are of no more use, to any URL: a removed member is never asked again."""
        oldest = asyncio.get_running_loop().time() - IDLE_S_MAX
        idle, self._idle = self._idle, {}
        for url, connections in idle.items():
            for connection in connections:
                if connection.is_dead or connection.idle_since <= oldest:
                    connection.abort()
                else:
                    self._idle.setdefault(url, []).append(connection)

    async def _dial(self, url: Url) -> ClientConnection:
        connection = await self._dialer.open(url, READ_BYTES)
        try:
            self._dialer.check(connection.writer.transport)
        except DialError:
            connection.abort()
            raise
        keep_alive(connection.writer.transport)
        return connection

    async def _exchange(self, url: Url, connection: ClientConnection, data: bytes, body_bytes_max: int) -> HttpResponse:
        """Send a request and read its response. Then return the connection to the pool, or close it."""
        response_reader = ResponseReader()
        keep = False
        try:
            connection.write(data)
            response = await _read_response(connection, response_reader, body_bytes_max)
            keep = response_reader.may_stay_open and not self._closed
        finally:
            if not keep:
                connection.abort()
        if keep:
            connection.idle_since = asyncio.get_running_loop().time()
            idle = self._idle.setdefault(url.text, [])
            if len(idle) < IDLE_COUNT_MAX:
                idle.append(connection)
            else:
                connection.abort()
        return response


def dial_error(url: Url, error: BaseException) -> DialError:
    """The DialError for an error, with Go's text. Source: Go's net.OpError."""
    if isinstance(error, ssl.SSLError):
        return DialError(go_error(error))
    if isinstance(error, socket.gaierror):
        return DialError(f"dial tcp: lookup {url.host}: no such host")
    dial_failure = DialError(f"dial {'unix' if url.is_unix else 'tcp'} {url.address}: {go_error(error)}")
    dial_failure.is_refused = isinstance(error, ConnectionRefusedError)
    return dial_failure


async def _read_response(
    connection: ClientConnection, response_reader: ResponseReader, body_bytes_max: int
) -> HttpResponse:
    parts: list[bytes] = []
    size = 0
    while not response_reader.is_complete:
        data = await connection.read(READ_BYTES)
        if not data:
            response_reader.feed_eof()
            break
        part = response_reader.feed(data)
        if part:
            parts.append(part)
            size += len(part)
            if size > body_bytes_max:
                raise MalformedResponseError(f"response body exceeds {body_bytes_max} bytes limit")
    return HttpResponse(response_reader.status, response_reader.headers, b"".join(parts))
