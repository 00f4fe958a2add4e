"""A toy server on a real socket, in a thread with its own loop."""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import Any, Self, TypeVar

import uvloop

from balsad.server.transport.call import Call
from balsad.server.transport.http import HttpRequest, HttpResponder
from balsad.server.transport.limits import Limits
from balsad.server.transport.listener import Listener
from balsad.server.transport.methods import Headers
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.tls.server import ServerTls
from tests.kit.waiting import wait_until

T = TypeVar("T")


def wait_for(condition: Callable[[], bool], seconds: float = 120.0) -> None:
    wait_until(condition, "it never happened", timeout_s=seconds, interval_s=0.005)


class Running:
    """Methods: `/toy.Toy/Echo` (fast), `/toy.Toy/Hold` (kept in `held`), `/toy.Toy/Who` (the peer's name)."""

    def __init__(self, *, limits: Limits | None = None, tls: ServerTls | None = None, use_uvloop: bool = True) -> None:
        self.server = RpcServer(limits=limits)
        self.held: list[Call] = []
        self.requests: list[HttpRequest] = []
        self.server.unary("/toy.Toy/Echo", self._later, self._echo)
        self.server.unary("/toy.Toy/Hold", lambda call, body: self.held.append(call))
        self.server.unary("/toy.Toy/Who", lambda call, body: call.respond(call.peer_name.encode()))
        self.server.http = self._http
        self.loop = uvloop.new_event_loop() if use_uvloop else asyncio.new_event_loop()
        self.crashes: list[dict[str, Any]] = []
        self.loop.set_exception_handler(lambda loop, context: self.crashes.append(context))
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        try:
            self.listener: Listener = self.run(self.server.listen("127.0.0.1", 0, tls))
        except BaseException:
            self._end_thread()
            raise
        self.port = self.listener.port

    def _later(self, call: Call, body: bytes) -> None:
        call.respond(body)

    def _echo(self, headers: Headers, certificate_name: str | None, body: bytes) -> bytes | None:
        if body.startswith(b"many"):
            return b"m" * int(body[4:])
        return body

    def _http(self, request: HttpRequest, responder: HttpResponder) -> None:
        self.requests.append(request)
        responder.respond(200, {"Content-Type": "text/plain"}, f"{request.peer_name}{request.path}".encode())

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(120)

    def soon(self, work: Callable[[], Any]) -> None:
        self.loop.call_soon_threadsafe(work)

    def connect(self) -> socket.socket:
        sock = socket.create_connection(("127.0.0.1", self.port))
        sock.settimeout(120)
        return sock

    def stop(self) -> None:
        async def end() -> None:
            self.listener.close()
            await self.server.drain(0)

        if not self.loop.is_closed():
            try:
                self.run(end())
            finally:
                self._end_thread()

    def _end_thread(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join(120)
        self.loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()


def read_all(sock: socket.socket) -> bytes:
    """Read until the other side closes the connection."""
    data = b""
    try:
        while piece := sock.recv(65536):
            data += piece
    except (BrokenPipeError, ConnectionResetError, ssl.SSLError):
        pass
    return data
