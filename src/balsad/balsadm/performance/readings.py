"""A member's samples, from consecutive readings of its metrics.

A `Reading` is the member's Prometheus metrics at one time. A `MemberSample` is what happened between two readings, and
`MemberSeries` makes it. The *sampler* is balsadm itself: after each reading, it times a few requests of its own.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.performance.calls import MethodCalls, count_calls
from balsad.balsadm.performance.samples import SLOW_PROBE_S, Latency, MemberSample

_SYNC: Final = "etcd_disk_wal_fsync_duration_seconds"
_ROUND_TRIP: Final = "etcd_network_peer_round_trip_time_seconds"
_PENDING: Final = "etcd_server_proposals_pending"
_CPU: Final = "process_cpu_seconds_total"
_START_TIME: Final = "process_start_time_seconds"
_WATCHERS: Final = "etcd_debugging_mvcc_watcher_total"
_KEPT_ENTRIES: Final = 5000
"""What etcd keeps of its log after a snapshot. From 3.6 on, it takes one in memory every 100 entries."""
_ENTRY_BYTES: Final = 150
"""The assumed memory of a log entry, without the key and value of a put."""
_SNAPSHOT_MESSAGE_BYTES: Final = 32 << 10
"""The size of a message in a snapshot stream. A backup's download is subtracted from the clients' traffic."""
_IDLE_LINK_BYTES_PER_S: Final = 20
"""Above a link's own keep-alive messages, and below raft's heartbeats."""


@dataclass(frozen=True, slots=True)
class Reading:
    """A member's metrics at one time, with the durations of the sampler's own requests after them."""

    metrics: Metrics
    at: float
    """By the monotonic clock."""
    read_s: float | None = None
    """The duration of a linearizable read."""
    quorum_s: float | None = None
    """The part of it that was spent waiting for other members; None if it failed."""
    status_s: float = 0.0
    """The duration of a status request. `jitter_s` is the spread of the last few."""
    jitter_s: float = 0.0
    is_blocked: bool = False
    """Whether the read timed out."""
    probes_s: tuple[tuple[float, float], ...] = ()
    """The durations of each linearizable read and of the status request after it."""
    own_calls: Mapping[str, int] = field(default_factory=dict)
    """The sampler's calls after it read the metrics, by method."""

    def gauge(self, name: str) -> int:
        """Return a gauge or a counter as an integer; 0 if the member lacks it."""
        return int(self.metrics.value(name) or 0)

    def log_bytes(self, snapshot_index: int | None) -> int | None:
        """An estimate of the Raft log in memory. `snapshot_index` is that of the newest .snap file, if it is known."""
        budgets = self.metrics.by_label("balsad_memory_budget_used_bytes", "budget")
        if budgets:  # balsad reports the size itself
            return int(budgets.get("raft_log", 0))
        committed = self.gauge("etcd_server_proposals_committed_total")
        entries = _KEPT_ENTRIES
        versions = self.metrics.by_label("etcd_server_version", "server_version")
        is_before_3_6 = any(re.match(r"3\.[0-5]\.", version) for version in versions)
        # Before 3.6, the log also has all entries since the last snapshot on disk.
        if is_before_3_6:
            if snapshot_index is None:
                return None
            entries += max(0, committed - snapshot_index)
        put_bytes = self.gauge("etcd_debugging_mvcc_total_put_size_in_bytes")
        puts = max(1, self.gauge("etcd_mvcc_put_total"))
        # Each entry has a fixed overhead, and each put also has the mean size of all puts.
        entries = min(entries, committed)
        return entries * _ENTRY_BYTES + min(entries, puts) * put_bytes // puts


class MemberSeries:
    """Turns each reading of one member into the sample since the previous one."""

    def __init__(self, name: str, host: str = "") -> None:
        self._name, self._host = name, host
        self._last: Reading | None = None
        # The last known round trip to each peer, by ID, and how long the present WAL sync has been stalled.
        self._round_trips_s: dict[str, float] = {}
        self._stalled_s = 0.0
        self.calls: dict[str, MethodCalls] = {}
        """Those of the latest sample."""

    def fail(self, error: str) -> MemberSample:
        """Return the sample for a failed reading, and begin the series again."""
        self._last, self.calls = None, {}
        return MemberSample(name=self._name, host=self._host, error=error)

    def add(self, reading: Reading, peer_names: Mapping[str, str]) -> MemberSample:
        """The first sample, also after a failure or a restart, has no data. `peer_names` are by member ID."""
        before, self._last = self._last, reading
        if before is None or _has_restarted(before, reading):
            self._round_trips_s, self._stalled_s, self.calls = {}, 0.0, {}
            return MemberSample(
                name=self._name,
                host=self._host,
                is_leader=bool(reading.gauge("etcd_server_is_leader")),
                started_at=reading.gauge(_START_TIME),
            )
        change = _Change(before, reading)
        self._stalled_s = self._stalled_s + change.seconds if change.is_stalled() else 0.0
        self._round_trips_s |= change.round_trips_s()
        active = reading.metrics.by_label("etcd_network_active_peers", "Remote")
        calls = change.by_label("grpc_server_started_total", "grpc_method")
        snapshot_messages = change.by_label("grpc_server_msg_sent_total", "grpc_method").get("Snapshot", 0)
        sent_bytes = change.count("etcd_network_client_grpc_sent_bytes_total")
        # The sampler made its requests after the earlier reading, so they fall into this interval.
        self.calls = count_calls(before.metrics, reading.metrics, before.own_calls)
        granted = reading.gauge("etcd_debugging_lease_granted_total")
        own_reads = before.own_calls.get("Range", 0)
        return MemberSample(
            name=self._name,
            host=self._host,
            seconds=change.seconds,
            sync=change.latency(_SYNC),
            wal_write=change.latency("etcd_disk_wal_write_duration_seconds"),
            commit=change.latency("etcd_disk_backend_commit_duration_seconds"),
            apply=change.latency("etcd_server_apply_duration_seconds"),
            # etcd_mvcc_range_total would include the lookups of previous values for watches.
            reads=max(0, int(calls.get("Range", 0) + calls.get("RangeStream", 0)) - own_reads),
            puts=change.count("etcd_mvcc_put_total"),
            deletes=change.count("etcd_mvcc_delete_total"),
            put_bytes=change.count("etcd_debugging_mvcc_total_put_size_in_bytes"),
            sent_bytes=max(0, sent_bytes - int(snapshot_messages) * _SNAPSHOT_MESSAGE_BYTES),
            events=change.count("etcd_debugging_mvcc_events_total"),
            slow_requests=change.count("etcd_server_slow_apply_total"),
            leader_changes=change.count("etcd_server_leader_changes_seen_total"),
            cpu_s=round(max(0.0, reading.metrics.total(_CPU) - before.metrics.total(_CPU)), 3),
            calls=sum(method.count for method in self.calls.values()),
            logins=self.calls.get("Authenticate", MethodCalls()).count,
            new_watches=change.new_watches(),
            leases_granted=change.count("etcd_debugging_lease_granted_total"),
            leases_renewed=change.count("etcd_debugging_lease_renewed_total"),
            leases_expired=change.count("etcd_debugging_server_lease_expired_total"),
            # A linearizable read takes longer than a status request by its wait for the quorum.
            quorum_waits=Latency.of(max(0.0, read_s - status_s) for read_s, status_s in reading.probes_s),
            slow_statuses=sum(status_s > SLOW_PROBE_S for _, status_s in reading.probes_s),
            slow_watchers=change.lowest("etcd_debugging_mvcc_slow_watcher_total"),
            memory=reading.gauge("process_resident_memory_bytes"),
            stalled_s=self._stalled_s,
            read_s=max((end.read_s for end in (before, reading) if end.read_s is not None), default=None),
            quorum_s=min((end.quorum_s for end in (before, reading) if end.quorum_s is not None), default=None),
            status_s=max(before.status_s, reading.status_s),
            jitter_s=reading.jitter_s,
            pending=change.lowest(_PENDING),
            # A dead peer's last round trip is reported forever.
            round_trips_s={
                peer_names.get(id, id): value for id, value in self._round_trips_s.items() if active.get(id)
            },
            is_leader=bool(reading.gauge("etcd_server_is_leader")) and not self._stalled_s,
            has_leader=bool(reading.gauge("etcd_server_has_leader")),
            watches=reading.gauge(_WATCHERS),
            open_files=reading.gauge("process_open_fds"),
            size=reading.gauge("etcd_mvcc_db_total_size_in_bytes"),
            in_use=reading.gauge("etcd_mvcc_db_total_size_in_use_in_bytes"),
            quota=reading.gauge("etcd_server_quota_backend_bytes"),
            keys=reading.gauge("etcd_debugging_mvcc_keys_total"),
            leases=max(0, granted - reading.gauge("etcd_debugging_lease_revoked_total")),
            started_at=reading.gauge(_START_TIME),
        )


def _has_restarted(before: Reading, after: Reading) -> bool:
    has_fewer_syncs = after.gauge(f"{_SYNC}_count") < before.gauge(f"{_SYNC}_count")
    return has_fewer_syncs or before.gauge(_START_TIME) != after.gauge(_START_TIME)


class _Change:
    """The difference of two readings of one process."""

    def __init__(self, before: Reading, after: Reading) -> None:
        self._before, self._after = before, after
        self.seconds = after.at - before.at

    def count(self, name: str) -> int:
        """Return how much a counter has grown."""
        return max(0, self._after.gauge(name) - self._before.gauge(name))

    def lowest(self, name: str) -> int:
        """Return the lower of a gauge's two values, so that a peak in only one reading does not count."""
        return min(self._before.gauge(name), self._after.gauge(name))

    def by_label(self, name: str, label: str) -> dict[str, float]:
        """Return how much a counter has grown, for each value of a label."""
        old = self._before.metrics.sums_by_label(name, label)
        return {key: value - old.get(key, 0) for key, value in self._after.metrics.sums_by_label(name, label).items()}

    def new_watches(self) -> int:
        """Estimate how many watches were created.

        A watch may have a stream of its own. On a shared stream, the requests are the creations plus the cancellations,
        and the growth is the creations minus the cancellations. So half their sum is the creations.
        """
        streams = self.by_label("grpc_server_started_total", "grpc_method").get("Watch", 0)
        requests = self.by_label("grpc_server_msg_received_total", "grpc_method").get("Watch", 0)
        growth = self._after.gauge(_WATCHERS) - self._before.gauge(_WATCHERS)
        return round(max(streams, (requests + growth) / 2))

    def latency(self, name: str) -> Latency:
        """Return the histogram of the durations that were observed between the readings."""
        before, after = self._before.metrics, self._after.metrics
        bounds, counts = after.buckets(name)
        if not bounds:
            return Latency()
        old_counts = before.buckets(name)[1] or [0.0] * len(counts)
        # The last bucket has no bound, so it gets twice the one before it.
        rows = zip([*bounds, 2 * bounds[-1]], counts, old_counts, strict=False)
        buckets = tuple((bound, int(new - old)) for bound, new, old in rows if new > old)
        return Latency(buckets, after.total(f"{name}_sum") - before.total(f"{name}_sum"))

    def round_trips_s(self) -> dict[str, float]:
        """Return the mean round trip to each peer that was measured in this interval, by member ID."""
        sums, counts = self.by_label(f"{_ROUND_TRIP}_sum", "To"), self.by_label(f"{_ROUND_TRIP}_count", "To")
        return {peer: sums.get(peer, 0.0) / count for peer, count in counts.items() if count > 0}

    def is_stalled(self) -> bool:
        """Whether the member seems to wait for one WAL sync.

        A sync is not in the metrics until it returns. Meanwhile raft's loop stands still.

        So the member keeps its leader and receives messages, unlike one that is partitioned; and it does not respond to
        them, unlike one that is busy applying. A sole member can only be recognized by its waiting proposals.
        """
        # A sync has finished, or the member had no leader in one of the readings.
        if self.count(f"{_SYNC}_count") or not self.lowest("etcd_server_has_leader"):
            return False
        received = self.by_label("etcd_network_peer_received_bytes_total", "From").values()
        if not received:  # it has no peers
            is_defragmenting = self._after.gauge("etcd_disk_defrag_inflight")
            is_busy = is_defragmenting or self.count("etcd_server_proposals_applied_total")
            return bool(self.lowest(_PENDING)) and not is_busy
        sent = self.by_label("etcd_network_peer_sent_bytes_total", "To").values()
        is_mute = max(sent, default=0) < _IDLE_LINK_BYTES_PER_S * self.seconds  # it sends no raft messages
        return self._after.is_blocked and any(received) and is_mute
