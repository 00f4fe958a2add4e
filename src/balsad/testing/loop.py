"""The event loop of a member under test: it can be frozen, and cut off from ports of this machine."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import threading
from collections.abc import Callable
from typing import Any, Final

_CANCEL_S: Final = 1.0


class MemberLoop(asyncio.SelectorEventLoop):
    """The methods that are not coroutines are called from other threads."""

    def __init__(self) -> None:
        super().__init__()
        self._cut: frozenset[int] = frozenset()
        self._dialed: list[tuple[int, asyncio.BaseTransport]] = []
        self._thaw: threading.Event | None = None
        self._accepted: list[asyncio.Transport] = []

    def soon(self, action: Callable[[], object]) -> None:
        """Call `action` in the loop, unless that has ended."""
        with contextlib.suppress(RuntimeError):
            self.call_soon_threadsafe(action)

    # ---- as if its process had exited

    async def connect_accepted_socket(  # type: ignore[override]
        self, protocol_factory: Any, sock: Any, **options: Any
    ) -> tuple[asyncio.Transport, asyncio.BaseProtocol]:
        transport, protocol = await super().connect_accepted_socket(protocol_factory, sock, **options)
        self._accepted = [other for other in self._accepted if not other.is_closing()]
        self._accepted.append(transport)
        return transport, protocol

    async def close_connections(self) -> None:
        """Close what the member left open, such as connections that it accepted while it was stopping."""
        # A task that is cancelled before its first step cannot close the socket that it was given.
        await asyncio.sleep(0)
        tasks = asyncio.all_tasks(self) - {asyncio.current_task(self)}
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=_CANCEL_S)
        for transport in (*self._accepted, *(transport for _, transport in self._dialed)):
            assert isinstance(transport, asyncio.WriteTransport)
            if not transport.is_closing():
                transport.abort()
        await asyncio.sleep(0)

    # ---- as if its process had got SIGSTOP

    def freeze(self) -> None:
        """Return once the loop is blocked."""
        if self._thaw is None:
            self._thaw = thaw = threading.Event()
            frozen = threading.Event()

            def block() -> None:
                frozen.set()
                thaw.wait()

            self.soon(block)
            while not frozen.wait(0.1) and not self.is_closed():
                pass

    @property
    def is_frozen(self) -> bool:
        return self._thaw is not None

    def thaw(self) -> None:
        if self._thaw is not None:
            self._thaw.set()
            self._thaw = None

    # ---- network partitions

    def cut(self, ports: frozenset[int]) -> None:
        """Block exactly these ports; any that were blocked before and are not listed become reachable."""
        self._cut = ports
        self.soon(self._hang_up)

    def _hang_up(self) -> None:
        for port, transport in self._dialed:
            if port in self._cut:
                assert isinstance(transport, asyncio.WriteTransport)
                transport.abort()

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any
    ) -> tuple[asyncio.BaseTransport, asyncio.BaseProtocol]:
        """One of the two members dials every connection between them, and the dialing goes through this method."""
        connected = options.get("sock")
        try:
            to = port if connected is None else connected.getpeername()[1]  # fails if the peer has just reset it
            self._check(to)
        except OSError:
            if connected is not None:
                connected.close()
            raise
        transport, protocol = await super().create_connection(protocol_factory, host, port, **options)
        self._dialed = [(peer_port, dialed) for peer_port, dialed in self._dialed if not dialed.is_closing()]
        self._dialed.append((to, transport))
        self._check(to)
        return transport, protocol

    def _check(self, port: Any) -> None:
        if port in self._cut:
            self._hang_up()
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
