"""Adapter between a Member and the peer protocol: requests from other members, and to them.

Source: etcd server/etcdserver/server.go (Process, ReportUnreachable), v3_server.go (LeaseRenew, LeaseTimeToLive).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

from balsad.errors import (
    LeaseNotFoundError,
    NoLeaderError,
    NotLeaderError,
    RequestError,
    RequestTimedOutError,
    StoppedError,
)
from balsad.server.core.callbacks import await_callback, await_outcome
from balsad.server.core.maintenance.corruption import CorruptionChecks, HashKv, hash_in_slices
from balsad.server.core.maintenance.histories import CHECK_S, HistoryCheck
from balsad.server.lease.lessor import NotPrimaryError
from balsad.server.mvcc.hash import EMPTY_HASH
from balsad.server.peer.backend import LeaseTimes
from balsad.server.peer.peer_client import PeerRequestError
from balsad.server.peer.transport import PeerTransport
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from balsad.server.core.member import Member
    from balsad.server.core.peer_links import PeerLinks
    from balsad.server.membership.member import Member as ClusterMember
    from balsad.server.peer.peer_client import PeerClient
    from balsad.server.raft.messages import Message
    from balsad.server.transport.tls.peer import PeerTls


class MemberPeers:
    """Connects a Member to the other members, in both directions. It implements three interfaces:

    RaftBackend   (`backend.py`) raft messages and reports from the transport
    PeerBackend   (`backend.py`) other requests of peers, from `member_handlers`
    Peers         (`core/peer_links.py`) this member's requests to others, sent by the `PeerClient`
    """

    def __init__(self, asker: PeerClient, tls: PeerTls | None = None) -> None:
        self._asker = asker
        self._tls = tls
        self._member: Member | None = None
        self._tasks = TaskSet()
        self._left = False
        self._is_comparing = False

    def connect(self, member: Member) -> PeerLinks:
        """Attach the member, and create its links over the network. The member calls this while it is constructed.

        It also starts the history check, which compares the data with each new leader, to find a member that was
        restored from another backup (`core/maintenance/histories.py`).
        """
        self.attach(member)
        self._histories = HistoryCheck(member.booted, member.store, member.driver, self._hash_of)
        member.timers.every("history check", CHECK_S, self._check_history)
        config, service = member.config, member.service
        self.links = PeerTransport(
            member_id=service.member_id,
            cluster_id=service.cluster_id,
            urls=[str(url) for url in config.initial_advertise_peer_urls],
            backend=self,
            env=member.env,
            tls=self._tls,
            dial_timeout_s=config.peer_dial_timeout_s,
            read_timeout_s=config.raft_read_timeout_s,
            write_timeout_s=config.raft_write_timeout_s,
            local_address=config.member_local_address,
            server_version=config.level.release,
            metrics=member.metrics,
        )
        return self.links

    def attach(self, member: Member) -> None:
        """Record the member, and schedule the corruption checks that its flags enable.

        This part of `connect` needs no network. The simulator overrides `connect`, calls this, and returns simulated
        links.
        """
        self._member = member
        config = member.config
        self.corruption = CorruptionChecks(
            member.proposals, member.driver, member.booted.cluster, member.store, self._hash_of
        )
        if config.corrupt_check_time_s:
            member.timers.every(
                "corruption check",
                config.corrupt_check_time_s,
                lambda: self._tasks.start(self.corruption.check_now(), "corruption check"),
            )
        if config.compact_hash_check:
            member.timers.every(
                "compact hash check",
                config.compact_hash_check_time_s,
                lambda: self._tasks.start(self.corruption.check_compactions(), "compact hash check"),
            )

    @property
    def member(self) -> Member:
        assert self._member is not None, "links were not made yet"
        return self._member

    # RaftBackend.

    def on_messages(self, messages: list[Message]) -> None:
        self.member.driver.step(messages)

    def on_snapshot(self, message: Message, on_response: Callable[[str], None]) -> None:
        self.member.exchange.receive(message, on_response)

    def on_unreachable(self, member_id: int) -> None:
        self.member.driver.report_unreachable(member_id)

    def on_gone(self, member_id: int) -> None:
        self.member.driver.on_gone(member_id)

    def on_snapshot_result(self, member_id: int, ok: bool) -> None:
        self.member.driver.report_snapshot(member_id, ok)

    def on_removed(self) -> None:
        """Leave the cluster, once: a peer has responded that this member was removed."""
        if not self._left:
            self._left = True
            self.member.leave()

    def is_removed(self, member_id: int) -> bool:
        return self.member.booted.cluster.is_removed(member_id)

    # PeerBackend.

    @property
    def cluster_version(self) -> str:
        return self.member.service.cluster_version

    @property
    def storage_version(self) -> str | None:
        return self.member.storage_version.reported

    def members(self) -> Iterable[ClusterMember]:
        return self.member.service.members()

    async def promote_member(self, member_id: int, token: str) -> Iterable[ClusterMember]:
        service = self.member.service
        await await_outcome(lambda done: service.member_changes.promote(member_id, done))
        return service.members()

    async def hash_kv(self, revision: int) -> HashKv:
        store = self.member.store
        if revision == 0 and store.compact_revision >= 0:
            # Only a leader of etcd 3.6 or later asks for revision 0, after a compaction to it. It expects the hash that
            # this compaction has stored, and would raise the alarm CORRUPT for any other.
            return HashKv(hash=EMPTY_HASH, current_revision=store.current_revision, compact_revision=-1)
        hashed = await hash_in_slices(store, revision)
        return HashKv(
            hash=hashed.hash, current_revision=hashed.current_revision, compact_revision=hashed.compact_revision
        )

    async def wait_applied(self) -> None:
        """Wait until the entries that are committed now are applied.

        Raises: TimeoutError if this member's leadership cannot be confirmed.
        """
        member = self.member
        # A leader that was replaced while it was paused does not know the newest leases.
        if member.lessor.is_primary:
            error = await await_callback(member.driver.leadership.confirm)
            if error is not None:
                raise TimeoutError
        wanted = member.driver.committed_index
        while member.applier.applied_index < wanted:
            await asyncio.sleep(0.01)

    async def renew_lease(self, lease_id: int) -> int:
        """Renew a lease for a follower's client; returns its TTL in seconds.

        Raises: NotPrimaryError, LeaseExpiredError, RequestError (such as LeaseNotFoundError).
        """
        member = self.member
        service = member.service
        # Only a confirmed leader may renew. An unknown lease may be committed but not applied yet, so wait for that.
        confirm = partial(member.driver.leadership.confirm, needs_applied=not member.lessor.exists(lease_id))
        while True:
            # A checkpoint of the remaining TTL would shorten the renewed lease, so it is first cleared through the log.
            # That takes time, in which the leader may change or another checkpoint be proposed: check again.
            await await_outcome(confirm)
            if not member.lessor.wants_clear(lease_id, member.env.clock.monotonic()):
                break
            try:
                await await_outcome(lambda done: service.lease_checkpoints.clear(lease_id, done))
            except NotLeaderError:
                raise NotPrimaryError from None
        return member.lessor.renew(lease_id, member.env.clock.monotonic())

    def lease_times(self, lease_id: int, *, with_keys: bool) -> LeaseTimes:
        """Return a lease's remaining and granted TTL, and its keys. Raises: NotPrimaryError, LeaseNotFoundError."""
        lessor = self.member.lessor
        if not lessor.is_primary:
            raise NotPrimaryError
        lease = lessor.lookup(lease_id)
        if lease is None:
            raise LeaseNotFoundError
        remaining = lessor.remaining(lease_id, self.member.env.clock.monotonic())
        keys = lessor.keys_of(lease) if with_keys else ()
        return LeaseTimes(ttl_s=int(remaining), granted_ttl_s=lease.ttl_s, keys=keys)

    async def is_downgrade_enabled(self) -> bool:
        """Whether a downgrade is enabled, as a linearizable read; the local state if there is no quorum in time.

        The second member of a cluster sends this request before it starts, when there is no quorum without it.
        """
        member = self.member
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(member.config.election_timeout_s):
                await await_outcome(member.proposals.linearize)
        return member.booted.cluster.downgrade.enabled

    # Requests of a follower to its leader.

    def promote(self, member_id: int, token: str, done: Callable[[RequestError | None], None]) -> None:
        async def ask(urls: tuple[str, ...]) -> None:
            await self._asker.promote_member(urls, member_id, token=token)

        self._ask(ask, lambda _: done(None), done)

    def renew(self, lease_id: int, done: Callable[[int], None], failed: Callable[[RequestError], None]) -> None:
        async def ask(urls: tuple[str, ...]) -> int:
            return await self._asker.renew_lease(urls, lease_id)

        self._ask(ask, done, failed)

    def times(
        self,
        lease_id: int,
        with_keys: bool,
        done: Callable[[int, int, Iterable[bytes]], None],
        failed: Callable[[RequestError], None],
    ) -> None:
        """Ask the leader about a lease; `done` gets its remaining TTL, its granted TTL and its keys."""

        async def ask(urls: tuple[str, ...]) -> LeaseTimes:
            return await self._asker.lease_time_to_live(urls, lease_id, with_keys)

        self._ask(ask, lambda reply: done(reply.ttl_s, reply.granted_ttl_s, reply.keys), failed)

    def _ask(
        self,
        ask: Callable[[tuple[str, ...]], Coroutine[Any, Any, Any]],
        done: Callable[[Any], None],
        failed: Callable[[RequestError], None],
    ) -> None:
        """Call `ask` with the leader's peer URLs, in a task. Retry until the request timeout if no leader responds."""

        async def run() -> None:
            member = self.member
            give_up_at = member.env.clock.monotonic() + member.config.request_timeout_s
            while True:
                leader = member.booted.cluster.member(member.driver.leader)
                try:
                    if leader is None or not leader.peer_urls:
                        raise PeerRequestError("no leader")
                    result = await ask(leader.peer_urls)
                except (PeerRequestError, NotPrimaryError, RequestTimedOutError):
                    if member.env.clock.monotonic() >= give_up_at:
                        failed(NoLeaderError() if leader is None else RequestTimedOutError())
                        return
                    # The leader may be changing just now, or be behind with applying entries.
                    await asyncio.sleep(0.05)
                    continue
                except RequestError as error:
                    failed(error)
                    return
                except asyncio.CancelledError:
                    failed(StoppedError())
                    raise
                done(result)
                return

        self._tasks.start(run(), "question to the leader")

    # Requests of a leader to all members.

    def ask_versions(self, done: Callable[[list[str | None]], None]) -> None:
        """Call `done` with the server versions of all members, this one first; None for one that does not respond."""

        async def run() -> None:
            service = self.member.service
            others = [member for member in service.members() if member.id != service.member_id]
            found = await self._asker.get_versions(others)
            own = self.member.config.level.release
            done([own, *(None if versions is None else versions.server for versions in found.values())])

        self._tasks.start(run(), "versions of the members")

    async def _hash_of(self, other: ClusterMember, revision: int) -> HashKv:
        return await self._asker.hashkv(other.peer_urls, revision, self.member.service.cluster_id)

    def _check_history(self) -> None:
        """Start a history check if one is due and none is in progress."""
        if self._histories.is_due() and not self._is_comparing:
            self._is_comparing = True
            self._tasks.start(self._histories.compare(), "history check", self._has_compared)

    def _has_compared(self) -> None:
        self._is_comparing = False

    def stop(self) -> None:
        self._tasks.stop()
        self._asker.close()
