"""Client budget: one memory limit for waiting requests, partial requests and unsent responses on all client ports.

Waiting requests have their own, lower limit (core/log/waiting.py), so that connections that do not read cannot block
writes. When the total exceeds the budget, the connections that hold the most bytes are closed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Protocol

from balsad.server.observe.limit_log import Limit, LimitLog
from balsad.server.transport.protocols import Connection


class Holder(Protocol):
    """A server whose connections hold partial requests and unsent responses."""

    @property
    def held_bytes(self) -> int: ...

    @property
    def connections(self) -> Iterable[Connection]: ...


class ClientBudget:
    """The budget that the servers of one member share."""

    def __init__(self, limit_bytes: int, limit_log: LimitLog) -> None:
        self.limit_bytes = limit_bytes
        self.limit_log = limit_log
        self.servers: list[Holder] = []
        self._waiting_bytes: Callable[[], int] = lambda: 0
        self._waiting_bytes_max = 0

    def include_waiting(self, waiting_bytes: Callable[[], int], bytes_max: int) -> None:
        """Charge the memory of waiting requests, which is at most `bytes_max`, to this budget."""
        self._waiting_bytes = waiting_bytes
        self._waiting_bytes_max = min(bytes_max, self.limit_bytes // 2)

    @property
    def held_bytes(self) -> int:
        """Bytes of partial requests and unsent responses."""
        total = 0
        for server in self.servers:
            total += server.held_bytes
        return total

    def enforce(self) -> None:
        """Close the connections that hold the most bytes until the total is within the budget."""
        held = self.held_bytes
        if held <= self.limit_bytes - self._waiting_bytes_max:
            return
        allowed = self.limit_bytes - min(self._waiting_bytes(), self._waiting_bytes_max)
        if held <= allowed:
            return
        connections = [connection for server in self.servers for connection in server.connections]
        for connection in sorted(connections, key=lambda candidate: candidate.held_bytes, reverse=True):
            if self.held_bytes <= allowed or not connection.held_bytes:
                break
            self.limit_log.exceeded(Limit.CLIENT_BUDGET, self.limit_bytes, connection.peer_address)
            connection.abort()
