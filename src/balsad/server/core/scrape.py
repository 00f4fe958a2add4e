"""Copying of counters from the parts of a member into its metrics, at each scrape."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from balsad.errors import Code
from balsad.server.config.feature_gates import gate_states
from balsad.server.config.versions import GO_VERSION
from balsad.server.membership.ids import format_id
from balsad.server.observe.limit_log import Limit
from balsad.server.proto import rpc_pb2

_STREAMS: Final = {
    "/etcdserverpb.Watch/Watch": "watch",
    "/etcdserverpb.Lease/LeaseKeepAlive": "lease-keepalive",
}

if TYPE_CHECKING:
    from balsad.server.core.member import Member
    from balsad.server.env.cycle_sweep import CycleSweep
    from balsad.server.observe.cells import Counter, LabelledCounter
    from balsad.server.observe.metrics import Metrics
    from balsad.server.transport.budget import ClientBudget
    from balsad.server.transport.methods import Method
    from balsad.server.v2store.store import Store as V2Store


def copy_counts(member: Member, ranges: int) -> None:
    """Copy all numbers of the member that its metrics do not count themselves. `ranges`: number of ranges so far."""
    metrics, cluster, backend = member.metrics, member.booted.cluster, member.booted.backend
    driver, applier, store, config = member.driver, member.applier, member.store, member.config
    watchers = store.watchers
    metrics.has_leader.value = int(driver.leader != 0)
    metrics.is_leader.value = int(driver.is_leader)
    metrics.is_learner.value = int(member.service.is_learner)
    metrics.leader_changes_seen.value = driver.leader_changes
    metrics.proposals_committed.value = driver.committed_index
    metrics.proposals_applied.value = applier.applied_index
    metrics.proposals_pending.value = len(driver.waiting)
    metrics.proposals_failed.value = driver.proposals_failed
    metrics.heartbeat_send_failures.value = driver.heartbeats_late
    metrics.slow_read_indexes.value = member.read_index.slow
    metrics.read_indexes_failed.value = member.read_index.failed
    metrics.quota_backend_bytes.value = applier.quota.limit_bytes
    metrics.server_id.of(format_id(cluster.local_id)).value = 1
    metrics.server_version.of(config.level.release).value = 1
    metrics.go_version.of(GO_VERSION).value = 1
    level = config.level
    for name, stage, is_on in gate_states(config, level.minor) if level.has_new_errors else ():
        metrics.feature_enabled.of(name, stage).value = int(is_on)
    metrics.alarms.clear()
    for alarm in member.alarms.get():
        metrics.alarms.of(format_id(alarm.memberID), rpc_pb2.AlarmType.Name(alarm.alarm)).value = 1
    version = cluster.version
    if version is not None:
        metrics.cluster_version.clear()
        metrics.cluster_version.of(version.short()).value = 1
    metrics.lease_expired.value = member.lease_expiry.expired_total
    metrics.db_size_bytes.value = backend.size
    metrics.db_size_in_use_bytes.value = backend.size_in_use
    metrics.db_open_read_transactions.value = 1 + backend.open_readers  # etcd always has one open, and counts it
    metrics.range_total.value = ranges + applier.counts.ranges
    metrics.put_total.value = applier.counts.puts
    metrics.delete_total.value = applier.counts.deletes
    metrics.txn_total.value = applier.counts.txns
    metrics.put_size_bytes.value = applier.counts.put_bytes
    metrics.keys.value = store.key_count
    metrics.watch_streams.value = watchers.stream_count
    metrics.watchers.value = watchers.watcher_count
    metrics.slow_watchers.value = watchers.slow_count
    metrics.pending_events.value = watchers.pending_count
    metrics.events.value = watchers.event_count
    metrics.current_revision.value = store.current_revision
    metrics.compact_revision.value = store.compact_revision
    metrics.auth_revision.value = member.auth.revision
    metrics.lease_renewed.value = member.lessor.renewals
    metrics.defrag_inflight.value = int(member.defrags.is_running)
    metrics.lease_granted.value = applier.counts.leases_granted
    metrics.lease_revoked.value = applier.counts.leases_revoked


def copy_stream_failures(metrics: Metrics, methods: Iterable[Method]) -> None:
    """Copy the number of streams that ended with an invalid or too large request."""
    for method in methods:
        api = _STREAMS.get(method.path)
        if api is not None:
            failures = method.failed.get(Code.INTERNAL, 0) + method.failed.get(Code.RESOURCE_EXHAUSTED, 0)
            if failures:
                metrics.server_stream_failures.of("receive", api).value = failures


def copy_v2_counts(metrics: Metrics, tree: V2Store) -> None:
    """Copy the numbers of the v2 tree."""
    counters = tree.counters
    _copy_by_action(metrics.v2_reads, counters.reads)
    _copy_by_action(metrics.v2_writes, counters.writes)
    metrics.v2_expires.value = counters.expires
    metrics.v2_watch_requests.value = counters.watch_requests
    metrics.v2_watchers.value = tree.hub.count


def copy_client_requests(metrics: Metrics, requests: Mapping[tuple[str, str], Counter]) -> None:
    """Copy the number of requests by kind (unary or stream) and the client's API version."""
    for (kind, version), counter in requests.items():
        metrics.client_requests.of(kind, version).value = counter.value


def _copy_by_action(cells: LabelledCounter, counts: dict[str, int]) -> None:
    for action, count in counts.items():
        cells.of(action).value = count


def copy_sweep_counts(metrics: Metrics, sweep: CycleSweep) -> None:
    metrics.cycle_sweeps.of().value = sweep.sweeps
    metrics.cycle_sweep_freed.of().value = sweep.freed_objects


def copy_memory_use(member: Member, clients: ClientBudget) -> None:
    """Copy the size and use of each memory budget, and the number of exceeded limits."""
    metrics, budgets, storage = member.metrics, member.budgets, member.booted.log_storage
    waiting = clients.admission.used_bytes
    metrics.memory_limit_bytes.of().value = member.config.memory_limit_bytes
    for name, size, used in (
        ("value_cache", budgets.value_cache, member.store.cache.size),
        ("raft_log", budgets.raft_log, storage.bytes_between(0, member.applier.applied_index)),
        ("backend", budgets.backend, member.commits.pending_bytes),
        ("clients", clients.limit_bytes, clients.used_bytes()),
        ("waiting_requests", budgets.waiting_requests, waiting),
    ):
        metrics.memory_budget_bytes.of(name).value = size
        metrics.memory_used_bytes.of(name).value = used
    metrics.backend_stalls.of().value = member.commits.stalls
    for limit in Limit:
        metrics.limits_exceeded.of(limit.value).value = clients.limit_log.counts.get(limit, 0)
