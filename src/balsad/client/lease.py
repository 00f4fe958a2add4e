"""Leases: grant, revoke, time to live, and keep-alive.

One stream keeps all of a client's leases alive. Each is renewed after a third of its TTL, and considered lost when its
TTL passes without a response. A lease waits in the bucket of the tick at which one of these is due, so a tick visits
no other lease.

A grant carries an ID that the client has chosen, so it can be sent again after an outage without creating a second
lease.

Source: etcd client/v3 lease.go.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import MutableSequence, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from balsad.client.errors import CallTimeoutError, is_passing
from balsad.client.loops import sleep, wake
from balsad.client.messages import (
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseKeepAliveResponse,
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseRevokeRequest,
    LeaseRevokeResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
)
from balsad.client.resending import RETRY_WAIT_S, Attempts
from balsad.errors import (
    Code,
    LeaseExistError,
    LeaseNotFoundError,
    NoLeaderError,
    NotSupportedForLearnerError,
    RequestError,
)

if TYPE_CHECKING:
    from balsad.client.channel import Channel
    from balsad.client.codec import Message
    from balsad.client.encoding import M
    from balsad.client.rpc_stream import RpcStream

_SERVICE: Final = "/etcdserverpb.Lease/"
_KEEP_ALIVE_PATH: Final = f"{_SERVICE}LeaseKeepAlive"
_TICK_S: Final = 0.5
_RECONNECT_WAIT_S: Final = 0.5
_FAILOVER_AFTER_S: Final = 1.0
"""A renewal without a response for this long is sent to another member, if there is one."""
_RESPONSES_MAX: Final = 16
_ATTEMPT_S: Final = 3.0
"""Background requests are sent again after this long. etcd would wait 7 s for one that a former leader has lost."""
_GIVEN_IDS_MAX: Final = 256


def _random_id() -> int:
    """A positive lease ID that no other client will choose."""
    return int.from_bytes(os.urandom(8), "big") >> 2 | 1 << 62


class KeepAlive:
    """A lease that is being kept alive; iterate over the responses, or only hold it.

    The iteration ends when the lease has expired or was revoked, and after
    `stop`. Only the latest few unread responses are kept.
    """

    def __init__(self, leases: Leases, lease_id: int, first_deadline: float) -> None:
        self.id = lease_id
        self.ended = False
        self.is_foreign = False
        """The parent process renews it."""
        self.ends_at = first_deadline
        """When the lease expires unless it is renewed, on the loop's clock."""
        self._leases = leases
        self._next_send = 0.0
        """When the next renewal is due, on the loop's clock."""
        self._due_tick = 0
        """Its key in `Leases._by_tick`."""
        self._asked_at: float | None = None
        """The time of the oldest renewal without a response: the server counts from then on, or from a later time."""
        self._responses: deque[LeaseKeepAliveResponse] = deque(maxlen=_RESPONSES_MAX)
        self._waiters: list[Any] = []
        self._is_revoked_if_lost = False

    @property
    def is_over(self) -> bool:
        """Whether the lease is lost, or may be. Also correct if the process was suspended until now."""
        return self.ended or self._leases._channel.loop.time() >= self.ends_at

    def stop(self) -> None:
        """Stop renewing; the lease remains until its TTL expires."""
        if self._is_revoked_if_lost and not self.ended and self.is_over:
            # A new leader gives every lease its whole TTL again, during which its keys would block others.
            self._leases._revoke_eventually(self.id)
        self._leases._forget(self)
        self._end()

    async def wait_ended(self) -> None:
        """Wait until the lease is lost, or renewal is stopped."""
        while not self.ended:
            await self._changed()
            self._responses.clear()

    def __aiter__(self) -> KeepAlive:
        return self

    async def __anext__(self) -> LeaseKeepAliveResponse:
        while not self._responses:
            if self.ended:
                raise StopAsyncIteration
            await self._changed()
        return self._responses.popleft()

    async def _changed(self) -> None:
        waiter = self._leases._channel.loop.create_future()
        self._waiters.append(waiter)
        await waiter

    def _wake(self) -> None:
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            wake(waiter)

    def _renewed(self, response: LeaseKeepAliveResponse, now: float) -> None:
        """Record a successful renewal: move the expiry, schedule the next renewal, and wake the readers."""
        if self._asked_at is not None:
            self.ends_at = self._asked_at + response.TTL
            self._asked_at = None
        self._next_send = now + response.TTL / 3
        self._responses.append(response)
        self._wake()

    def _end(self) -> None:
        if not self.ended:
            self.ended = True
            self._wake()


class Leases:
    """`client.lease`: keys that are deleted unless their lease is renewed.

    Lease ids are signed 64-bit numbers; they are usually written in hexadecimal.
    """

    def __init__(self, channel: Channel, *, first_timeout_s: float = 5.0) -> None:
        self._channel = channel
        self._first_timeout_s = first_timeout_s
        self._kept: dict[int, list[KeepAlive]] = {}
        """The keep-alives by lease ID. Several callers may keep the same lease alive; each is a holder."""
        self._by_tick: dict[int, dict[KeepAlive, None]] = {}
        """The keep-alives by the tick (time / _TICK_S) at which they are due. Each bucket is used as an ordered set."""
        self._task: Any = None
        self._is_closed = False
        self._stream: RpcStream | None = None
        self._given_ids: deque[int] = deque(maxlen=_GIVEN_IDS_MAX)
        """The latest IDs that callers gave to `grant`. Unlike a random ID, such a one may be granted again."""
        self._revocations: dict[int, Any] = {}
        """The tasks of `_revoke_eventually`, by lease ID."""

    async def grant(
        self, ttl_s: int, lease_id: int = 0, *, timeout: float | None = None, retry: bool | None = None
    ) -> LeaseGrantResponse:
        """A new lease of at least `ttl_s` seconds, with a random ID unless one is given. Raises LeaseExistError.

        If its result is unknown, the request is sent again with the same ID, unless `retry` is False. A given
        `lease_id` may then turn out to exist, which can also be another client's work. The call raises the first
        attempt's error in that case, or with `retry=True` LeaseExistError.
        """
        channel = self._channel
        deadline, may_repeat = channel.deadline(timeout), retry is not False and channel.attempts_max > 1
        if lease_id:
            self._given_ids.append(lease_id)
        while True:
            request = LeaseGrantRequest(TTL=ttl_s, ID=lease_id or (_random_id() if may_repeat else 0))
            unknown: list[RequestError] = []
            try:
                return await self._write("LeaseGrant", request, LeaseGrantResponse, deadline, unknown, may_repeat)
            except LeaseExistError:
                if not unknown or (lease_id and retry):
                    raise
                if lease_id:
                    raise unknown[0] from None
            # An earlier attempt has granted it, and part of its TTL has passed since.
            while True:
                try:
                    renewed = await self._renew_once(request.ID, deadline)
                except NoLeaderError as error:
                    await channel.pause(_RECONNECT_WAIT_S, deadline, error.text)
                except LeaseNotFoundError:
                    break
                else:
                    return LeaseGrantResponse(header=renewed.header, ID=request.ID, TTL=renewed.TTL)

    async def grant_kept(self, ttl_s: int) -> KeepAlive:
        """Grant a lease and keep it alive."""
        clock = self._channel.loop.time
        while True:
            asked_at = clock()
            granted = await self.grant(ttl_s)
            try:
                while clock() - asked_at > granted.TTL / 3:
                    # The response took so long that much of the TTL may have passed.
                    asked_at = clock()
                    await self.keep_alive_once(granted.ID)
            except (LeaseNotFoundError, NoLeaderError):
                continue
            return self._keep(granted.ID, asked_at + granted.TTL)

    async def revoke(
        self, lease_id: int, *, timeout: float | None = None, retry: bool | None = None
    ) -> LeaseRevokeResponse:
        """End a lease and delete its keys. Raises LeaseNotFoundError.

        If its result is unknown, the request is sent again, unless `retry` is False. For an ID that was given to this
        client's `grant`, that needs `retry=True`: another client may have granted the same ID again in between.
        """
        deadline, request = self._channel.deadline(timeout), LeaseRevokeRequest(ID=lease_id)
        may_repeat = lease_id not in self._given_ids if retry is None else retry
        unknown: list[RequestError] = []
        try:
            response = await self._write("LeaseRevoke", request, LeaseRevokeResponse, deadline, unknown, may_repeat)
        except LeaseNotFoundError:
            if not unknown:
                raise
            # An earlier attempt has revoked it, or it has expired since. This read supplies the header.
            query, path = LeaseTimeToLiveRequest(ID=lease_id), f"{_SERVICE}LeaseTimeToLive"
            read = await self._channel.unary(path, query, LeaseTimeToLiveResponse, deadline=deadline, repeatable=True)
            response = LeaseRevokeResponse(header=read.header)
        self._on_lost(lease_id)
        return response

    async def _write(
        self,
        method: str,
        request: Message,
        kind: type[M],
        deadline: float | None,
        unknown: MutableSequence[RequestError],
        may_repeat: bool,
    ) -> M:
        """Send a grant or a revocation until its result is known. `unknown` collects the errors that left it open."""
        channel = self._channel
        while True:
            try:
                return await channel.unary(_SERVICE + method, request, kind, deadline=deadline)
            except RequestError as error:
                if unknown and isinstance(error, CallTimeoutError) and not error.was_sent:
                    raise channel.timeout_error(f"retried until the timeout: {unknown[-1].text}") from unknown[-1]
                is_late = deadline is not None and channel.loop.time() >= deadline
                is_open = is_passing(error) and not isinstance(error, NotSupportedForLearnerError)
                if is_late or not (may_repeat and is_open) or len(unknown) + 1 >= channel.attempts_max:
                    raise
                unknown.append(error)
            await channel.pause(RETRY_WAIT_S, deadline, unknown[-1].text)

    async def time_to_live(
        self, lease_id: int, *, keys: bool = False, timeout: float | None = None
    ) -> LeaseTimeToLiveResponse:
        """The remaining time of a lease; TTL is -1 if the lease does not exist."""
        response = await self._channel.call(
            "Lease/LeaseTimeToLive",
            LeaseTimeToLiveRequest(ID=lease_id, keys=keys),
            LeaseTimeToLiveResponse,
            timeout,
            repeatable=True,
        )
        if self._channel.namespace is not None:
            response.keys = self._channel.namespace.own_keys(response.keys)
        return response

    async def list(self, *, timeout: float | None = None) -> LeaseLeasesResponse:
        """All leases."""
        return await self._channel.call(
            "Lease/LeaseLeases", LeaseLeasesRequest(), LeaseLeasesResponse, timeout, repeatable=True
        )

    async def keep_alive_once(self, lease_id: int, *, timeout: float | None = None) -> LeaseKeepAliveResponse:
        """Renew a lease now. Raises LeaseNotFoundError, NoLeaderError."""
        return await self._renew_once(lease_id, self._channel.deadline(timeout))

    async def _renew_once(self, lease_id: int, deadline: float | None) -> LeaseKeepAliveResponse:
        channel, request = self._channel, LeaseKeepAliveRequest(ID=lease_id)
        failures = learner_refusals = 0
        while True:
            try:
                stream, response = await channel.request_stream(
                    _KEEP_ALIVE_PATH, request, LeaseKeepAliveResponse, deadline, last=False
                )
            except RequestError as error:
                failures += 1
                if isinstance(error, NotSupportedForLearnerError):
                    learner_refusals += 1
                has_only_learners = learner_refusals >= max(1, len(channel.links))
                is_transient = getattr(error, "status", error.code) in (Code.UNAVAILABLE, Code.INTERNAL)
                is_final = isinstance(error, NoLeaderError) or has_only_learners or failures >= channel.attempts_max
                if is_final or not is_transient:
                    raise
                await channel.pause(_RECONNECT_WAIT_S, deadline, error.text)
                continue
            stream.cancel()
            if response is None:
                continue
            if response.TTL <= 0:
                raise LeaseNotFoundError
            return response

    def keep_alive(self, lease_id: int) -> KeepAlive:
        """Keep a lease alive from now on."""
        return self._keep(lease_id, self._channel.loop.time() + self._first_timeout_s)

    def _keep(self, lease_id: int, ends_at: float) -> KeepAlive:
        """Start to renew a lease, which counts as lost at `ends_at` unless a renewal succeeds before."""
        loop = self._channel.loop
        kept = KeepAlive(self, lease_id, ends_at)
        self._kept.setdefault(lease_id, []).append(kept)
        if self._task is None or self._task.done():
            self._task = loop.create_task(self._run())
        self._renew_if_due(kept, loop.time())
        return kept

    def _all(self) -> Sequence[KeepAlive]:
        return [kept for holders in self._kept.values() for kept in holders]

    def _forget(self, kept: KeepAlive) -> None:
        holders = self._kept.get(kept.id, [])
        if kept in holders:
            self._unschedule(kept)
            holders.remove(kept)
            if not holders:
                del self._kept[kept.id]

    def _schedule(self, kept: KeepAlive) -> None:
        """Move a keep-alive to the bucket of its next renewal or its expiry, whichever comes first."""
        self._unschedule(kept)
        kept._due_tick = int(min(kept._next_send, kept.ends_at) / _TICK_S)
        self._by_tick.setdefault(kept._due_tick, {})[kept] = None

    def _unschedule(self, kept: KeepAlive) -> None:
        bucket = self._by_tick.get(kept._due_tick)
        if bucket is not None:
            bucket.pop(kept, None)
            if not bucket:
                del self._by_tick[kept._due_tick]

    def close(self) -> None:
        """Stop all keep-alives."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
        for kept in self._all():
            kept.stop()
        for task in list(self._revocations.values()):
            task.cancel()
        self._is_closed = True

    def start_over(self) -> None:
        """See `Client.start_over`: the parent keeps renewing its leases, and the child must not end them."""
        for kept in self._all():
            kept.ended = kept.is_foreign = True
        self._kept, self._by_tick, self._task, self._stream = {}, {}, None, None
        self._revocations = {}

    def _revoke_eventually(self, lease_id: int) -> None:
        """Revoke a session's lease in the background, as soon as the cluster responds, while the client is open."""

        async def revoke() -> None:
            while True:
                try:
                    await self.revoke(lease_id, timeout=_ATTEMPT_S, retry=True)
                except RequestError as error:
                    if is_passing(error):
                        await sleep(self._channel.loop, RETRY_WAIT_S)
                        continue
                del self._revocations[lease_id]
                return

        if lease_id not in self._revocations and not self._is_closed:
            self._revocations[lease_id] = self._channel.loop.create_task(revoke())

    # ---- the shared stream

    async def _run(self) -> None:
        """Keep the stream open and the ticker running for as long as any lease is kept alive."""
        ticker = self._channel.loop.create_task(self._tick())
        try:
            while self._kept:
                was_token_refused = await self._serve_stream()
                if self._kept:
                    await sleep(self._channel.loop, RETRY_WAIT_S if was_token_refused else _RECONNECT_WAIT_S)
        finally:
            ticker.cancel()

    async def _serve_stream(self) -> bool:
        """Renew over one stream until it breaks or nothing is left to renew. Returns whether only its token failed."""
        stream: RpcStream | None = None
        try:
            stream = await self._channel.open_stream(_KEEP_ALIVE_PATH, require_leader=True)
            self._stream = stream
            now = self._channel.loop.time()
            for kept in self._all():
                if kept._asked_at is not None:
                    # The request was sent on the previous stream and got no response.
                    kept._asked_at, kept._next_send = None, 0.0
                self._renew_if_due(kept, now)
            while self._kept:
                response = await stream.receive(LeaseKeepAliveResponse)
                if response is None:
                    break
                self._on_response(response)
        except RequestError as error:
            self._stream = None
            # Renewals have no caller to fail: each stream may log in, for as long as a lease lives.
            login, attempts = self._channel.login, Attempts()
            if stream is not None and login.may_recover(error.text, attempts):
                with suppress(RequestError):
                    await login.recover(
                        self._channel, error.text, stream.token, attempts, self._channel.deadline(_ATTEMPT_S)
                    )
                    return True
        finally:
            self._stream = None
            if stream is not None:
                stream.cancel()
        return False

    async def _tick(self) -> None:
        """At each tick, end the expired leases, leave a member that does not respond, and renew the due leases."""
        while True:
            await sleep(self._channel.loop, _TICK_S)
            now = self._channel.loop.time()
            ticks = sorted(tick for tick in self._by_tick if tick * _TICK_S <= now)
            due = [kept for tick in ticks for kept in self._by_tick[tick]]
            for kept in due:
                if kept.ends_at < now:
                    kept.stop()
            due = [kept for kept in due if not kept.ended]
            stream = self._stream
            if not self._kept and stream is not None:
                stream.cancel()
                return
            asked_at = min((kept._asked_at for kept in due if kept._asked_at is not None), default=now)
            is_response_overdue = now - asked_at > _FAILOVER_AFTER_S
            if stream is not None and is_response_overdue and self._channel.leave(stream):
                stream.cancel()
            for kept in due:
                self._renew_if_due(kept, now)

    def _renew_if_due(self, kept: KeepAlive, now: float) -> None:
        """Renew the lease for all its holders if that is due and a stream is open. Then schedule it again."""
        if self._stream is None or kept._next_send > now:
            self._schedule(kept)
            return
        self._stream.send(LeaseKeepAliveRequest(ID=kept.id))
        for holder in self._kept[kept.id]:
            # Retry soon if there is no response.
            holder._next_send = now + _TICK_S
            if holder._asked_at is None:
                holder._asked_at = now
            self._schedule(holder)

    def _on_response(self, response: LeaseKeepAliveResponse) -> None:
        if response.TTL <= 0:
            self._on_lost(response.ID)
            return
        now = self._channel.loop.time()
        for kept in self._kept.get(response.ID, ()):
            kept._renewed(response, now)
            self._schedule(kept)

    def _on_lost(self, lease_id: int) -> None:
        for kept in tuple(self._kept.get(lease_id, ())):
            kept.stop()
