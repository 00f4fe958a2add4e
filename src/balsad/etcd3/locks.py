"""Locks compatible with python-etcd3: a leased key under /locks/ whose value identifies the holder.

The holder keeps a lock for `ttl` seconds, and calls `refresh` for more. `balsad.client` has locks that renew
themselves and know when they are lost; programs with python-etcd3 do not see those.
"""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Final

from balsad.client.loops import monotonic
from balsad.client.messages import WatchCreateRequest
from balsad.etcd3 import exceptions

if TYPE_CHECKING:
    from balsad.client.messages import LeaseKeepAliveResponse
    from balsad.etcd3.client import Etcd3Client
    from balsad.etcd3.leases import Lease

LOCK_PREFIX: Final = "/locks/"
_WATCH_S: Final = 1.0


class Lock:
    """`with client.lock("name", ttl=20) as lock`."""

    lock_prefix = LOCK_PREFIX

    def __init__(self, name: str, ttl: int = 60, etcd_client: Etcd3Client | None = None) -> None:
        if etcd_client is None:
            raise ValueError("a lock needs a client: use client.lock(name)")
        self.name = name
        self.ttl = ttl
        self.etcd_client = etcd_client
        self.key = self.lock_prefix + name
        self.lease: Lease | None = None
        self.uuid = uuid.uuid1().bytes

    def acquire(self, timeout: float | None = 10) -> bool:
        """Acquire the lock; returns False after `timeout` seconds. None waits indefinitely."""
        client = self.etcd_client
        ends_at = None if timeout is None else monotonic() + timeout
        while True:
            lease = client.lease(self.ttl)
            is_ours, responses = client.transaction(
                compare=[client.transactions.create(self.key) == 0],
                success=[client.transactions.put(self.key, self.uuid, lease=lease)],
                failure=[client.transactions.get(self.key)],
            )
            if is_ours:
                self.lease = lease
                return True
            lease.revoke()
            if ends_at is not None and monotonic() >= ends_at:
                return False
            _holder_uuid, held = responses[0][0]  # the one key that the failure branch has read
            self._wait_for_deletion(held.mod_revision, ends_at)

    def _wait_for_deletion(self, revision: int, ends_at: float | None) -> None:
        """Wait until the holder's key of this revision may be gone, or the time is up.

        A running watch would outlast its server, so it is started again every second, which raises without one.
        """
        while (left_s := _WATCH_S if ends_at is None else min(_WATCH_S, ends_at - monotonic())) > 0:
            try:
                self.etcd_client.watch_once_response(
                    self.key, left_s, start_revision=revision + 1, filters=[WatchCreateRequest.NOPUT]
                )
            except exceptions.WatchTimedOut:
                continue
            except exceptions.RevisionCompactedError:
                pass
            return

    def release(self) -> bool:
        """Release the lock. Returns whether it was held until now."""
        client = self.etcd_client
        was_ours, _ = client.transaction(
            compare=[client.transactions.value(self.key) == self.uuid],
            success=[client.transactions.delete(self.key)],
            failure=[],
        )
        return was_ours

    def refresh(self) -> list[LeaseKeepAliveResponse]:
        """Keep it for another `ttl` seconds."""
        if self.lease is None:
            raise ValueError("the lock was not acquired yet")
        return self.lease.refresh()

    def is_acquired(self) -> bool:
        """Whether this client holds the lock, according to the server."""
        return self.etcd_client.get(self.key)[0] == self.uuid

    def __enter__(self) -> Lock:
        # python-etcd3 enters the block after 10 s without the lock.
        self.acquire(timeout=None)
        return self

    def __exit__(self, *_exc: object) -> None:
        self.release()
