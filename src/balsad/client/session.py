"""A session: a lease that is kept alive. Locks and elections belong to one, and end with it.

Source: etcd client/v3/concurrency/session.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from balsad.client.errors import LeaseExpiredError
from balsad.errors import LeaseNotFoundError, RequestError

if TYPE_CHECKING:
    from balsad.client.client import Client
    from balsad.client.lease import KeepAlive

TTL_S_DEFAULT: Final = 60
_RELEASE_TIMEOUT_S_DEFAULT: Final = 5.0
"""The timeout for releasing a lock or lease, if the client has none."""
QUICK_RELEASE_TIMEOUT_S: Final = 0.2
"""The same after an interrupt or a cancellation, which must not wait for a server."""


class Session:
    """Holds a lease while it is open: `async with client.session(ttl_s=10) as session`.

    The lease is lost when no server renewed it for `ttl_s`; all keys that belong to it are deleted then. After an
    outage, the client revokes a lost lease as soon as the cluster is back.
    """

    def __init__(self, client: Client, *, ttl_s: int = TTL_S_DEFAULT) -> None:
        self.client = client
        self.ttl_s = ttl_s
        self.lease_id = 0
        """If the lease was granted and is renewed elsewhere, the session only uses it."""
        self._kept: KeepAlive | None = None
        self._names_issued = 0
        self._tasks: set[Any] = set()

    async def open(self) -> Session:
        """Grant the lease and keep it alive."""
        self._kept = await self.client.lease.grant_kept(self.ttl_s)
        self._kept._is_revoked_if_lost = True
        self.lease_id = self._kept.id
        self._names_issued = 0
        return self

    @property
    def expired(self) -> bool:
        """Whether the lease was lost, or may be: no server renewed it in time."""
        return self._kept is not None and self._kept.is_over

    async def wait_expired(self) -> None:
        """Wait until the lease is lost."""
        if self._kept is not None:
            await self._kept.wait_ended()

    async def close(self) -> None:
        """Revoke the lease, which deletes its keys. If no server responds in time, the client keeps trying.

        Raises LeaseExpiredError if the lease was lost before.
        """
        await self._close(self.release_timeout_s)

    async def _close(self, within_s: float) -> None:
        was_lost = self.expired
        if self._kept is not None:
            if self._kept.is_foreign:
                return
            self._kept.stop()
        timeout_s = QUICK_RELEASE_TIMEOUT_S if was_lost else within_s
        is_gone = False
        try:
            await self.client.lease.revoke(self.lease_id, timeout=timeout_s, retry=True)
            is_gone = True
        except LeaseNotFoundError:
            is_gone = was_lost = True
        except RequestError:
            if not was_lost:
                raise
        finally:
            if not is_gone and not self.is_borrowed:
                self.client.lease._revoke_eventually(self.lease_id)
            tasks, self._tasks = self._tasks, set()
            for task in tasks:
                task.cancel()
        if was_lost:
            raise LeaseExpiredError

    async def close_quickly(self) -> None:
        """Like `close`, but without waiting for a slow server."""
        await self._close(QUICK_RELEASE_TIMEOUT_S)

    def abandon(self) -> None:
        """Stop renewing the lease and let it expire."""
        if self._kept is not None:
            self._kept.stop()

    async def __aenter__(self) -> Session:
        return await self.open()

    async def __aexit__(self, _kind: object = None, error: object = None, _trace: object = None) -> None:
        timeout_s = QUICK_RELEASE_TIMEOUT_S if is_interrupt(error) else self.release_timeout_s
        await end_block(self._close(timeout_s), error)

    # ---- for locks and elections

    @property
    def is_borrowed(self) -> bool:
        """Whether the lease is renewed elsewhere, so that this session cannot notice its expiry."""
        return self._kept is None

    @property
    def release_timeout_s(self) -> float:
        """The timeout for releasing a lock or revoking the lease."""
        timeout = self.client.channel.timeout_s
        return min(_RELEASE_TIMEOUT_S_DEFAULT if timeout is None else timeout, float(self.ttl_s))

    def next_name(self) -> bytes:
        """A key name that is unique within this session; the first is the one that Go's clients use."""
        number, self._names_issued = self._names_issued, self._names_issued + 1
        lease_id = lease_of(self)
        if not self.client._queues_like_etcd:
            lease_id &= (1 << 64) - 1  # unsigned, so that the name has no minus sign
        name = b"%x" % lease_id
        return b"%b-%d" % (name, number) if number else name

    def check(self) -> None:
        """Raises LeaseExpiredError if the lease was lost."""
        if self.expired:
            raise LeaseExpiredError

    def time_left(self, deadline: float | None, most_s: float = float("inf")) -> float | None:
        """The shortest of: the time until a deadline, the time until the lease expires, and `most_s`.

        None for a borrowed session.
        """
        if self._kept is None:
            return None
        now = self.client.loop.time()
        until_deadline_s = float("inf") if deadline is None else deadline - now
        return max(0.0, min(self._kept.ends_at - now, most_s, until_deadline_s))

    def run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` in the background for as long as the session is open."""
        task = self.client.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def is_interrupt(error: object) -> bool:
    """Whether the `error` that ended a `with` block is an interrupt or a cancellation, not an ordinary exception."""
    return error is not None and not isinstance(error, Exception)


def lease_of(session: Session) -> int:
    """The lease of an open session. Raises RuntimeError: without a lease, two programs would hold the same lock."""
    if not session.lease_id:
        raise RuntimeError("the session is not open: use it in a `with` block")
    return session.lease_id


async def end_block(closing: Awaitable[None], error: object) -> None:
    """Release what a `with` block held. An `error` raised by the block takes precedence over a failure to release."""
    try:
        await closing
    except RequestError:
        if error is None:
            raise
