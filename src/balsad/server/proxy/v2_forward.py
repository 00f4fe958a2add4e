"""Forwards HTTP requests to a member. Responses are streamed, because watches are long-running.

Source: etcd server/proxy/httpproxy/reverse.go, proxy.go.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.base.go.strings import is_decimal
from balsad.server.api.web.responses import JSON, allows
from balsad.server.observe.logs import get_logger
from balsad.server.proxy.v2_director import Director, Endpoint
from balsad.server.transport.http1_client import ClientConnection, Dialer, DialError, go_error, request_head
from balsad.server.transport.http1_reader import MalformedResponseError, ResponseReader

if TYPE_CHECKING:
    from balsad.server.observe.metrics import Metrics
    from balsad.server.transport.http import HttpRequest, HttpResponder

READ_BYTES: Final = 64 << 10
PAUSE_BYTES: Final = 256 << 10
"""Unsent bytes of a client above which the member's response is not read further."""
WHOLE_BYTES_MAX: Final = 1 << 20
"""A response of a known length up to this is passed on in one piece."""
_log = get_logger(__name__)
# Headers of one connection, not of the message. Source: RFC 2616, 13.5.1.
_HOP_BY_HOP: Final = frozenset(
    ("connection", "keep-alive", "proxy-authenticate", "proxy-authorization", "te", "trailers")
    + ("transfer-encoding", "upgrade")
)
_SET_BY_PROXY: Final = frozenset(("host", "content-length"))
_SERVICE_UNAVAILABLE: Final = 503
_BAD_GATEWAY: Final = 502
_NOT_IMPLEMENTED: Final = 501


class _NoResponseError(Exception):
    """A member sent no valid response."""


class Forwarder:
    """The handler of a v2 proxy. A timeout of 0 means none."""

    def __init__(
        self,
        director: Director,
        dialer: Dialer,
        metrics: Metrics,
        *,
        read_timeout_s: float,
        write_timeout_s: float,
        is_readonly: bool,
    ) -> None:
        self._director = director
        self._dialer = dialer
        self._metrics = metrics
        self._read_timeout_s = read_timeout_s or None
        self._write_timeout_s = write_timeout_s or None
        self._is_readonly = is_readonly
        self._tasks: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    def config(self, request: HttpRequest, responder: HttpResponder) -> None:
        """/v2/config/local/proxy"""
        if self._is_readonly and request.method != "GET":
            responder.respond(_NOT_IMPLEMENTED, {}, b"")
        elif allows(request, responder, "GET"):
            body = {"endpoints": [str(endpoint.url) for endpoint in self._director.endpoints]}
            responder.respond(200, {}, json.dumps(body, separators=(",", ":")).encode() + b"\n")

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        if self._is_readonly and request.method != "GET":
            responder.respond(_NOT_IMPLEMENTED, {}, b"")
            return
        task = asyncio.get_running_loop().create_task(self._forward(request, responder), name="v2 request")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        responder.on_close = lambda: _cancel(task)

    async def _forward(self, request: HttpRequest, responder: HttpResponder) -> None:
        method = request.method
        self._metrics.proxy_requests.of(method).inc()
        endpoints = self._director.endpoints
        if not endpoints:
            self._drop(method, "zero_endpoints")
            _refuse(responder, _SERVICE_UNAVAILABLE, "zero endpoints currently available")
            return
        began = time.perf_counter()

        def handled(code: int) -> None:
            self._metrics.proxy_handled.of(method, str(code)).inc()
            self._metrics.proxy_handling_s.of(method).observe(time.perf_counter() - began)

        for endpoint in endpoints:
            try:
                await self._ask(endpoint, request, responder, handled)
                return
            except (DialError, _NoResponseError) as error:
                self._drop(method, "failed_sending_request")
                _log.info("failed to direct request", extra={"url": str(endpoint.url), "error": error})
                self._director.failed(endpoint)
        self._drop(method, "failed_getting_response")
        _refuse(responder, _BAD_GATEWAY, f"unable to get response from {len(endpoints)} endpoint(s)")

    async def _ask(
        self, endpoint: Endpoint, request: HttpRequest, responder: HttpResponder, handled: Callable[[int], None]
    ) -> None:
        """Pass a request on and its response back. Raises: DialError, _NoResponseError, before any output."""
        url = endpoint.url
        connection = await self._dialer.open(url, READ_BYTES)
        try:
            response_reader = ResponseReader()
            body = b""
            try:
                head = request_head(
                    request.method, request.target, url.address, _forwarded_headers(request), len(request.body)
                )
                connection.write(head)
                connection.write(request.body)
                async with asyncio.timeout(self._write_timeout_s):
                    await connection.drain()
                while not response_reader.status:
                    async with asyncio.timeout(self._read_timeout_s):
                        body += response_reader.feed(await _read(connection))
            except (OSError, MalformedResponseError) as error:
                raise _NoResponseError(go_error(error)) from error
            handled(response_reader.status)
            await self._relay_response(request.method, response_reader, body, connection, responder)
        finally:
            connection.abort()

    async def _relay_response(
        self,
        method: str,
        response_reader: ResponseReader,
        body: bytes,
        connection: ClientConnection,
        responder: HttpResponder,
    ) -> None:
        """Pass on a response whose head and first `body` bytes are read: whole if it is small, else as it arrives."""
        headers = {
            _canonical(name): value
            for name, value in response_reader.headers.items()
            if name not in _HOP_BY_HOP | _SET_BY_PROXY
        }
        length = response_reader.headers.get("content-length", "")
        if method == "HEAD":
            # The response has the length of the body, but no body.
            body = bytes(min(int(length), WHOLE_BYTES_MAX)) if is_decimal(length) else b""
        if method == "HEAD" or response_reader.is_complete:
            responder.respond(response_reader.status, headers, body)
            return
        is_whole = is_decimal(length) and int(length) <= WHOLE_BYTES_MAX
        if not is_whole:
            responder.start(response_reader.status, headers)
            if body:
                responder.write(body)
        try:
            while not response_reader.is_complete:
                async with asyncio.timeout(self._read_timeout_s):
                    data = await connection.read(READ_BYTES)
                if not data:
                    response_reader.feed_eof()
                    break
                part = response_reader.feed(data)
                if is_whole:
                    body += part
                elif part:
                    responder.write(part)
                    if not responder.has_capacity(PAUSE_BYTES):
                        await _writable(responder)
        except (OSError, MalformedResponseError) as error:
            _log.info("the member's response ended prematurely", extra={"error": go_error(error)})
            if is_whole:
                _refuse(responder, _BAD_GATEWAY, "the member's response ended prematurely")
                return
        if is_whole:
            responder.respond(response_reader.status, headers, body)
        else:
            responder.end()

    def _drop(self, method: str, reason: str) -> None:
        self._metrics.proxy_dropped.of(method, reason).inc()


def _cancel(task: asyncio.Task[None]) -> None:
    _log.info("client closed request prematurely")
    task.cancel()


async def _read(connection: ClientConnection) -> bytes:
    data = await connection.read(READ_BYTES)
    if not data:
        raise MalformedResponseError("EOF")
    return data


async def _writable(responder: HttpResponder) -> None:
    """Return when the client has read most of what waits for it."""
    freed = asyncio.Event()
    responder.on_writable = freed.set
    await freed.wait()


def _forwarded_headers(request: HttpRequest) -> dict[str, str]:
    headers = {
        _canonical(name): value for name, value in request.headers.items() if name not in _HOP_BY_HOP | _SET_BY_PROXY
    }
    host, colon, _ = request.peer_address.rpartition(":")
    if colon:
        before = request.headers.get("x-forwarded-for")
        host = host.strip("[]")
        headers["X-Forwarded-For"] = f"{before}, {host}" if before else host
    headers["Connection"] = "close"
    return headers


def _canonical(name: str) -> str:
    """As Go writes names: `x-etcd-index` is X-Etcd-Index."""
    return "-".join([part[:1].upper() + part[1:] for part in name.split("-")])


def _refuse(responder: HttpResponder, status: int, text: str) -> None:
    _log.info(text)
    if not responder.closed:
        body = json.dumps({"message": f"httpproxy: {text}"}, separators=(",", ":")).encode()
        responder.respond(status, JSON, body)
