"""Accepter: accepts clients of a listening socket, with a limit of connections.

    not full: the loop waits for clients ──(full, or out of descriptors)──> paused: clients wait in the kernel's queue
                      ^───────────────────────(a moment later)──────────────┘

Each client takes a file descriptor, which the log and the database may need. And when none is left, uvloop closes its
own servers permanently. So clients are counted from accept to close, including TLS handshakes that never end. As in
etcd, clients above the limit wait.

Source: etcd embed (LimitListener, reservedInternalFDNum), client/pkg/transport keepalive_listener.go.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from balsad.base.tls.context import ACCEPTED
from balsad.server.env.portable import keep_alive
from balsad.server.observe.logs import get_logger
from balsad.server.transport.ports import BACKLOG
from balsad.server.transport.tls.handshake_errors import handshake_error

log = get_logger(__name__)

ACCEPTED_PER_ITERATION_MAX: Final = 128
# How long accepting pauses at the limit of connections, and when the process has run out of descriptors or memory.
REST_S: Final = 0.05
OUT_OF_DESCRIPTORS_REST_S: Final = 1.0
KEEPALIVE_S: Final = 30
"""Seconds without data after which the kernel probes a connection."""

_CLIENT_GONE: Final = frozenset((errno.ECONNABORTED, errno.EPROTO, errno.EPERM))
_OUT_OF_RESOURCES: Final = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM))


class Accepter:
    """Accepts clients while `is_full` is false, and makes a protocol for each."""

    def __init__(
        self,
        listening: socket.socket,
        make_protocol: Callable[[], asyncio.BaseProtocol],
        is_full: Callable[[], bool],
        *,
        tls: ssl.SSLContext | None = None,
        handshake_timeout_s: float = 10.0,
        serves: str = "client",
    ) -> None:
        """Make it inside the running loop. It takes over the socket. `is_full` need not count those in `under_way`.

        `serves`: the kind of clients for log lines, "client" or "peer".
        """
        self.under_way: set[asyncio.Task[None]] = set()
        """Accepted clients that have no protocol yet."""
        self._loop = asyncio.get_running_loop()
        self._socket = listening
        self._is_tcp = listening.family != socket.AF_UNIX
        self._make_protocol = make_protocol
        self._is_full = is_full
        self._serves = serves
        self._tls: dict[str, Any] = {}
        if tls is not None:
            self._tls = {"ssl": tls, "ssl_handshake_timeout": handshake_timeout_s}
        self._pause_timer: asyncio.TimerHandle | None = None
        self._is_closed = False
        listening.setblocking(False)
        listening.listen(BACKLOG)
        self._loop.add_reader(listening.fileno(), self._accept)

    @property
    def address(self) -> Any:
        """The socket's address, as from `getsockname`."""
        return self._socket.getsockname()

    def close(self) -> None:
        """Accept no more clients. Connected ones stay; unfinished handshakes are dropped."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._pause_timer is not None:
            self._pause_timer.cancel()
        else:
            self._loop.remove_reader(self._socket.fileno())
        self._socket.close()
        if self._tls:
            # Without a handshake a client may have its protocol already. Then its socket belongs to the loop, which
            # would not notice if it were closed here.
            for task in self.under_way:
                task.cancel()

    def _accept(self) -> None:
        for _ in range(ACCEPTED_PER_ITERATION_MAX):
            if self._is_full():
                self._pause(REST_S)
                return
            try:
                client, address = self._socket.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno in _CLIENT_GONE:
                    continue
                if error.errno not in _OUT_OF_RESOURCES:
                    raise
                log.warning("cannot accept connections; retrying", extra={"error": error})
                self._pause(OUT_OF_DESCRIPTORS_REST_S)
                return
            task = self._loop.create_task(self._set_up_connection(client, address), name="client")
            self.under_way.add(task)
            task.add_done_callback(partial(self._end_set_up, client))

    def _end_set_up(self, client: socket.socket, task: asyncio.Task[None]) -> None:
        self.under_way.discard(task)
        if task.cancelled():  # possibly before its first line
            client.close()

    async def _set_up_connection(self, client: socket.socket, address: Any) -> None:
        try:
            client.setblocking(False)
            if self._is_tcp:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                keep_alive(client, KEEPALIVE_S)
            # The TLS context finds the socket of its handshake in this context variable.
            ACCEPTED.set(client)
            await self._loop.connect_accepted_socket(self._make_protocol, client, **self._tls)
        except OSError as error:
            # The client has gone, or its handshake failed; ssl.SSLError and TimeoutError are OSErrors.
            client.close()
            if self._tls:
                # The log samples these lines: per second a hundred, then one in a hundred.
                reason = handshake_error(error)
                fields = {"remote-addr": address_text(address), "server-name": "", "error": reason}
                # No warning for clients that only check the port, such as load balancers.
                level = logging.DEBUG if reason == "EOF" else logging.WARNING
                log.log(level, f"rejected connection on {self._serves} endpoint", extra=fields)

    def _pause(self, seconds: float) -> None:
        self._loop.remove_reader(self._socket.fileno())
        self._pause_timer = self._loop.call_later(seconds, self._resume)

    def _resume(self) -> None:
        self._pause_timer = None
        self._loop.add_reader(self._socket.fileno(), self._accept)
        self._accept()


def host_text(host: str) -> str:
    """An IP address as Go writes it: 10.0.0.1 for ::ffff:10.0.0.1, which a socket of both families reports."""
    return host[7:] if host.startswith("::ffff:") and "." in host else host


def address_text(address: Any) -> str:
    """A client's address as Go writes it."""
    if not isinstance(address, tuple):
        return str(address) if address else "@"
    host, port = host_text(address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
