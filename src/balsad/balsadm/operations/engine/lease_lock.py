"""The lock inside the cluster: a lease with a fixed ID. It writes no key, and expires with its holder.

    0x62616c73_00000000   the lock
    0x62616c73_TOKEN      the *claim*: granted after it, so that a resumed operation recognizes the lock as its own

A lease does not say who has granted it. So the lock counts as an operation's own while the claim with its token exists.
Between the two grants the lock is *unclaimed*, and only this object remembers that it has it.

The lock is unavailable without a quorum. Under an alarm it can be read and renewed, but not granted.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.host_lock import LockedError, Owner
from balsad.balsadm.survey.member_files.auth_and_leases import LOCK_ID
from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.errors import LeaseExistError, LeaseNotFoundError, RequestError

_WAIT_S_MAX: Final = 60
"""A lock with more time left than this, and than balsadm's own TTL, is reported instead of awaited."""
_SLACK_S: Final = 3.0
"""The remaining time is rounded, and an expired lease is revoked a moment later."""


class LeaseLock:
    """Each call opens its own connection, so it works in any thread and with certificates that were just replaced."""

    def __init__(self, cluster: ClusterClient, owner: Owner, predecessor: Owner | None = None) -> None:
        """`owner` identifies this operation. The claim of `predecessor`, if there is one, also counts as its own."""
        self._cluster = cluster
        self._own_id = LOCK_ID + owner.token
        self._own_ids = [LOCK_ID + known.token for known in (owner, predecessor) if known]
        self._unclaimed_until = 0.0
        """If the lock was granted but the lease that claims it was not: the time until which it cannot have expired."""

    @property
    def is_unclaimed(self) -> bool:
        """Whether an attempt has failed after it got the lock, which must then be released too."""
        return time.time() < self._unclaimed_until

    def await_free(self) -> None:
        """Wait for the lock of a dead holder to expire. Raises LockedError if it is renewed."""
        self._if_available(self._await_free)

    def take(self) -> bool:
        """Wait for the lock and take it. Returns False if no member can grant it. Raises LockedError if it is held."""
        return self._if_available(self._await_free, self._hold)

    def renew(self) -> None:
        """Take the lock again if it is gone, as in a restored cluster. Raises LockedError if it was taken over."""
        self._if_available(self._hold)

    def release(self) -> None:
        self._if_available(self._release)

    def _if_available(self, *actions: Callable[[Client], Coroutine[Any, Any, None]]) -> bool:
        """Run the actions in order on the first serving member on which none fails. False if there is none."""

        async def run(client: Client) -> None:
            await client.connect()
            for action in actions:
                await action(client)

        with self._cluster.reconnected() as cluster:
            for endpoint in cluster.serving(cluster.client.endpoints):
                with suppress(RequestError):
                    cluster.at(endpoint, run)
                    return True
        return False

    async def _remaining_s(self, client: Client, lease_id: int) -> int:
        """Negative if the lease has expired or does not exist."""
        return (await client.lease.time_to_live(lease_id, timeout=self._cluster.timeout_s)).TTL

    async def _is_own(self, client: Client) -> bool:
        """Whether this operation holds the lock: it has just been granted it, or one of its claims is alive."""
        if self.is_unclaimed:
            return True
        return max([await self._remaining_s(client, lease_id) for lease_id in self._own_ids]) >= 0

    async def _await_free(self, client: Client) -> None:
        """Return once the lock is absent or our own. Raises LockedError if its holder proves to be alive."""
        previous_s = await self._remaining_s(client, LOCK_ID)
        if previous_s < 0 or await self._is_own(client):
            return
        if previous_s > max(_WAIT_S_MAX, TIMING.lock_ttl_s):
            raise LockedError("lock-lease-too-long", lease=f"{LOCK_ID:x}", seconds=previous_s)
        self._cluster.announce_wait("lock", previous_s)
        expires_at = time.monotonic() + previous_s + _SLACK_S
        while (remaining_s := await self._remaining_s(client, LOCK_ID)) >= 0:
            # The remaining time has risen, or the expiry has moved: the holder has renewed the lock.
            if remaining_s > previous_s or time.monotonic() + remaining_s > expires_at:
                raise LockedError("cluster-locked")
            previous_s = remaining_s
            await sleep(client.loop, TIMING.poll_s)

    async def _hold(self, client: Client) -> None:
        """Grant the lock unless it is our own, then renew the claim and the lock, granting either if missing."""
        ttl_s, timeout_s = math.ceil(TIMING.lock_ttl_s), self._cluster.timeout_s
        if not await self._is_own(client):
            requested_at = time.time()
            try:
                await client.lease.grant(ttl_s, LOCK_ID, timeout=timeout_s, retry=True)
            except LeaseExistError as error:
                raise LockedError("cluster-locked") from error
            self._unclaimed_until = requested_at + ttl_s
        # In this order, the lock never expires before the lease that claims it.
        for lease_id in (self._own_id, LOCK_ID):
            try:
                await client.lease.keep_alive_once(lease_id, timeout=timeout_s)
            except LeaseNotFoundError:
                await client.lease.grant(ttl_s, lease_id, timeout=timeout_s, retry=True)
            self._unclaimed_until = 0.0

    async def _release(self, client: Client) -> None:
        """Revoke the claims and then the lock, unless another operation has it."""
        if await self._is_own(client):
            for lease_id in (*self._own_ids, LOCK_ID):
                with suppress(LeaseNotFoundError):
                    # A repeated revocation of the lock could end that of its next holder.
                    await client.lease.revoke(lease_id, timeout=self._cluster.timeout_s, retry=lease_id != LOCK_ID)
        self._unclaimed_until = 0.0
