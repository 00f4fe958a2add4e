"""Listening sockets. They are bound first, so that an address in use ends the start before it has any effect."""

from __future__ import annotations

import contextlib
import os
import socket
from typing import Any, Final

from balsad.base.go.errors import reason as reason_of
from balsad.server.config.server_config import StartError
from balsad.server.config.urls import listen_port

BACKLOG: Final = 65535
"""The kernel lowers this to net.core.somaxconn, which is what Go uses."""


def bind(address: str, *, is_unix: bool = False, reuse_port: bool = False) -> socket.socket:
    """A socket bound to `host:port`, or to a unix socket's path, which does not listen yet. Raises: StartError."""
    where: Any = address
    if is_unix:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(address)
        return _bind(socket.AF_UNIX, where)
    host, _, port = address.rpartition(":")
    host = host.strip("[]")
    try:
        number = listen_port(port)
        infos = socket.getaddrinfo(host or None, number, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except ValueError as error:
        raise StartError(str(error)) from None
    except OSError as error:
        raise StartError(f"listen tcp: lookup {host}: {reason_of(error)}") from None
    # The first address of `localhost` may be ::1, which clients of 127.0.0.1 cannot reach. Like Go, prefer IPv4.
    family, _, _, _, where = min(infos, key=lambda info: info[0] != socket.AF_INET)
    if where[0] in ("0.0.0.0", "::") and socket.has_dualstack_ipv6():
        # Like Go, listen on all addresses of both families.
        return _bind(socket.AF_INET6, where, reuse_port=reuse_port)
    return _bind(family, where, reuse_port=reuse_port)


def _bind(family: int, where: Any, *, reuse_port: bool = False) -> socket.socket:
    """Raises: StartError."""
    bound = socket.socket(family, socket.SOCK_STREAM)
    try:
        if family != socket.AF_UNIX:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if reuse_port:
                bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6 and where[0] in ("0.0.0.0", "::"):
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            bound.bind(("::", where[1]))
        else:
            bound.bind(where)
    except OSError as error:
        bound.close()
        raise _refusal(where, error) from None
    bound.setblocking(False)
    return bound


def listen(bound: socket.socket) -> socket.socket:
    """Begin to listen: clients can connect, and wait until they are served. Raises: StartError."""
    try:
        # Another server may have bound the same address, as long as neither listens.
        bound.listen(BACKLOG)
    except OSError as error:
        raise _refusal(bound.getsockname(), error) from None
    return bound


def _refusal(where: Any, error: OSError) -> StartError:
    """The StartError for an address, with the text of Go's net.Listen."""
    if isinstance(where, str):
        return StartError(f"listen unix {where}: bind: {reason_of(error)}")
    host = f"[{where[0]}]" if ":" in where[0] else where[0]
    return StartError(f"listen tcp {host}:{where[1]}: bind: {reason_of(error)}")
