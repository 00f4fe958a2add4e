"""What happened in a cluster during an interval. Consecutive samples merge into a sample of the longer interval.

The guard stores these classes by their field names: add fields with defaults, and rename none.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import median_high, median_low
from typing import Any, Final

from balsad.balsadm.hosts.model.usage import HostUsage
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.calls import MethodCalls, total_calls
from balsad.balsadm.performance.traffic import Traffic, mean_traffic
from balsad.base.load import Load

INTERVAL_S: Final = 10.0
"""Between the samples of the guard and the web UI."""
SLOW_PROBE_S: Final = 0.128
"""A bound of `Latency` below 200 ms, which is the least time that TCP takes to resend a lost packet."""


@dataclass(frozen=True, slots=True)
class Latency:
    """A histogram whose bounds double, as all of etcd's do."""

    buckets: tuple[tuple[float, int], ...] = ()
    """The upper bound in seconds and the count of each bucket that is not empty, in ascending order."""
    total_s: float = 0.0

    @classmethod
    def of(cls, durations_s: Iterable[float]) -> Latency:
        values = list(durations_s)
        counts = Counter(0.001 * 2 ** math.ceil(math.log2(max(1.0, 1000 * value))) for value in values)
        return cls(tuple(sorted(counts.items())), round(sum(values), 6))

    @property
    def count(self) -> int:
        return self.count_above(0.0)

    def count_above(self, seconds: float) -> int:
        """The number of values that certainly took longer."""
        return sum(count for bound, count in self.buckets if bound / 2 >= seconds)

    def quantile(self, share: float) -> float | None:
        """Interpolated within its bucket; the mean if all values are in one bucket."""
        if len(self.buckets) == 1:
            return self.total_s / self.count
        rank = share * self.count
        for bound, count in self.buckets:
            if rank <= count:
                return bound / 2 * (1 + rank / count)
            rank -= count
        return None

    @property
    def median_s(self) -> float:
        return self.quantile(0.5) or 0.0

    def __add__(self, other: Latency) -> Latency:
        counts = Counter(dict(self.buckets)) + Counter(dict(other.buckets))
        return Latency(tuple(sorted(counts.items())), self.total_s + other.total_s)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSample:
    """One member during an interval.

    The fields from `sync` to `slow_statuses` count what happened in `seconds`: `rate` gives them per second. Gauges,
    such as `memory` and `size`, are those of the latest reading, unless their description says otherwise.
    """

    name: str
    host: str = ""
    error: str = ""
    """Why its metrics could not be read at the end of the interval."""
    seconds: float = 0.0
    """The time that its sums cover; 0 if it has no data."""

    sync: Latency = Latency()
    """Of the WAL."""
    wal_write: Latency = Latency()
    commit: Latency = Latency()
    apply: Latency = Latency()
    reads: int = 0
    puts: int = 0
    deletes: int = 0
    put_bytes: int = 0
    sent_bytes: int = 0
    """To clients, without snapshots."""
    events: int = 0
    slow_requests: int = 0
    leader_changes: int = 0
    cpu_s: float = 0.0
    calls: int = 0
    logins: int = 0
    new_watches: int = 0
    leases_granted: int = 0
    leases_renewed: int = 0
    leases_expired: int = 0
    quorum_waits: Latency = Latency()
    """For each of the sampler's linearizable reads, how much longer it took than a status request right after it."""
    slow_statuses: int = 0
    """How many of those status requests took over SLOW_PROBE_S."""

    stalled_s: float = 0.0
    """For how long it has been seen waiting for one sync."""
    read_s: float | None = None
    """The slowest of the sampler's linearizable reads."""
    quorum_s: float | None = None
    """How long those reads usually waited for the other members; None if all failed."""
    status_s: float = 0.0
    """The usual duration of a status request. It needs no disk, so it shows a shortage of CPU."""
    jitter_s: float = 0.0
    """The spread of the last few of those durations."""
    pending: int = 0
    """The lowest number of waiting proposals."""

    round_trips_s: Mapping[str, float] = field(default_factory=dict)
    """By peer name. Members report them every 30 s."""
    is_leader: bool = False
    has_leader: bool = True
    has_counters: bool = False
    """Whether it reported its load by prefix and client."""
    watches: int = 0
    slow_watchers: int = 0
    """The lowest number of watchers that were behind."""
    memory: int = 0
    """Resident bytes."""
    open_files: int = 0
    size: int = 0
    in_use: int = 0
    quota: int = 0
    """Like `size` and `in_use`, in bytes of its database."""
    keys: int = 0
    leases: int = 0
    """A lower bound: the metrics do not count those that it loaded at its start."""
    log_bytes: int | None = None
    """An estimate of the Raft log in its memory."""
    is_balsad: bool = False
    started_at: float = 0.0

    usage: HostUsage | None = None
    """The latest reading of its host, which may precede the interval."""
    addresses: Mapping[str, Traffic] | None = None
    """Its clients according to the latest socket tables of its host."""

    @property
    def connections(self) -> int:
        """Without a socket table, its open files, of which a few are no connections."""
        if self.addresses is None:
            return self.open_files
        return sum(traffic.connections for traffic in self.addresses.values())

    def rate(self, amount: float) -> float:
        return amount / self.seconds if self.seconds else 0.0


_LATENCIES: Final = ("sync", "wal_write", "commit", "apply", "quorum_waits")
_SUMS: Final = (
    *("seconds", "reads", "puts", "deletes", "put_bytes", "sent_bytes", "events", "slow_requests", "leader_changes"),
    *("cpu_s", "leases_granted", "leases_renewed", "leases_expired", "slow_statuses", "calls", "logins", "new_watches"),
)


@dataclass(frozen=True, slots=True)
class Gap:
    """A source that could not be read: `metrics`, `counters`, `watch`, `host`, `resources` or `sockets`."""

    source: str
    about: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSample:
    start: float
    end: float
    members: tuple[MemberSample, ...] = ()
    prefixes: Mapping[str, Load] = field(default_factory=dict)
    clients: Mapping[str, Load] = field(default_factory=dict)
    calls: Mapping[str, MethodCalls] = field(default_factory=dict)
    logged_prefixes: Mapping[str, Load] = field(default_factory=dict)
    logged_clients: Mapping[str, Load] = field(default_factory=dict)
    """The slow requests that etcd logged in the minute before `end`."""
    gaps: tuple[Gap, ...] = ()

    @property
    def seconds(self) -> float:
        return self.end - self.start

    @property
    def measured(self) -> list[MemberSample]:
        return [member for member in self.members if member.seconds]

    def applied(self, amount: Callable[[MemberSample], int]) -> int:
        """An amount that every member counts, such as puts. One that lags or catches up does not distort it."""
        return median_low([amount(member) for member in self.members if amount(member)] or [0])


def merge(samples: Sequence[ClusterSample]) -> ClusterSample:
    """One or more consecutive samples as one."""
    by_name = defaultdict(list)
    for sample in samples:
        for member in sample.members:
            by_name[member.name].append(member)
    logged = next((sample for sample in reversed(samples) if sample.logged_prefixes), samples[-1])
    return ClusterSample(
        start=samples[-1].end - sum(sample.seconds for sample in samples),
        end=samples[-1].end,
        members=tuple(map(_merge_member, by_name.values())),
        prefixes=_merge_loads([sample.prefixes for sample in samples], loads.parent_prefix),
        clients=_merge_loads([sample.clients for sample in samples], loads.parent_client),
        calls=total_calls(sample.calls for sample in samples),
        logged_prefixes=logged.logged_prefixes,
        logged_clients=logged.logged_clients,
        gaps=tuple({(gap.source, gap.about): gap for sample in samples for gap in sample.gaps}.values()),
    )


def _merge_member(samples: Sequence[MemberSample]) -> MemberSample:
    measured = [sample for sample in samples if sample.seconds] or samples
    sums: dict[str, Any] = {name: sum(getattr(sample, name) for sample in measured) for name in _SUMS}
    sums |= {name: sum((getattr(sample, name) for sample in measured), Latency()) for name in _LATENCIES}
    waits_s = [sample.quorum_s for sample in measured if sample.quorum_s is not None]
    tables = [sample.addresses for sample in measured if sample.addresses is not None]
    return replace(
        measured[-1],
        addresses=mean_traffic(tables) if tables else None,
        error=samples[-1].error,
        stalled_s=max(sample.stalled_s for sample in samples),
        read_s=max((sample.read_s for sample in measured if sample.read_s is not None), default=None),
        quorum_s=median_low(waits_s) if waits_s else None,
        status_s=median_high(sample.status_s for sample in measured),
        jitter_s=max(sample.jitter_s for sample in measured),
        pending=min(sample.pending for sample in measured),
        slow_watchers=min(sample.slow_watchers for sample in measured),
        **sums,
    )


def _merge_loads(tables: Sequence[loads.Loads], parent: loads.Parent) -> loads.Loads:
    merged = loads.total(tables)
    for name, load in merged.items():
        load.watches = tables[-1].get(name, Load()).watches
    return loads.trimmed({name: load for name, load in merged.items() if load.weight}, parent)
