"""The leasing session: the lease on a proxy's leasing keys, and a watch for release requests from other proxies.

    none --granted--> valid --renewed each third of its time--> valid
      ^---- gone, or members refuse the proxy its reads --------'

The proxy counts the TTL from the renewal request. The member starts counting later, so the proxy stops first.
Source: etcd client/v3/leasing kv.go monitorSession, client/v3/concurrency session.go.

A proxy may serve a key from its cache while it owns the key's leasing key, which is stored below the leasing prefix.
Another proxy writes to that leasing key to request its release (see `leasing_txns`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import Code, LeaseNotFoundError, NoLeaderError, RequestError
from balsad.server.observe.logs import get_logger
from balsad.server.transport.task_set import TaskSet

TTL_S: Final = 60
"""The time for which other proxies wait for the keys of one that was killed."""
ASK_S: Final = 5.0
"""Timeout of a request to a member."""
RETRY_S: Final = 1.0
REFUSED_S: Final = 10.0
"""Pause before the next attempt after members have refused the proxy, which has no user."""
CLOSE_S: Final = 2.0
"""Timeout for revoking the lease."""
_REFUSALS: Final = (Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED)
_log = get_logger(__name__)


class LeasingSession:
    """Calls `on_event` with events of leasing keys, and `on_end` when the lease is lost."""

    def __init__(
        self, client: Client, prefix: bytes, on_event: Callable[[Event], None], on_end: Callable[[], None]
    ) -> None:
        self.lease_id = 0
        """The lease of the current session, or 0 between sessions."""
        self.past: set[int] = set()
        """Leases of earlier sessions: their keys may still be there."""
        self._client = client
        self._prefix = prefix
        self._on_event = on_event
        self._on_end = on_end
        self._valid_until = 0.0
        self._check_requested = asyncio.Event()
        self._tasks = TaskSet()

    def start(self) -> None:
        self._tasks.start(self._run(), "leasing session")

    async def close(self) -> None:
        """Revoke the lease, so that other proxies need not wait for its end."""
        self._tasks.stop()
        await self._tasks.wait()

    @property
    def is_valid(self) -> bool:
        """Whether the lease cannot have expired yet, by the proxy's clock."""
        return self._client.loop.time() < self._valid_until

    def doubt(self) -> None:
        """Check now whether the lease still exists."""
        self._check_requested.set()

    async def _run(self) -> None:
        """Hold one session after another, until cancelled. An error that repeats is logged only once."""
        last_error = ""
        while True:
            pause_s = RETRY_S
            try:
                await self._hold()
                last_error = ""
            except RequestError as error:
                if _is_refusal(error):
                    pause_s = REFUSED_S
                if str(error) != last_error:
                    last_error = str(error)
                    _log.warning(
                        "failed to create a leasing session; forwarding reads to members", extra={"error": error}
                    )
            await asyncio.sleep(pause_s)

    async def _hold(self) -> None:
        """Run one session: grant a lease, renew it and watch the leasing keys, until the lease is lost.

        Raises: RequestError.
        """
        await self._check_reads()
        sent_at = self._client.loop.time()
        granted = await self._client.lease.grant(TTL_S, timeout=ASK_S)
        self.lease_id = granted.ID
        listening = asyncio.ensure_future(self._listen(granted.header.revision + 1))
        renewing = asyncio.ensure_future(self._renew())
        self._valid_until = sent_at + granted.TTL
        _log.info(
            "created a leasing session",
            extra={"lease": f"{granted.ID:x}", "prefix": self._prefix.decode("utf-8", "backslashreplace")},
        )
        try:
            done, _ = await asyncio.wait([listening, renewing], return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            self._valid_until = 0.0
            self.past.add(self.lease_id)
            self.lease_id = 0
            self._on_end()
            listening.cancel()
            renewing.cancel()
            with contextlib.suppress(RequestError):
                await self._client.lease.revoke(granted.ID, timeout=CLOSE_S)

    async def _listen(self, revision: int) -> None:
        """Report events from a revision on, until a member refuses. Raises: RequestError."""
        while True:
            watcher = self._client.watch.watch(self._prefix, prefix=True, revision=revision, progress_notify=True)
            try:
                async for response in watcher:
                    for event in response.events:
                        self._on_event(event)
                        revision = event.kv.mod_revision + 1
                    if not response.events:
                        revision = max(revision, response.header.revision + 1)
            except NoLeaderError:
                # Another member may have a leader.
                await asyncio.sleep(RETRY_S)
            finally:
                watcher.cancel()

    async def _renew(self) -> None:
        """Return when the lease is gone. Raises: RequestError if members refuse reads."""
        loop = self._client.loop
        pause_s = TTL_S / 3
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._check_requested.wait()
            self._check_requested.clear()
            sent_at = loop.time()
            try:
                response = await self._client.lease.keep_alive_once(self.lease_id, timeout=ASK_S)
                await self._check_reads()
            except LeaseNotFoundError:
                _log.warning("the leasing session's lease has expired")
                return
            except RequestError as error:
                if _is_refusal(error):
                    raise
                pause_s = RETRY_S
            else:
                self._valid_until = sent_at + response.TTL
                pause_s = response.TTL / 3

    async def _check_reads(self) -> None:
        """Check that reads need no user, as the proxy gives all clients the same responses.

        Raises: RequestError if they do.
        """
        await self._client.kv.get(self._prefix, prefix=True, limit=1, keys_only=True, timeout=ASK_S)


def _is_refusal(error: RequestError) -> bool:
    """Whether the error has one of the codes with which members reject a client that has no valid user."""
    return getattr(error, "status", error.code) in _REFUSALS
