"""Samples of a member's last hour from its metrics: rates, latencies, slow requests, sizes.

The counters are read every few seconds, and their increase is recorded. Serving a request costs nothing extra.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.metrics import quantile

if TYPE_CHECKING:
    from balsad.balsadm.cluster.metrics import Metrics as MetricsPage
    from balsad.server.observe import Metrics
    from balsad.server.observe.cells import Histogram

INTERVAL_S: Final = 10.0
SAMPLES: Final = 360


@dataclass(frozen=True, slots=True)
class Sample:
    """The metrics of one interval. Times are in seconds, None without a measurement."""

    reads_per_s: float
    writes_per_s: float
    apply_s: float | None
    sync_s: float | None
    commit_s: float | None
    slow: int
    peer_s: float | None = None
    leader_changes: int = 0
    size: int = 0
    in_use: int = 0
    quota: int = 0
    taken: float = field(default_factory=time.time, compare=False)
    """The end of the interval, in seconds since the epoch."""


@dataclass(frozen=True, slots=True)
class Buckets:
    """A histogram: the number of values between each bound and the one before; the last is above all."""

    bounds: Sequence[float] = ()
    counts: Sequence[float] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    reads: float
    writes: float
    slow: float
    leader_changes: float
    size: float
    in_use: float
    quota: float
    times: Mapping[str, Buckets] = field(default_factory=dict)


def sample_between(before: Reading | None, now: Reading, seconds: float) -> Sample:
    """The difference of two readings; a smaller counter means that the member restarted."""

    def grown(name: str) -> float:
        was = 0.0 if before is None else getattr(before, name)
        is_now: float = getattr(now, name)
        return is_now - was if is_now >= was else is_now

    def timed(name: str) -> float | None:
        new = now.times.get(name, Buckets())
        old = Buckets() if before is None else before.times.get(name, Buckets())
        was = old.counts if len(old.counts) == len(new.counts) else (0.0,) * len(new.counts)
        counts = [max(0.0, count - less) for count, less in zip(new.counts, was, strict=True)]
        return quantile(new.bounds, counts)

    return Sample(
        reads_per_s=grown("reads") / seconds,
        writes_per_s=grown("writes") / seconds,
        apply_s=timed("apply"),
        sync_s=timed("sync"),
        commit_s=timed("commit"),
        peer_s=timed("peer"),
        slow=int(grown("slow")),
        leader_changes=int(grown("leader_changes")),
        size=int(now.size),
        in_use=int(now.in_use),
        quota=int(now.quota),
    )


def reading_of(metrics: Metrics) -> Reading:
    for copy in metrics.on_scrape:
        copy()
    return Reading(
        reads=metrics.range_total.value,
        writes=metrics.put_total.value + metrics.delete_total.value,
        slow=metrics.slow_apply.value,
        leader_changes=metrics.leader_changes_seen.value,
        size=metrics.db_size_bytes.value,
        in_use=metrics.db_size_in_use_bytes.value,
        quota=metrics.quota_backend_bytes.value,
        times={
            "apply": _added(cell for _, cell in metrics.apply_duration_s.items()),
            "sync": _added([metrics.wal_fsync_s]),
            "commit": _added([metrics.backend_commit_s]),
            "peer": _added(cell for _, cell in metrics.peer_round_trip_s.items()),
        },
    )


def _added(cells: Iterable[Histogram]) -> Buckets:
    cells = list(cells)
    if not cells:
        return Buckets()
    return Buckets(cells[0].bounds, [sum(counts) for counts in zip(*(cell.counts for cell in cells), strict=True)])


def reading_of_page(page: MetricsPage) -> Reading:
    """The counters of a member as its `/metrics` has them; names are etcd's."""

    def value(*names: str) -> float:
        return next((number for name in names if (number := page.value(name)) is not None), 0.0)

    return Reading(
        reads=value("etcd_mvcc_range_total", "etcd_debugging_mvcc_range_total"),
        writes=value("etcd_mvcc_put_total", "etcd_debugging_mvcc_put_total")
        + value("etcd_mvcc_delete_total", "etcd_debugging_mvcc_delete_total"),
        slow=value("etcd_server_slow_apply_total"),
        leader_changes=value("etcd_server_leader_changes_seen_total"),
        size=value("etcd_mvcc_db_total_size_in_bytes"),
        in_use=value("etcd_mvcc_db_total_size_in_use_in_bytes"),
        quota=value("etcd_server_quota_backend_bytes"),
        times={
            name: Buckets(*page.buckets(f"etcd_{metric}_duration_seconds"))
            for name, metric in (
                ("apply", "server_apply"),
                ("sync", "disk_wal_fsync"),
                ("commit", "disk_backend_commit"),
            )
        }
        | {"peer": Buckets(*page.buckets("etcd_network_peer_round_trip_time_seconds"))},
    )


class Samples:
    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._last: Reading | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._at = 0.0
        self.ring: deque[Sample] = deque(maxlen=SAMPLES)

    def start(self) -> None:
        self._at = asyncio.get_running_loop().time()
        self._take()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _take(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(INTERVAL_S, self._take)
        is_first = self._last is None
        now, before = loop.time(), self._at
        self._at = now
        sample = self.read(max(now - before, 0.001))
        if not is_first:
            self.ring.append(sample)

    def read(self, seconds: float) -> Sample:
        """The increase of the counters since the last reading."""
        now = reading_of(self._metrics)
        sample, self._last = sample_between(self._last, now, seconds), now
        return sample
