"""The archiver's lists of all leases. A watch reports neither grants nor revocations, so it polls for them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from balsad.balsadm.backup.formats.segment import LeaseList
from balsad.balsadm.cluster.members import run_concurrently
from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.errors import RequestError

LISTED_LEASES_MAX: Final = 1000
"""etcd sends all leases in one response, and each segment repeats them."""
_PENDING_MAX: Final = 100
_REQUESTS_AT_ONCE: Final = 100
_PAUSE_S: Final = 10.0
_LOOKUP_S: Final = 0.3
"""How long one poll may request TTLs, because a segment waits for it. The next poll continues."""


class LeaseLister:
    """Keeps lists until a segment takes them. Of a run of equal lists, it keeps the first and the last."""

    def __init__(self, now_ms: Callable[[], int], timeout_s: float) -> None:
        self.has_leases = False
        self._now_ms = now_ms
        self._timeout_s = timeout_s
        self._pending: deque[LeaseList] = deque(maxlen=_PENDING_MAX)
        self._ttls: dict[int, int] = {}
        self._is_polling = False
        self._due_s = 0.0

    async def poll(self, member: Client, revision: int, is_same_history: Callable[[], bool]) -> None:
        """List the leases, unless polling is paused. `revision` is one that the member has already reached.

        The list is dropped unless `is_same_history` confirms that the cluster was not restored meanwhile.
        """
        while self._is_polling:
            await sleep(member.loop, 0.005)
        if member.loop.time() < self._due_s:
            return
        self._is_polling = True
        try:
            listed = await self._read(member, revision)
        except RequestError:  # The watch reports a failing member, and does not depend on the lists.
            self._pause(member, _PAUSE_S)
            return
        finally:
            self._is_polling = False
        if listed is not None and is_same_history():
            pending = self._pending
            if len(pending) > 1 and pending[-2].ttls == pending[-1].ttls == listed.ttls:
                pending.pop()
            pending.append(listed)

    def take(self, revision: int) -> list[LeaseList]:
        """Remove and return the lists up to a revision."""
        taken = []
        while self._pending and self._pending[0].last <= revision:
            taken.append(self._pending.popleft())
        return taken

    async def _read(self, member: Client, revision: int) -> LeaseList | None:
        """List the leases and request the unknown TTLs. Returns None if there are too many, or a TTL is missing."""
        response = await member.lease.list(timeout=self._timeout_s)
        self.has_leases = bool(response.leases)
        time_ms, deadline_s = self._now_ms(), member.loop.time() + _LOOKUP_S
        if len(response.leases) > LISTED_LEASES_MAX:
            self._pause(member, _PAUSE_S * len(response.leases) / LISTED_LEASES_MAX)
            return None
        leases = {lease.ID for lease in response.leases}
        self._ttls = {lease: ttl_s for lease, ttl_s in self._ttls.items() if lease in leases}
        new = list(leases - self._ttls.keys())
        for start in range(0, len(new), _REQUESTS_AT_ONCE):
            if start and member.loop.time() > deadline_s:
                return None
            lookups = (self._look_up(member, lease) for lease in new[start : start + _REQUESTS_AT_ONCE])
            if not all(await run_concurrently(member, lookups)):
                return None
        return LeaseList(revision, max(revision, response.header.revision), time_ms, dict(self._ttls))

    async def _look_up(self, member: Client, lease: int) -> bool:
        """Returns whether the request succeeded."""
        try:
            granted = (await member.lease.time_to_live(lease, timeout=self._timeout_s)).grantedTTL
        except RequestError:
            return False
        if granted > 0:  # Otherwise the lease has ended already.
            self._ttls[lease] = granted
        return True

    def _pause(self, member: Client, pause_s: float) -> None:
        self._due_s = member.loop.time() + pause_s
        self._ttls.clear()  # An ID may be granted again meanwhile.
