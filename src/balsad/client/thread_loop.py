"""A thread-safe variant of the small event loop. Other threads can wake it, and DNS lookups do not block it.

Under gevent and eventlet `threading`, `socket` and `select` are patched. The loop uses nothing else, so it runs in a
green thread as it does in a native one.
"""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Callable
from typing import Any

from balsad.client.loops import POLLIN, POLLOUT, SmallLoop


class ThreadLoop(SmallLoop):
    """A small loop that other threads can give work to."""

    def __init__(self) -> None:
        super().__init__()
        self._waker, self._woken = socket.socketpair()
        self._waker.setblocking(False)
        self._woken.setblocking(False)
        self.watch(self._woken.fileno(), self._on_wake)

    def call_soon_threadsafe(self, callback: Callable[..., object], /, *args: Any) -> None:
        """`call_soon` for any thread."""
        self.call_soon(callback, *args)
        if self._sleeps:
            self._sleeps = False
            try:
                self._waker.send(b"\0")
            except OSError:
                pass  # The loop has ended, or a wakeup is already pending.

    def end(self) -> None:
        """Close the wakeup sockets."""
        self.watch(self._woken.fileno(), None)
        self._woken.close()
        self._waker.close()

    def _on_wake(self) -> None:
        try:
            self._woken.recv(4096)
        except BlockingIOError:
            pass

    async def getaddrinfo(self, host: bytes | str, port: int, *, type: int = 0) -> list[Any]:
        """Resolve a host without blocking the loop on a name server."""
        try:
            return socket.getaddrinfo(host, port, type=type, flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            pass
        resolved = self.create_future()

        def look_up() -> None:
            try:
                addresses = socket.getaddrinfo(host, port, type=type)
            except OSError as error:
                self.call_soon_threadsafe(resolved.set_exception, error)
            else:
                self.call_soon_threadsafe(resolved.set_result, addresses)

        threading.Thread(target=look_up, name="balsad-client-names", daemon=True).start()
        addresses: list[Any] = await resolved
        return addresses


class SelectPoll:
    """`select.poll` by `select.select`, for eventlet and Windows, which have only that."""

    def __init__(self) -> None:
        self._events: dict[int, int] = {}

    def register(self, fd: int, events: int) -> None:
        self._events[fd] = events

    def unregister(self, fd: int) -> None:
        self._events.pop(fd, None)

    def poll(self, timeout_ms: float | None) -> list[tuple[int, int]]:
        """The ready sockets. An error is reported as readable or, for a connecting socket on Windows, as writable."""
        readers = [fd for fd, events in self._events.items() if events & POLLIN]
        writers = [fd for fd, events in self._events.items() if events & POLLOUT]
        timeout_s = None if timeout_ms is None else timeout_ms / 1000
        readable, writable, broken = select.select(readers, writers, writers, timeout_s)
        return [(fd, POLLIN) for fd in readable] + [(fd, POLLOUT) for fd in {*writable, *broken}]
