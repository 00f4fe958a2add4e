"""Closes streams that require a leader (`hasleader`) when this member has had no leader for too long.

The interceptor refuses new ones without a leader. An open stream on a disconnected member would stay silent for ever.
So it is closed after three election timeouts without a leader, and the client switches to another member.

Source: etcd server/etcdserver/api/v3rpc/interceptor.go (monitorLeader).
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from balsad.errors import NoLeaderError

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import StreamHandler

# Number of checks without a leader, an election timeout apart, after which the streams end.
CHECKS: Final = 3
# Closed streams are dropped at each check, and when the list has doubled since and has at least this length.
FORGET_AT: Final = 1024


class LeaderRequiredStreams:
    def __init__(self, driver: Driver, election_timeout_s: float) -> None:
        self._driver = driver
        self._interval_s = election_timeout_s
        self._streams: list[tuple[Call, StreamHandler]] = []
        self._forget_at = FORGET_AT
        self._checks_without_leader = 0
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._streams)

    def add(self, call: Call, handler: StreamHandler) -> None:
        self._streams.append((call, handler))
        if len(self._streams) >= self._forget_at:
            self._forget_closed()
        if self._timer is None:
            self._arm()

    def _arm(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._interval_s, self.poll)

    def _forget_closed(self) -> None:
        self._streams = [(call, handler) for call, handler in self._streams if not call.closed]
        self._forget_at = max(FORGET_AT, 2 * len(self._streams))

    def poll(self) -> None:
        """Check for a leader. Repeated after an election timeout while there are streams."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._driver.leader == 0:
            self._checks_without_leader += 1
        else:
            self._checks_without_leader = 0
        self._forget_closed()
        if self._checks_without_leader >= CHECKS:
            streams, self._streams = self._streams, []
            refusal = NoLeaderError()
            for call, handler in streams:
                call.fail(refusal.code, refusal.text)
                handler.on_cancel()
        if self._streams:
            self._arm()
        else:
            self._checks_without_leader = 0
