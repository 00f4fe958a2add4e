"""The archiver's lists of all leases. A watch reports neither grants nor revocations, so it polls for them.

The *archiver* stores a cluster's changes in files called segments. It calls `poll` while it watches, and `take` when it
closes a segment. A `LeaseList` has the granted TTL of each lease at one time, when the cluster had a revision from its
`first` to its `last`. A restore uses these lists to give a point in time the right leases.
"""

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
"""With more leases no list is kept, because etcd sends all in one response, and each segment would repeat them."""
_PENDING_MAX: Final = 100
_REQUESTS_AT_ONCE: Final = 100
_PAUSE_S: Final = 10.0
_LOOKUP_S: Final = 0.3
"""How long one poll may request TTLs, because a segment waits for it. The next poll continues."""


class LeaseLister:
    """Polls for lists, and keeps them until a segment takes them."""

    def __init__(self, now_ms: Callable[[], int], timeout_s: float) -> None:
        self.has_leases = False
        """Whether the last response had any lease."""
        self._now_ms = now_ms
        self._timeout_s = timeout_s
        self._pending: deque[LeaseList] = deque(maxlen=_PENDING_MAX)  # the oldest first
        self._ttls: dict[int, int] = {}  # the granted TTLs by lease ID, so that each is requested only once
        self._is_polling = False
        self._due_s = 0.0  # the event loop's time until which polling is paused

    async def poll(self, member: Client, revision: int, is_same_history: Callable[[], bool]) -> None:
        """List the leases, unless polling is paused. `revision` is one that the member has already reached.

        The list is dropped unless `is_same_history` confirms that the cluster was not restored meanwhile.
        """
        while self._is_polling:  # another task is polling, so wait for it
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
            # Of consecutive equal lists, keep only the first and the last: the new one replaces the previous last.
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
            # The more leases there are, the longer the pause before the next attempt.
            self._pause(member, _PAUSE_S * len(response.leases) / LISTED_LEASES_MAX)
            return None
        leases = {lease.ID for lease in response.leases}
        self._ttls = {lease: ttl_s for lease, ttl_s in self._ttls.items() if lease in leases}
        new = list(leases - self._ttls.keys())
        for start in range(0, len(new), _REQUESTS_AT_ONCE):
            if start and member.loop.time() > deadline_s:  # the first group is always requested
                return None
            lookups = (self._look_up(member, lease) for lease in new[start : start + _REQUESTS_AT_ONCE])
            if not all(await run_concurrently(member, lookups)):
                return None
        return LeaseList(revision, max(revision, response.header.revision), time_ms, dict(self._ttls))

    async def _look_up(self, member: Client, lease: int) -> bool:
        """Request a lease's granted TTL, and store it in `_ttls`. Returns whether the request succeeded."""
        try:
            granted = (await member.lease.time_to_live(lease, timeout=self._timeout_s)).grantedTTL
        except RequestError:
            return False
        if granted > 0:  # Otherwise the lease has ended already.
            self._ttls[lease] = granted
        return True

    def _pause(self, member: Client, pause_s: float) -> None:
        """Skip all polls for this long, and forget the TTLs."""
        self._due_s = member.loop.time() + pause_s
        self._ttls.clear()  # An ID may be granted again meanwhile.
