"""A distributed lock: one holder at a time, and waiters acquire it in FIFO order across tasks, threads and hosts.

Source: etcd client/v3/concurrency/mutex.go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.client.errors import LeaseExpiredError
from balsad.client.kv import Key, compare, to_bytes
from balsad.client.lock_queue import QueueEntry
from balsad.client.messages import Compare, ResponseHeader
from balsad.client.session import QUICK_RELEASE_TIMEOUT_S, is_interrupt
from balsad.errors import RequestError

if TYPE_CHECKING:
    from balsad.client.client import Client
    from balsad.client.session import Session


class Lock:
    """`async with client.lock(session, "name") as lock`: held from the beginning of the block to its end.

    Like Python's own locks it can be shared by tasks or threads, and is not reentrant.

    It is lost with its session, when no server renewed that in time. Then `is_held` is False, and the end of the block
    raises LeaseExpiredError. A process can be suspended at any moment, so make protected writes conditional:

        await client.kv.txn([lock.fence], [put_request("report", "mine")])

    `revision` grows with each holder: it is the fencing token for stores other than etcd.
    """

    def __init__(self, session: Session, name: Key) -> None:
        self.key = b""
        self.revision = -1
        self.header = ResponseHeader()
        self._session = session
        self._prefix = to_bytes(name) + b"/"
        self._entry: QueueEntry | None = None

    @property
    def is_held(self) -> bool:
        """Whether the lock is held, as far as this client knows."""
        return self._entry is not None and self._entry.is_kept

    @property
    def fence(self) -> Compare:
        """The condition of a transaction that succeeds only while the lock is held."""
        return compare(self.key or b"\0", "create_revision", "=", self.revision)

    async def acquire(self, *, blocking: bool = True) -> bool:
        """Wait for the lock. With `blocking=False`, return False if another client holds it or waits for it.

        Raises LeaseExpiredError when the session is lost meanwhile, CallTimeoutError when no server responds.
        """
        entry = QueueEntry(self._session, self._prefix)
        try:
            first = await entry.join()
            is_first = first is not None and first.create_revision == entry.revision
            if not is_first:
                if not blocking and await entry.is_waiting():
                    await entry.leave()
                    return False
                await entry.wait()
        except BaseException:
            await entry.leave_quietly()
            raise
        entry.watch_own_key()
        self._entry, self.key, self.revision, self.header = entry, entry.key, entry.revision, entry.header
        return True

    async def wait_lost(self, *, timeout: float | None = None) -> None:
        """Return once the lock is not held: its session expired, its key was deleted, or it was released.

        Raises CallTimeoutError if it is still held after `timeout` seconds.
        """
        if self._entry is not None:
            await self._entry.wait_lost(timeout)

    async def release(self) -> None:
        """Release the lock. If no server responds, the session retries in the background."""
        await self._release(None)

    async def _release(self, within_s: float | None) -> bool:
        """Release the lock. Returns whether it was held until now."""
        entry, self._entry = self._entry, None
        self.key, self.revision = b"\0", -1
        return entry is not None and await entry.leave(within_s=within_s)

    async def __aenter__(self) -> Lock:
        await self.acquire()
        return self

    async def __aexit__(self, _kind: object = None, error: object = None, _trace: object = None) -> None:
        was_released = self._entry is None
        try:
            was_held = await self._release(QUICK_RELEASE_TIMEOUT_S if is_interrupt(error) else None)
        except RequestError:
            if error is None:
                raise
            return
        if error is None and not was_held and not was_released:
            raise LeaseExpiredError


class OwnLock(Lock):
    """A lock for which the caller supplied no session: it shares one with the client's other such locks."""

    def __init__(self, client: Client, name: Key, ttl_s: int) -> None:
        super().__init__(client.session(ttl_s=ttl_s), name)
        self._client = client

    async def acquire(self, *, blocking: bool = True) -> bool:
        while True:
            self._session = await self._client._shared_session(self._session.ttl_s)
            try:
                return await super().acquire(blocking=blocking)
            except LeaseExpiredError:
                continue  # The lock was not held yet, so queue again, with a new session if this one is lost.
