"""Remembers the addresses at which no server responds, so that a repair waits for each of them only once.

A rebuild asks all members a dozen times whether they serve. A host that is switched off lets each question time out,
and so does an etcd that was started without a quorum: it listens, but reads no request. Here a thread takes over the
first question that is slow, and keeps it open. Later ones wait for its outcome, and then fail at once.

    unknown --a slow connection--> watched --no response within the limit--> silent
       ^                              |                                        |
       +------------------------------+-- a response, a refusal or a reset ----+

Nothing is assumed from the past: an address is silent only while that question is still unanswered. A server that
begins to serve answers it, and one that is stopped or restarted resets it. A host that returns is noticed within
`_ATTEMPT_S`.

The limit is long enough for an election. It is only `_ATTEMPT_S` if the peer ports show that none can succeed.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.cluster.peer_ports import VERSION_REQUEST, Address, is_quorum_impossible

_SLOW_S: Final = 0.25
"""A server that responds within this time causes no further connection."""
_ATTEMPT_S: Final = 1.0
RESPONSE_S: Final = 3.0
"""How long a probe waits for a server."""


class NoResponseError(TimeoutError):
    """The server accepts connections, and has left a request unanswered beyond the limit."""

    def __init__(self) -> None:
        super().__init__("it accepts connections, but no request")


@dataclass(slots=True)
class _Watch:
    """One open question to an address: when it began, and whether the TCP connection was accepted."""

    since: float
    is_accepted: bool = False
    lacks_quorum: bool = False


class SilentAddresses:
    """The watched addresses of one command. routes.py consults it before each direct connection."""

    def __init__(self) -> None:
        self.expects_lost_hosts = False
        """Whether the operator has declared hosts lost. One attempt to connect is then enough."""
        self.client_addresses: Sequence[Address] = ()
        self.voters: Sequence[Sequence[Address]] = ()
        """The peer addresses of each voter of the cluster that has these client addresses, as far as they are known."""
        self._watches: dict[tuple[str, int], _Watch] = {}
        self._is_closed = False

    def is_watched(self, host: str, port: int) -> bool:
        return (host, port) in self._watches

    def is_unreachable(self, host: str, port: int) -> bool:
        """Whether the address is silent, and does not even accept a connection."""
        watch = self._find(host, port)
        limit_s = _ATTEMPT_S if self.expects_lost_hosts else RESPONSE_S
        return watch is not None and not watch.is_accepted and time.monotonic() - watch.since > limit_s

    def require_not_silent(self, host: str, port: int) -> None:
        """Raise OSError if the address accepts no connection, or NoResponseError if it responds to no request."""
        if self.is_unreachable(host, port):
            raise OSError(errno.EHOSTUNREACH, os.strerror(errno.EHOSTUNREACH))
        watch = self._find(host, port)
        if watch and time.monotonic() - watch.since > (_ATTEMPT_S if watch.lacks_quorum else RESPONSE_S):
            raise NoResponseError

    def watch_if_slow(self, host: str, port: int, has_reacted: Callable[[], bool]) -> None:
        """Start watching the address unless the caller's new connection `has_reacted` within _SLOW_S."""
        arguments = (host, port), _Watch(time.monotonic()), has_reacted
        threading.Thread(target=self._watch, args=arguments, name="silence", daemon=True).start()

    def close(self) -> None:
        self._is_closed = True

    def _find(self, host: str, port: int) -> _Watch | None:
        """Watches are kept by IP address. A name counts only if it has a single one."""
        if all(port != watched_port for _, watched_port in list(self._watches)):
            return None
        try:
            (address,) = {found[4][0] for found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)}
        except (OSError, ValueError):
            return None
        return self._watches.get((str(address), port))

    def _watch(self, address: tuple[str, int], watch: _Watch, has_reacted: Callable[[], bool]) -> None:
        """In a thread: if the caller's connection is slow, keep a request open until the server reacts.

        The address is in `_watches` for that time. Only one thread watches each address.
        """
        time.sleep(_SLOW_S)
        if has_reacted() or self._watches.setdefault(address, watch) is not watch:
            return
        with suppress(OSError):  # a refusal or a reset is a reaction
            if (connection := self._connect(address)) is not None:
                with connection:
                    watch.is_accepted = True
                    threading.Thread(target=self._ask_peers, args=[watch], name="peers", daemon=True).start()
                    self._await_reaction(connection)
        del self._watches[address]

    def _ask_peers(self, watch: _Watch) -> None:
        """If the watched address is a member's, ask the peer ports whether a quorum is impossible."""
        if any(self._find(*address) is watch for address in self.client_addresses):
            watch.lacks_quorum = is_quorum_impossible(self.voters, expects_lost_hosts=self.expects_lost_hosts)

    def _connect(self, address: tuple[str, int]) -> socket.socket | None:
        """Keep trying until the command ends. Raises ConnectionError."""
        while not self._is_closed:
            deadline = time.monotonic() + _ATTEMPT_S
            try:
                return socket.create_connection(address, _ATTEMPT_S)
            except ConnectionError:
                raise
            except OSError:  # a router may report the failure sooner
                time.sleep(max(0.0, deadline - time.monotonic()))
        return None

    def _await_reaction(self, connection: socket.socket) -> None:
        """Send a request, and block until the server responds or closes, or the command ends."""
        # A host that reboots meanwhile resets the connection only when it gets a packet.
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        with suppress(AttributeError):  # macOS lacks it
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        connection.sendall(VERSION_REQUEST)
        readable = select.poll()
        readable.register(connection, select.POLLIN)
        while not self._is_closed and not readable.poll(1000 * _SLOW_S):
            pass
