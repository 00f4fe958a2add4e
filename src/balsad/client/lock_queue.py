"""The queue of keys behind a lock or an election, ordered by create revision.

    reports/694d7d8d3a1c2f10     create_revision 7    first
    reports/694d7d8d3a1c2f2a     create_revision 9    waits until the key before it is gone
    reports/694d7d8d3a1c2f2a-1   create_revision 12   the same session once more, for another task

Each waiter has its own key, so all tasks, threads, processes and hosts wait in one queue. Go's clients name keys like a
session's first key, and wait in the same queue.

A borrowed session is one whose lease is renewed elsewhere, as in the server's lock service. With it, errors are raised
instead of retried, and the expiry of the lease is noticed only by the deletion of the key.

An error is *passing* (`is_passing`) if a later attempt may succeed. A write that ends with one may still be applied.

Source: etcd client/v3/concurrency key.go, mutex.go, election.go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from balsad.client.errors import CallTimeoutError, ClientClosedError, LeaseExpiredError, is_passing
from balsad.client.kv import Key, compare, get_request, put_request
from balsad.client.loops import sleep, wake
from balsad.client.messages import (
    KeyValue,
    PutRequest,
    RangeRequest,
    RangeResponse,
    ResponseHeader,
    TxnResponse,
    WatchCreateRequest,
)
from balsad.client.session import QUICK_RELEASE_TIMEOUT_S
from balsad.errors import LeaseNotFoundError, RequestError

if TYPE_CHECKING:
    from collections.abc import Coroutine

    from balsad.client.client import Client
    from balsad.client.loop_protocols import Loop
    from balsad.client.session import Session

_FOREVER: Final = float("inf")
_KEY_CHARACTERS: Final = b"0123456789abcdef-"
"""The characters of a queue key after its prefix."""
_PAUSE_S: Final = 0.2
"""The delay between attempts while no server responds."""
_READ_S: Final = 5.0
"""A read without a response for this long is sent to another member."""
_WATCHED_AFTER_S: Final = 0.5
"""Time after which a holder watches its key. Most locks are held for a shorter time, and need no watch."""


class QueueEntry:
    """One key in a queue: `join`, `wait` until it is the first, `leave`."""

    def __init__(self, session: Session, prefix: bytes) -> None:
        self._session = session
        self._prefix = prefix
        self.key = prefix + session.next_name()
        self.revision = 0
        """The create revision of the key."""
        self.value = b""
        self.header = ResponseHeader()
        self.is_gone = False
        """Whether the key was found to be deleted."""
        self._in_flight = 0
        """Requests to create the key that got no response and may still be applied, for example by a server that
        resumes.
        """
        self._deletion_watch: Any = None
        """The task that watches the key for its deletion, or the timer that starts that task."""
        self._has_left = False
        self._waiters: set[Any] = set()

    @property
    def is_kept(self) -> bool:
        """Whether the key exists, as far as this client knows."""
        return not self.is_gone and not self._session.expired

    # ---- in the queue

    async def join(self, value: Key = b"") -> KeyValue | None:
        """Create the key and return the oldest key of the queue. Raises LeaseExpiredError, RequestError."""
        session = self._session
        loop, deadline = session.client.loop, session.client.channel.deadline(None)
        put = put_request(self.key, value, lease=session.lease_id)
        while True:
            session.check()
            self._in_flight += 1
            try:
                response = await self._create(put, session.time_left(deadline))
            except LeaseNotFoundError:
                self._in_flight -= 1
                if session.is_borrowed:
                    raise
                session.abandon()
                raise LeaseExpiredError from None
            except RequestError as error:
                was_never_sent = isinstance(error, CallTimeoutError) and not error.was_sent
                if not is_passing(error) or was_never_sent:
                    # This request cannot be applied later.
                    self._in_flight -= 1
                session.check()
                is_late = deadline is not None and loop.time() >= deadline
                if session.is_borrowed or not is_passing(error) or is_late:
                    raise
                await sleep(loop, _PAUSE_S)
                continue
            self._in_flight -= 1
            self.value = put.value
            return self._joined(response)

    async def _create(self, put: PutRequest, timeout: float | None) -> TxnResponse:
        """Create the key, or read it if it exists. The second response has the oldest key of the queue."""
        oldest = get_request(
            self._prefix, prefix=True, limit=1, sort_order=RangeRequest.ASCEND, sort_target=RangeRequest.CREATE
        )
        return await self._session.client.kv.txn(
            [compare(self.key, "create_revision", "=", 0)],
            [put, oldest],
            [get_request(self.key), oldest],
            timeout=timeout,
        )

    def _joined(self, response: TxnResponse) -> KeyValue | None:
        """Record the response of `_create`, and return the oldest key of the queue."""
        self.header = response.header
        self.revision = response.header.revision
        self.is_gone = False
        if not response.succeeded:
            # An attempt without a response created it, or a candidate campaigns again.
            mine = (response.responses[0].response_range or RangeResponse()).kvs[0]
            self.revision, self.value = mine.create_revision, mine.value
            self._in_flight = max(0, self._in_flight - 1)
        kvs = (response.responses[1].response_range or RangeResponse()).kvs
        return kvs[0] if kvs else None

    async def wait(self) -> None:
        """Wait until this key is first in the queue. Raises LeaseExpiredError as soon as the key is deleted."""
        session = self._session
        loop = session.client.loop
        while True:
            try:
                before = await self._key_before()
            except LeaseExpiredError:
                raise
            except RequestError as error:
                session.check()
                if session.is_borrowed or not is_passing(error):
                    raise
                await sleep(loop, _PAUSE_S)
                continue
            if not before:
                session.check()
                return
            revision = self.header.revision
            waits = [
                _wait_for_deletion(session.client, before, revision),
                _wait_for_deletion(session.client, self.key, revision),
            ]
            if not session.is_borrowed:
                waits.append(session.wait_expired())
            await _wait_for_first(loop, waits)

    async def is_waiting(self) -> bool:
        """Whether another key is before this one."""
        return bool(await self._key_before())

    async def _key_before(self) -> bytes:
        """The newest key that is older than this one. Each waiter watches one other, so only one wakes up at a time."""
        kv, left = self._session.client.kv, self._session.time_left(None, _READ_S)
        before = get_request(
            self._prefix,
            prefix=True,
            limit=1,
            sort_order=RangeRequest.DESCEND,
            sort_target=RangeRequest.CREATE,
            max_create_revision=self.revision - 1,
        )
        response = await kv.txn([], [get_request(self.key, keys_only=True), before], timeout=left)
        mine, older = ((op.response_range or RangeResponse()).kvs for op in response.responses)
        self.header = response.header
        if not mine or mine[0].create_revision != self.revision:
            self.is_gone = True
            raise LeaseExpiredError
        if older and not is_queued(self._session.client, self._prefix, older[0]):
            older = (await _skip_others(self._session.client, before, left)).kvs
        return older[0].key if older else b""

    # ---- first in the queue

    def watch_own_key(self) -> None:
        """Watch the key, so that `is_kept` is correct even if another client deletes it."""
        if self._deletion_watch is not None:
            self._deletion_watch.cancel()
            self._deletion_watch = None
        if not self._session.is_borrowed:
            self._deletion_watch = self._session.client.loop.call_later(_WATCHED_AFTER_S, self._watch)

    def _watch(self) -> None:
        """Start the task that sets `is_gone` when the key is deleted."""

        async def watch() -> None:
            await _wait_for_deletion(self._session.client, self.key, self.header.revision)
            self.is_gone = True
            self._wake_waiters()

        self._deletion_watch = self._session.client.loop.create_task(watch())

    async def wait_lost(self, timeout: float | None) -> None:
        """Wait until the key is deleted, its session expires, or `leave` is called. Raises CallTimeoutError."""
        session, loop = self._session, self._session.client.loop
        deadline = loop.time() + (_FOREVER if timeout is None else timeout)
        if self._deletion_watch is None and not self._has_left:
            self._watch()
        while self.is_kept and not self._has_left:
            left_s = deadline - loop.time()
            if left_s <= 0:
                raise CallTimeoutError
            waits = [self._until_woken()]
            if not session.is_borrowed:
                waits.append(session.wait_expired())
                # Wake up at the lease's deadline: from then on the server may hand the lock to the next waiter.
                left_s = session.time_left(deadline) or 0.0
            if left_s != _FOREVER:
                waits.append(sleep(loop, left_s))
            await _wait_for_first(loop, waits)

    async def _until_woken(self) -> None:
        """Wait until the key is found to be deleted, or `leave` is called."""
        if self.is_gone or self._has_left:
            return
        waiter = self._session.client.loop.create_future()
        self._waiters.add(waiter)
        try:
            await waiter
        finally:
            self._waiters.discard(waiter)

    def _wake_waiters(self) -> None:
        for waiter in self._waiters:
            wake(waiter)

    # ---- out of the queue

    async def leave(self, *, within_s: float | None = None) -> bool:
        """Delete the key, so that the next waiter is first. Returns whether the key still existed.

        If no server responds within the client's timeout, or `within_s`, the session keeps trying.
        """
        self._has_left = True
        self._wake_waiters()
        if self._deletion_watch is not None:
            self._deletion_watch.cancel()
            self._deletion_watch = None
        session = self._session
        if session.is_borrowed:
            return await self._delete(None)
        if session.expired:
            return False
        # A request of `join` that is still in flight could create the key again, which would block the queue.
        is_deleted_for_good = has_existed = False
        try:
            has_existed = await self._delete(session.release_timeout_s if within_s is None else within_s)
            is_deleted_for_good = not self._in_flight
        except RequestError as error:
            if not is_passing(error):
                raise
            return not session.expired
        finally:
            if not is_deleted_for_good:
                session.run_in_background(self._retry_delete())
        return has_existed and not self.is_gone

    async def leave_quietly(self) -> None:
        """Like `leave`, but with a short timeout and without raising: the caller is handling another error."""
        try:
            await self.leave(within_s=QUICK_RELEASE_TIMEOUT_S)
        except RequestError:
            pass

    async def _delete(self, timeout: float | None) -> bool:
        """Delete the key once, and return whether it existed."""
        response = await self._session.client.kv.delete(self.key, timeout=timeout)
        self.header = response.header
        if response.deleted and not self.revision:
            # `join` never got a response, so one of the requests in flight has created the key.
            self._in_flight -= 1
        return response.deleted > 0

    async def _retry_delete(self) -> None:
        """Retry deleting the key until it is permanently gone or the session has ended."""
        client = self._session.client
        while True:
            try:
                response = await client.kv.delete(self.key, timeout=_FOREVER, retry=True)
            except RequestError as error:
                if not is_passing(error):
                    return
                await sleep(client.loop, _PAUSE_S)
                continue
            # Each deletion accounts for one late request to create the key. While others are left, wait for the next.
            self._in_flight -= response.deleted
            if self._in_flight <= 0:
                return
            await _wait_for_creation(client, self.key, response.header.revision)


def queue_like_etcd(client: Client) -> Client:
    """Make the client's locks and elections those of etcd's services and of etcdctl; returns the client.

    Every key below the name is in the queue, so the lock `a` waits for the lock `a/b`.
    """
    client._queues_like_etcd = True
    return client


def is_queued(client: Client, prefix: bytes, kv: KeyValue) -> bool:
    """Whether a key with this prefix belongs to the queue.

    `a/b/694d...` belongs to the lock `a/b`, not to `a`; and a key without a lease is application data.
    """
    return client._queues_like_etcd or _is_own_key(prefix, kv)


def _has_entry_name(prefix: bytes, key: bytes) -> bool:
    """Whether the key, after the prefix, has only characters that `Session.next_name` uses."""
    return not key[len(prefix) :].strip(_KEY_CHARACTERS)


def _is_own_key(prefix: bytes, kv: KeyValue) -> bool:
    """Whether a key has a lease and is directly below the prefix."""
    return kv.lease != 0 and b"/" not in kv.key[len(prefix) :]


async def oldest(client: Client, prefix: bytes, *, revision: int = 0, timeout: float | None = None) -> RangeResponse:
    """The first key in the queue, if any."""
    request = get_request(prefix, prefix=True, limit=1, sort_order=RangeRequest.ASCEND, sort_target=RangeRequest.CREATE)
    request.revision = revision
    response = await client.kv.do(request, timeout=timeout)
    if response.kvs and not is_queued(client, prefix, response.kvs[0]):
        return await _skip_others(client, request, timeout)
    return response


async def _skip_others(client: Client, request: RangeRequest, timeout: float | None) -> RangeResponse:
    """The response to a request for one key, skipping keys that are not queue entries."""
    kv = client.kv
    request.limit, request.keys_only = 0, True
    response = await kv.do(request, timeout=timeout)
    # Since 3.7 etcd does not return the lease without the value. Few names look like queue entries.
    names = [candidate.key for candidate in response.kvs if _has_entry_name(request.key, candidate.key)]
    for name in names:
        candidate = await kv.get(name, revision=request.revision, timeout=timeout)
        if candidate.kvs and is_queued(client, request.key, candidate.kvs[0]):
            return candidate
    response.kvs = []
    return response


async def _wait_for_deletion(client: Client, key: bytes, revision: int) -> None:
    """Wait until a key that existed at `revision` is deleted."""
    # If a watch ends without an event, the deletion may have been missed. So read the key before watching again.
    while not await _wait_for_event(client, key, revision, WatchCreateRequest.NOPUT):
        try:
            response = await client.kv.get(key, keys_only=True, timeout=_FOREVER)
        except ClientClosedError:
            return
        except RequestError:
            continue
        if not response.kvs or response.kvs[0].create_revision > revision:
            return
        revision = response.header.revision


async def _wait_for_creation(client: Client, key: bytes, revision: int) -> None:
    """Wait until a key that did not exist at `revision` is created, or may have been."""
    await _wait_for_event(client, key, revision, WatchCreateRequest.NODELETE)


async def _wait_for_event(client: Client, key: bytes, revision: int, unwanted: int) -> bool:
    """Wait for an event after `revision`; False if events may have been missed.

    `unwanted` is the watch filter for the other kind of event: NOPUT or NODELETE.
    """
    watcher = client.watch.watch(key, revision=revision + 1, filters=[unwanted])
    try:
        async for update in watcher:
            if update.events:
                return True
        return False
    except RequestError:
        # The member lost its leader, or the revision is compacted.
        await sleep(client.loop, _PAUSE_S)
        return False
    finally:
        watcher.cancel()


async def _wait_for_first(loop: Loop, waits: list[Coroutine[Any, Any, None]]) -> None:
    """Wait until one coroutine ends, and cancel the others."""
    ended = loop.create_future()
    tasks = [loop.create_task(coroutine) for coroutine in waits]
    for task in tasks:
        task.add_done_callback(lambda _: wake(ended))
    try:
        await ended
    finally:
        for task in tasks:
            task.cancel()
