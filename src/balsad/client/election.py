"""An election: candidates with values, one of them leads. Source: etcd client/v3/concurrency/election.go."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Final

from balsad.client.closing import ClosingAsyncIterator
from balsad.client.errors import ClientClosedError, ClusterReplacedError
from balsad.client.kv import Key, compare, delete_request, put_request, to_bytes
from balsad.client.lock_queue import QueueEntry, is_queued, oldest
from balsad.client.loops import sleep
from balsad.client.messages import Compare, Event, KeyValue, RangeResponse, ResponseHeader
from balsad.client.watch import wait_readable
from balsad.errors import CompactedError, FutureRevError, NoLeaderError, UnknownError

if TYPE_CHECKING:
    from balsad.client.client import Client
    from balsad.client.session import Session


_PAUSE_S: Final = 0.2


class NotLeaderInElectionError(UnknownError):
    """`proclaim` was called by a candidate that is not the leader."""

    message = "election: not leader"


class Election:
    """A candidate in the election `name`, for as long as its session lives."""

    def __init__(self, session: Session, name: Key) -> None:
        self.key = b""
        self.revision = 0
        self.header = ResponseHeader()
        self._session = session
        self._prefix = to_bytes(name) + b"/"
        self._entry: QueueEntry | None = None
        self._leads = False

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is the leader, as far as this client knows."""
        return self._leads and self._entry is not None and self._entry.is_kept

    @property
    def fence(self) -> Compare:
        """A transaction condition that holds only while this candidate is the leader or is still campaigning."""
        return compare(self.key or b"\0", "create_revision", "=", self.revision or -1)

    async def campaign(self, value: Key) -> None:
        """Wait until this candidate leads, with this value. Raises LeaseExpiredError as soon as the session is lost."""
        entry = self._entry
        if entry is None:
            entry = self._entry = QueueEntry(self._session, self._prefix)
        self.key = entry.key
        try:
            await entry.join(value)
            self.revision, header = entry.revision, entry.header
            if entry.value != to_bytes(value):
                await self.proclaim(value)
            await entry.wait()
        except BaseException:
            self.key, self._entry, self._leads = b"", None, False
            await entry.leave_quietly()
            raise
        self._leads = True
        entry.watch_own_key()
        self.header = header

    async def wait_lost(self, *, timeout: float | None = None) -> None:
        """Return once this candidate is not the leader: its session expired, its key was deleted, or it resigned.

        Raises CallTimeoutError if it is still the leader after `timeout` seconds.
        """
        if self._leads and self._entry is not None:
            await self._entry.wait_lost(timeout)

    async def proclaim(self, value: Key) -> None:
        """Change the leader's value. Raises NotLeaderInElectionError."""
        if not self.key:
            raise NotLeaderInElectionError
        response = await self._session.client.kv.txn(
            [compare(self.key, "create_revision", "=", self.revision)],
            [put_request(self.key, value, lease=self._session.lease_id)],
        )
        if not response.succeeded:
            self.key, self._leads = b"", False
            raise NotLeaderInElectionError
        self.header = response.header

    async def resign(self) -> None:
        """Give up the leadership or candidacy. If no server responds, the session retries in the background."""
        entry, self._entry, self._leads = self._entry, None, False
        if entry is not None:
            self.key = b""
            await entry.leave()
            self.header = entry.header
        elif self.key:
            # The server's election service has set `key` and `revision`, to resign a campaign of an earlier call.
            key, self.key = self.key, b""
            response = await self._session.client.kv.txn(
                [compare(key, "create_revision", "=", self.revision)], [delete_request(key)]
            )
            self.header = response.header

    async def leader(self) -> KeyValue | None:
        """The key and value of the present leader, if there is one."""
        kvs = (await oldest(self._session.client, self._prefix)).kvs
        return kvs[0] if kvs else None

    def observe(self) -> ClosingAsyncIterator[RangeResponse]:
        """Every leader, and every value a leader proclaims, from the present one on."""
        client = self._session.client
        prefetched: list[RangeResponse] = []

        async def begin() -> None:
            if await wait_readable(client.kv, self._prefix):
                prefetched.append(await oldest(client, self._prefix, timeout=float("inf")))

        return ClosingAsyncIterator(observe(client, self._prefix[:-1], prefetched), begin)


async def observe(
    client: Client, name: Key, prefetched: list[RangeResponse] | None = None
) -> AsyncGenerator[RangeResponse, None]:
    """Every leader of the election `name`, and every value one proclaims, from the present or `prefetched` one on."""
    prefix = to_bytes(name) + b"/"
    last_yielded = b"", 0  # key and mod revision
    resigned_at = 0  # the revision that deleted the last leader's key; 0 reads the present leader instead
    while True:
        revision, resigned_at = resigned_at, 0
        try:
            response = prefetched.pop() if prefetched else await _oldest_at(client, prefix, revision)
            if response.kvs:
                header, leader = response.header, response.kvs[0]
            else:
                header, leader = await _first_put(client, prefix, response.header.revision)
        except (ClusterReplacedError, CompactedError, FutureRevError):
            continue
        # After a broken watch, the same leader and value may be read again.
        if (leader.key, leader.mod_revision) != last_yielded:
            last_yielded = leader.key, leader.mod_revision
            yield RangeResponse(header=header, kvs=[leader])
        watcher = client.watch.watch(leader.key, revision=header.revision + 1)
        try:
            async for update in watcher:
                for event in update.events:
                    if event.type == Event.DELETE:
                        resigned_at = event.kv.mod_revision
                        break
                    last_yielded = event.kv.key, event.kv.mod_revision
                    yield RangeResponse(header=update.header, kvs=[event.kv], more=response.more, count=response.count)
                if resigned_at:
                    break
        except (ClusterReplacedError, CompactedError, NoLeaderError):
            await sleep(client.loop, _PAUSE_S)
        finally:
            watcher.cancel()


async def _oldest_at(client: Client, prefix: bytes, revision: int) -> RangeResponse:
    """The leader at a revision (0: now). The present one may have succeeded others that led only briefly."""
    response = await oldest(client, prefix, revision=revision, timeout=float("inf"))
    response.header.revision = revision or response.header.revision
    return response


async def _first_put(client: Client, prefix: bytes, revision: int) -> tuple[ResponseHeader, KeyValue]:
    """Wait for the first candidate after `revision`, at which the election had none."""
    watcher = client.watch.watch(prefix, prefix=True, revision=revision + 1, require_leader=False)
    try:
        async for update in watcher:
            for event in update.events:
                if event.type == Event.PUT and is_queued(client, prefix, event.kv):
                    header = update.header
                    header.revision = event.kv.mod_revision
                    return header, event.kv
    finally:
        watcher.cancel()
    raise ClientClosedError
