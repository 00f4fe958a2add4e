"""The TTLs of new leases. A watch reports only lease IDs, but a restored key must expire as the original would."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final

from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.errors import RequestError

_REQUESTS_AT_ONCE: Final = 50
_POLL_S: Final = 0.01


class LeaseLookup:
    """Requests TTLs in the background. A request that fails is repeated on the next call of `request`."""

    def __init__(self, timeout_s: float) -> None:
        self.ttls: dict[int, int] = {}
        """Results that are not in a segment yet. The caller empties it."""
        self._timeout_s = timeout_s
        self._pending: deque[int] = deque()
        self._workers = 0

    def request(self, member: Client, leases: Iterable[int] = ()) -> None:
        self._pending.extend(leases)
        while self._workers < min(_REQUESTS_AT_ONCE, len(self._pending)):
            self._workers += 1
            member.loop.create_task(self._work(member))

    async def wait(self, member: Client) -> None:
        """Wait until each TTL that was requested so far has arrived, or its request has failed."""
        self.request(member)
        while self._workers:
            await sleep(member.loop, _POLL_S)

    async def _work(self, member: Client) -> None:
        try:
            while self._pending:
                lease = self._pending.popleft()
                try:
                    granted = (await member.lease.time_to_live(lease, timeout=self._timeout_s)).grantedTTL
                except RequestError:
                    self._pending.append(lease)
                    return
                if granted > 0:  # Otherwise the lease has ended already.
                    self.ttls[lease] = granted
        finally:
            self._workers -= 1
