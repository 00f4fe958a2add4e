"""One member: its parts, the events between them, and its life cycle.

__init__   files --> state --> log --> requests --> maintenance --> links to the others, each built on the earlier ones
on_...     events of the log and of applied entries, passed to the parts that need them
start      replay the log --> elect --> publish --> serve --> ... --> stop
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from balsad.server.config.budgets import budgets_of
from balsad.server.core.access import Access
from balsad.server.core.apply.cluster import note_start
from balsad.server.core.apply.dispatch import Applier
from balsad.server.core.apply.slow import slow_apply_teller
from balsad.server.core.bootstrap import ExistingCluster, boot, open_auth
from balsad.server.core.kv.responses import HeaderBytes
from balsad.server.core.leadership_transfer import hand_over
from balsad.server.core.levels import HELD_DOWN_CHECK_S, at_version, find_level, warn_if_held_down
from balsad.server.core.log.driver import Driver
from balsad.server.core.log.proposals import Proposals
from balsad.server.core.log.request_ids import RequestIds
from balsad.server.core.maintenance import lease_checkpoints, quota
from balsad.server.core.maintenance import metrics as counts
from balsad.server.core.maintenance.alarms import CORRUPT, NOSPACE, Alarms
from balsad.server.core.maintenance.auto_compaction import AutoCompaction, compact_if_due
from balsad.server.core.maintenance.backend_commits import BackendCommits
from balsad.server.core.maintenance.cluster_version import VersionMonitor
from balsad.server.core.maintenance.compactions import Compactions
from balsad.server.core.maintenance.defrags import Defrags
from balsad.server.core.maintenance.lease_expiry import INTERVAL_S as LEASE_INTERVAL_S
from balsad.server.core.maintenance.lease_expiry import LeaseExpiry
from balsad.server.core.maintenance.member_versions import MemberVersions
from balsad.server.core.maintenance.newer_peers import NewerPeers
from balsad.server.core.maintenance.publish import Publisher
from balsad.server.core.maintenance.storage_version import StorageVersion
from balsad.server.core.maintenance.unsynced_watchers import UnsyncedWatchers
from balsad.server.core.parts import Parts
from balsad.server.core.peer_links import PeerLinks, Peers
from balsad.server.core.service import Service
from balsad.server.core.snapshots.exchange import SnapshotExchange
from balsad.server.core.snapshots.retention import LogRetention
from balsad.server.core.snapshots.taking import PURGE_INTERVAL_S, Snapshots
from balsad.server.core.snapshots.tree_saves import TreeSaves
from balsad.server.core.timers import Timers
from balsad.server.core.v2.auth import V2Auth
from balsad.server.core.v2.requests import SYNC_INTERVAL_S, V2Requests
from balsad.server.lease.lessor import Lessor
from balsad.server.membership.cluster import MemberChange, MemberRemoved, MemberUpdated
from balsad.server.membership.member import Attributes
from balsad.server.mvcc.store import Store
from balsad.server.observe.metrics import Metrics
from balsad.server.raft.config import Config as RaftConfig
from balsad.server.raft.messages import Message, Snapshot
from balsad.server.raft.node import RawNode
from balsad.server.storage import schema
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.wal.options import AUTO, NO_SYNC, WalOptions

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.protocols import AuditTrail
    from balsad.server.env.protocols import Env
    from balsad.server.v2store.requests import Outcome

log = logging.getLogger(__name__)

VERSION_CHECK_S: Final = 4.0
REMOVAL_DELAY_S: Final = 1.0
MESSAGE_BYTES_MAX: Final = 1 << 20
INFLIGHT_MESSAGES_MAX: Final = 512


def _nothing() -> None:
    pass


class PeerConnector(Peers, Protocol):
    """The peer layer, as seen by the member."""

    def connect(self, member: Member) -> PeerLinks:
        """Create the links of `member`."""


class Member:
    """One running member. It listens to the events of its driver and its applier.

    The `on_...` methods implement `DriverListener` and `ApplyListener` of `core/protocols.py`.
    """

    def __init__(
        self,
        config: ServerConfig,
        env: Env,
        failed: Callable[[BaseException], None],
        *,
        existing: ExistingCluster | None = None,
        peers: PeerConnector | None = None,
        audit: AuditTrail | None = None,
        flush: Callable[[], None] = _nothing,
        hang_up: Callable[[], None] = _nothing,
        removed: Callable[[], None] = _nothing,
        expires: bool = True,
    ) -> None:
        """`failed` is called with an error that ends the member, `removed` after its removal from the cluster. `flush`
        writes the gathered responses to the connections; `hang_up` drops all connections, with those responses.
        `expires`: whether leases and v2 keys expire; not for tools that only read the data.

        Raises: StartError, StorageError.
        """
        self.config = find_level(config, env.disk) if existing is None else at_version(config, existing.version)
        self.env = env
        self._failed = failed
        self._peers = peers
        self._audit = audit
        self._flush = flush
        self._hang_up = hang_up
        self._removed = removed
        self._expires = expires
        self._stopped = False
        self._handed_over = False
        self.timers = Timers(failed)
        self.metrics = Metrics(extensive=config.extensive_metrics, minor=self.config.level.minor)
        snapshot_times = counts.observe_snapshots(self.metrics)
        self.booted = boot(self.config, env, self.wal_options(), existing, snapshot_times)
        self.config = self.booted.config
        self.budgets = budgets_of(self.config)
        try:
            parts = self._open_state()
            self._open_log(parts)
            self._open_requests(parts)
            self._start_maintenance(parts)
            self._connect()
        except BaseException:
            self.booted.wal.close()
            self.booted.backend.close()
            raise

    def wal_options(self) -> WalOptions:
        """How the log is written. The simulator overrides it."""
        return WalOptions(
            sync=NO_SYNC if self.config.unsafe_no_fsync else AUTO,
            on_sync=counts.observe_sync(self.metrics),
            on_write=counts.observe_write(self.metrics),
            failed=self._failed,
        )

    # The parts; each depends only on those before it.

    def _open_state(self) -> Parts:
        """Open the state machine and the components that commit it to the db file."""
        config, env, metrics, booted = self.config, self.env, self.metrics, self.booted
        backend = booted.backend
        self.commits = BackendCommits(
            backend,
            interval_s=config.backend_batch_interval_s,
            operations_max=config.backend_batch_limit,
            failed=self._failed,
            observed=counts.observe_commit(metrics),
        )
        self.compactions = Compactions(
            self.commits,
            pause_s=config.compaction_sleep_interval_s,
            failed=self._failed,
            stepped=counts.observe_compaction_step(metrics),
            finished=counts.observe_compaction(metrics, env.clock, backend),
        )
        self.header = HeaderBytes(cluster_id=booted.cluster.cluster_id, member_id=booted.member_id)
        self.lessor = Lessor(
            config.min_lease_ttl_s,
            backend,
            checkpoints=config.enable_lease_checkpoint,
            persist_checkpoints=config.enable_lease_checkpoint_persist,
            checkpoint_interval_s=lease_checkpoints.CHECKPOINT_INTERVAL_S,
            on_revoke=None if self._audit is None else self._audit.on_revoked,
        )
        # Leases first: restoring the store attaches keys to them.
        self.lessor.recover()
        self.store = Store(
            backend,
            leases=self.lessor,
            cache_bytes_max=self.budgets.value_cache,
            compaction_batch=max(1, config.compaction_batch_limit),
            hash_compactions=config.compact_hash_check,
        )
        self.store.restore()
        backend.find_free_pages()
        log.info("kvstore restored", extra={"current-rev": self.store.current_revision})
        self.alarms = Alarms(backend, enforces_all=config.level.enforces_all_alarms)
        self.auth = open_auth(config, backend)
        self.late_watchers = UnsyncedWatchers(self.store, self.timers, self._flush, self.env.clock.monotonic)
        self.storage_version = StorageVersion(config.level, backend, booted.cluster)
        return Parts(
            config=config,
            env=env,
            metrics=metrics,
            failed=self._failed,
            peers=self._peers,
            booted=booted,
            header=self.header,
            store=self.store,
            lessor=self.lessor,
            alarms=self.alarms,
            auth=self.auth,
            commits=self.commits,
            compactions=self.compactions,
            late_watchers=self.late_watchers,
            storage_version=self.storage_version,
        )

    def _open_log(self, parts: Parts) -> None:
        """Make raft, the applier and the driver."""
        config, env, booted = self.config, self.env, self.booted
        node = RawNode(
            RaftConfig(
                id=booted.member_id,
                storage=booted.log_storage,
                random=env.random.randrange,
                election_tick=config.election_ticks,
                heartbeat_tick=1,
                max_size_per_msg=MESSAGE_BYTES_MAX,
                max_inflight_msgs=INFLIGHT_MESSAGES_MAX,
                max_inflight_bytes=max(MESSAGE_BYTES_MAX, self.budgets.raft_log // 8),
                check_quorum=True,
                pre_vote=config.pre_vote,
            )
        )
        self.applier = Applier(
            parts,
            self,
            apply_conf_change=node.apply_conf_change,
            on_applied=counts.observe_applied(self.metrics, config.warning_apply_duration_s),
            on_slow=slow_apply_teller(config.warning_apply_duration_s, config.level.minor),
            slow_s=config.warning_apply_duration_s,
        )
        self._ids = RequestIds(booted.member_id, unix_ms=int(env.clock.time() * 1000))
        self.driver = Driver(
            booted,
            node,
            self.applier,
            clock=env.clock,
            request_ids=self._ids,
            listener=self,
            flush=self._flush,
        )
        self.read_index = self.driver.read_index
        # Messages may arrive before it is certain that this member may take part.
        self.driver.hold()

    def _open_requests(self, parts: Parts) -> None:
        """Make the parts that serve requests of v3 and v2."""
        config = self.config
        newer_peers = NewerPeers(self.env.disk, DataDir(config.data_dir).member) if config.level.has_v2 else None
        self.member_versions = MemberVersions(self.booted.cluster, self.driver, self._peers, newer_peers)
        self.alarms.has_etcd_peers = lambda: self.member_versions.has_etcd_peers
        self.defrags = Defrags(
            self.booted.backend,
            self.commits,
            failed=self._failed,
            expect_rush=self.driver.expect_rush,
            observed=self.metrics.backend_defrag_s.observe,
        )
        self.access = Access(
            self.auth,
            clock=self.env.clock,
            client_cert_auth=config.client_tls.authenticates_clients,
            timeout_s=config.request_timeout_s,
            applied_index=lambda: self.applier.applied_index,
            audit=self._audit,
        )
        self.proposals = Proposals(self.driver, self._ids, self.access, self.env.clock)
        self.service = Service(
            parts,
            self.driver,
            self.proposals,
            request_ids=self._ids,
            defrags=self.defrags,
            access=self.access,
            versions=self.member_versions,
        )
        self.v2 = V2Requests(self.booted.tree, self.proposals, self.driver, self.member_versions, self.env.clock)
        self.v2_auth = V2Auth(
            self.v2,
            self.auth,
            self.service.passwords,
            self.env.random,
            client_cert_auth=config.client_tls.authenticates_clients,
        )

    def _start_maintenance(self, parts: Parts) -> None:
        """Make the parts for background work; `start` starts them."""
        config, booted = self.config, self.booted
        self.tree_saves = TreeSaves(
            booted.tree, booted.cluster, members_only=not config.level.has_v2, failed=self._failed
        )
        self.retention = LogRetention(parts, self.driver)
        self.snapshots = Snapshots(parts, self.applier, self.tree_saves, self.retention)
        self.exchange = SnapshotExchange(parts, self.driver, self.tree_saves)
        self.lease_expiry = LeaseExpiry(self.proposals, self.driver, self.lessor, self._audit)
        self.versions = VersionMonitor(self.proposals, self.driver, booted.cluster, self.member_versions)
        self.auto_compaction = AutoCompaction.from_config(config)
        self.publisher = Publisher(
            self.proposals,
            self.driver,
            booted.cluster,
            self.member_versions,
            Attributes(name=config.name, client_urls=tuple(sorted(str(url) for url in config.advertise_client_urls))),
        )
        self.store.watchers.retention.is_space_short = self.applier.quota.is_near
        for job in self.store.compactions:
            self.compactions.start(job)
        booted.backend.before_commit.append(self._before_commit)

    def _connect(self) -> None:
        """Connect to the other members. The links need the whole member, so the driver gets them last."""
        if self._peers is not None:
            self.driver.links = self._peers.connect(self)
        cluster = self.booted.cluster
        for member in self.booted.remotes or cluster.members():
            if member.id != cluster.local_id:
                self.driver.links.add_peer(member.id, member.peer_urls)

    # Events of the log, from the driver.

    def on_leader(self) -> None:
        """The leader, or this member's role, changed."""
        if not self.driver.is_leader and self.lessor.is_primary:
            # Only a leader may expire leases.
            self.lessor.demote()
        self.proposals.note_local_reads()

    def on_applied(self) -> None:
        """A batch of entries was applied, or a snapshot."""
        self.access.poll()
        self.commits.after_batch()
        self.snapshots.after_batch()
        self.late_watchers.poll()

    def on_snapshot_wanted(self, message: Message) -> None:
        """A follower needs this MsgSnap with a db."""
        assert message.snapshot is not None
        self.retention.on_snapshot_sent(message.to, message.snapshot.index)
        self.exchange.send(message, self.driver.links)

    def on_snapshot(self, snapshot: Snapshot) -> None:
        """Raft accepted this snapshot of the leader: its state replaces the present one. Raises: StorageError."""
        self.exchange.install(snapshot)
        self.snapshots.note(snapshot.index)
        self.booted.wal.release_lock_to(snapshot.index)
        # Any member may have changed.
        cluster, links = self.booted.cluster, self.driver.links
        for member_id in cluster.removed_ids():
            links.remove_peer(member_id)
        for member in cluster.members():
            if member.id != cluster.local_id:
                links.add_peer(member.id, member.peer_urls)
        self.publisher.after_snapshot()
        self.late_watchers.poll()

    def on_failure(self, error: Exception) -> None:
        """Memory may be ahead of the disk: nothing more may be acknowledged or stored."""
        self._hang_up()
        self.commits.halt()
        self.booted.backend.refuse(error)
        self._failed(error)

    # Events of applied entries, beyond the state that they change.

    def on_empty_entry(self) -> None:
        """A leader's first entry was applied, so all earlier committed entries are applied here, too."""
        if self.driver.is_leader:
            self.lessor.promote(self.config.election_timeout_s, self.env.clock.monotonic())
        self.proposals.note_local_reads()

    def on_voters(self) -> None:
        """The voters may have changed; see the applier's `conf_state`."""
        self.proposals.note_local_reads()

    def on_member_change(self, change: MemberChange) -> None:
        """A member was added, removed, updated or promoted: adjust the peer links, or leave if it is this one."""
        links, own_id = self.driver.links, self.booted.member_id
        if isinstance(change, MemberRemoved):
            if change.member_id != own_id:
                links.remove_peer(change.member_id)
            else:
                # Leave a moment later, when the other members have applied the removal, too.
                asyncio.get_running_loop().call_later(REMOVAL_DELAY_S, self.leave)
        elif change.member is not None and change.member.id != own_id:
            update_link = links.update_peer if isinstance(change, MemberUpdated) else links.add_peer
            update_link(change.member.id, change.member.peer_urls)

    def on_cluster_version(self, *, is_lower: bool) -> None:
        """The cluster version was set. After a downgrade (`is_lower`), take a snapshot for the older release."""
        self._follow_storage_version()
        if is_lower:
            self.snapshots.force()

    def on_v2_outcome(self, request_id: int, outcome: Outcome) -> None:
        """The v2 tree's result for a request."""
        self.v2.on_outcome(request_id, outcome)

    def on_no_space(self, done: Callable[[], None]) -> None:
        """A write exceeded the quota: raise the alarm, then call `done`."""
        self.proposals.raise_alarm(NOSPACE, self.booted.member_id, lambda _: done())

    # Other events.

    def _follow_storage_version(self) -> None:
        if self.storage_version.follow():
            # A copy of the db records which release can read it. Begin the commit after the entry that is being
            # applied.
            asyncio.get_running_loop().call_soon(self.commits.commit_then, _nothing)

    def _before_commit(self) -> None:
        """Prepare a commit of the backend: the WAL's commit index has to cover it first."""
        self.driver.write_hard_state()
        applier = self.applier
        schema.write_consistent_index(self.booted.backend, applier.consistent_index, applier.consistent_term)
        if applier.conf_state.voters:
            schema.write_conf_state(self.booted.backend, applier.conf_state)

    def leave(self) -> None:
        """Stop after the removal from the cluster."""
        log.warning("the member has been permanently removed from the cluster")
        log.warning("data-dir used by this member must be removed")
        self._removed()

    # Life cycle.

    def start(self, ready: Callable[[], None]) -> None:
        """Replay the log, become leader, and call `ready` once the cluster knows this member."""
        note_start(self.booted.cluster)
        self.booted.wal.on_watch(self._watch_wal)
        self.driver.drain()
        # Only after the replay, which has to be complete before the election below.
        tally = self.applier.counts
        self.commits.limit(self.budgets.backend, lambda: tally.put_bytes, self.driver.on_backend_full)
        if "backend_batch_interval_s" in self.config.unset:
            # The quota counts only committed changes, so commits stay frequent when it is near.
            self.commits.may_postpone = lambda: self.applier.quota.bytes_left > quota.MARGIN_BYTES
        self._start_timers()
        config, driver = self.config, self.driver
        if self.applier.conf_state.voters == (self.booted.member_id,):
            # The only voter need not wait for an election timeout.
            driver.node.campaign()
            driver.wake()
        elif config.initial_election_tick_advance:
            # Downtime counts towards the election timeout; one tick is left for a leader's heartbeat.
            for _ in range(max(0, config.election_ticks - 2)):
                driver.node.tick()

        def published() -> None:
            self.versions.check()
            ready()

        self.publisher.start(published)

    def _start_timers(self) -> None:
        """Start the periodic work."""
        config, service, every, now = self.config, self.service, self.timers.every, self.env.clock.monotonic
        every("raft tick", config.tick_s, self._tick)
        if self._expires:
            every("lease expiry", LEASE_INTERVAL_S, self._expire_leases)
            every("v2 expiry", SYNC_INTERVAL_S, self.v2.sync)
        if config.enable_lease_checkpoint:
            every(
                "lease checkpoints", lease_checkpoints.CHECK_INTERVAL_S, lambda: service.lease_checkpoints.check(now())
            )
        every("cluster version", VERSION_CHECK_S, self.versions.check)
        every("level", HELD_DOWN_CHECK_S, lambda: warn_if_held_down(self.booted.cluster, self.member_versions.others()))
        every("storage version", VERSION_CHECK_S, self._follow_storage_version)
        if config.downgrade_check_time_s > 0:
            every("downgrade check", config.downgrade_check_time_s, service.downgrades.check)
        every("purge", PURGE_INTERVAL_S, self.snapshots.begin_purge)
        compaction = self.auto_compaction
        if compaction is not None:
            compaction.start(now(), self.store.current_revision)
            every("auto compaction", 1.0, self._compact_if_due)

    @property
    def _ignores_corruption(self) -> bool:
        """Whether an alarm CORRUPT is suspended: not all members may refuse the changes that it forbids."""
        return not self.alarms.corrupt and bool(self.alarms.get(CORRUPT))

    def _expire_leases(self) -> None:
        if not self._ignores_corruption:
            self.lease_expiry.check(self.env.clock.monotonic())

    def _compact_if_due(self) -> None:
        if self.auto_compaction is not None and not self._ignores_corruption:
            now, is_unsafe = self.env.clock.monotonic(), self.service.mixed_cluster.endangers_peers
            compact_if_due(self.auto_compaction, now, self.store, self.driver, self.proposals, is_unsafe)

    def _tick(self) -> None:
        self.driver.tick()
        self.member_versions.note_changes()
        self.access.poll()
        if not self.read_index.is_idle:
            self.read_index.tick(self.env.clock.monotonic())

    async def stop(self) -> None:
        """Write all pending data and close all files."""
        if self._stopped:
            return
        await self.hand_over()
        self._stopped = True
        self.member_versions.note_changes()
        self.read_index.stop()
        self._stop_workers()
        try:
            self.driver.stop()
        finally:
            await self._wait_for_disk()
            try:
                self.booted.backend.close()  # which commits what is left
            finally:
                self.booted.wal.close()

    async def abandon(self) -> None:
        """Close everything without another write: memory and disk may differ."""
        self._stopped = True
        self.driver.abandon()
        self._stop_workers()
        await self._wait_for_disk()
        self.booted.wal.abandon()
        self.booted.backend.abandon()

    def _stop_workers(self) -> None:
        for worker in (
            self.driver.links,
            self.exchange,
            self.tree_saves,
            self.compactions,
            self.snapshots,
            self.service.passwords,
            self.publisher,
            self.timers,
        ):
            worker.stop()

    async def _wait_for_disk(self) -> None:
        await self.defrags.stop()
        await self.commits.stop()

    async def hand_over(self) -> None:
        """Transfer leadership before a leader stops, so that no election timeout is needed; once.

        Watches should still be open at that point. Their clients resume on another member, and give up if it has no
        leader.
        """
        cluster, active_since = self.booted.cluster, self.driver.links.active_since
        if self._handed_over or not self.driver.is_leader or len(cluster.voters()) < 2:
            return
        self._handed_over = True
        if cluster.is_removed(cluster.local_id):
            # The other members ignore it already.
            return

        def longest_connected() -> int:
            voters = [voter.id for voter in cluster.voters() if voter.id != cluster.local_id and active_since(voter.id)]
            return min(voters, key=active_since, default=0)

        await hand_over(longest_connected, self.service.move_leader, active_since)

    def _watch_wal(self, fileno: int, is_wanted: bool) -> None:
        """Start or stop watching the descriptor on which the WAL's helper process reports finished syncs."""
        loop = asyncio.get_running_loop()
        if is_wanted:
            loop.add_reader(fileno, self.booted.wal.on_readable)
        else:
            loop.remove_reader(fileno)
