"""From a sample to the resources that are short, each with what uses it. docs/reference/health.md lists the limits.

`cpu-short`, `memory-short` and `volume-short` compare a member with the limits of its host. `frequent-logins` and
`many-connections` are waste that shows in the metrics alone, long before any limit is reached.

A `MemberSample` has what one member reported over an interval; `member.rate(x)` is x per second. Its `usage` has the
limits of its host, and is None if the host was not read. A finding's `state` selects the wording of its message, and
its `details` and `advice` are `Sentence` values. A test such as `used >= share * limit > 0` is also false if the limit
is 0, which means unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.hosts.model.usage import VOLUME_PARTS, HostUsage, Volume
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.samples import ClusterSample, MemberSample
from balsad.balsadm.performance.traffic import Traffic, ranked_addresses, total_traffic
from balsad.base.go.sizes import humanize_bytes

SHORTAGES: Final = ("cpu-short", "memory-short", "volume-short", "frequent-logins", "many-connections")

# The shares of a limit from which a resource is short.
_CPU_SHARE: Final = 0.85
_THROTTLED_SHARE: Final = 0.25
_MEMORY_SHARE: Final = 0.85
_HOST_MEMORY_SHARE: Final = 0.95
_VOLUME_SHARE: Final = 0.9

_AMPLE_BYTES: Final = 20_000_000_000
"""Free space that suffices on any volume: twice the largest database that etcd recommends, with its WAL."""
_WAL_SEGMENT_BYTES: Final = 64_000_000
_FILLING_SHARE: Final = 0.5
"""From this share of a volume on, its growth is extrapolated, for at most _FORECAST_S_MAX."""
_FORECAST_S_MAX: Final = 6 * 3600
_FORECAST_FACTOR: Final = 20
"""A forecast reaches at most so many times further than its observation."""
_LOGINS_PER_S: Final = 3
_LOGIN_CORES: Final = 0.2
"""`frequent-logins` needs at least _LOGINS_PER_S logins, and this much CPU use in all."""
_LOGIN_S: Final = 0.1
"""The most that checking a password takes at the default cost."""
_CONNECTIONS_MIN: Final = 1000
_NEW_WATCHES_PER_S: Final = 20
"""From this rate on, a member has *churn*."""
_EXCESS_BYTES_WITH_CHURN: Final = 100_000_000
_EXCESS_BYTES: Final = 1_000_000_000
"""Memory that the database and the Raft log do not explain. With churn (many new watches), less is reported."""
_DATABASE_FACTOR: Final = 4
"""Memory for each byte of the database: the mapped file, the index, and the garbage collector's headroom."""
_TOP: Final = balsadm("top")

Sentence = Mapping[str, object]
"""The ID of a text and its fields."""


def find_shortages(sample: ClusterSample) -> list[Finding]:
    """Return the findings about CPU, then memory, then volumes. Of each kind, the member that uses most comes first."""
    by_cpu = sorted(sample.measured, key=lambda member: -member.rate(member.cpu_s))
    by_memory = sorted(sample.measured, key=lambda member: -member.memory)
    findings = [*(_cpu(sample, member) for member in by_cpu), *(_memory(sample, member) for member in by_memory)]
    volumes = [(member, volume) for member in sample.members if member.usage for volume in member.usage.volumes]
    by_member: dict[str, Finding] = {}
    # Report only the fullest volume of each member that has a finding.
    for member, volume in sorted(volumes, key=lambda pair: -pair[1].share):
        if finding := _volume(member, volume):
            by_member.setdefault(member.name, finding)
    return [*filter(None, findings), *by_member.values()]


# ---- CPU


def cpu_limit(member: MemberSample, usage: HostUsage) -> tuple[float, str]:
    """Return the cores that a member can use, and what limits them; (0.0, "") if no limit is known.

    The limit is the lowest of its cgroup's `quota`, the host's `cores` and, for balsad, its single `thread`.
    """
    limits = [(usage.quota_cores, "quota"), (float(usage.cores), "cores"), (float(member.is_balsad), "thread")]
    return min((limit for limit in limits if limit[0]), key=lambda limit: limit[0], default=(0.0, ""))


def may_be_throttled(member: MemberSample) -> bool:
    """Whether it uses enough of its CPU quota to cause the throttling. Otherwise other processes of the cgroup do."""
    quota = member.usage.quota_cores if member.usage else 0.0
    return member.rate(member.cpu_s) >= _THROTTLED_SHARE * quota > 0


def _cpu(sample: ClusterSample, member: MemberSample) -> Finding | None:
    """Report a member that is short of CPU, or else one that spends much of it on logins."""
    used, logins = member.rate(member.cpu_s), member.rate(member.logins)
    has_logins = logins >= 1 and logins * _LOGIN_S >= used / 3  # they may explain a third of its CPU time
    facts: dict[str, object] = {
        "used": round(used, 2),
        "details": [*describe_client(sample, member, lambda traffic: traffic.activity), describe_calls(member)],
        "advice": {"id": "logins" if has_logins else "cpu"},
    }
    if (usage := member.usage) is not None:
        limit, state = cpu_limit(member, usage)
        # Its average use is below the limit, but bursts exhaust the quota.
        if used < _CPU_SHARE * limit and usage.throttled >= _THROTTLED_SHARE and may_be_throttled(member):
            limit, state = usage.quota_cores, "throttled"
        is_near_limit = used >= _CPU_SHARE * limit > 0
        if is_near_limit or state == "throttled":
            facts |= {"state": state, "limit": round(limit, 2), "throttled": round(100 * usage.throttled)}
            return Finding(id="cpu-short", about=member.name, remedy=_TOP, facts=facts)
    if has_logins and logins >= _LOGINS_PER_S and used >= _LOGIN_CORES:
        return Finding(id="frequent-logins", about=member.name, remedy=_TOP, facts=facts)
    return None


def describe_calls(member: MemberSample) -> Sentence:
    """Describe the member's calls, logins, new watches and new connections per second."""
    opened = None if member.addresses is None else sum(traffic.new_per_s for traffic in member.addresses.values())
    return {
        "id": "calls",
        "calls": round(member.rate(member.calls)),
        "logins": round(member.rate(member.logins)),
        "watches": round(member.rate(member.new_watches)),
        "connections": "?" if opened is None else round(opened),
    }


# ---- memory


def memory_share(usage: HostUsage) -> tuple[int, int, str]:
    """The used bytes and the limit that they are nearest to, which is that of the `cgroup` or of the `host`."""
    host_used = usage.host_memory - usage.host_available
    # The cgroup counts if it has a limit, unless only the host is short of memory.
    is_host_shorter = host_used >= _HOST_MEMORY_SHARE * usage.host_memory > 0
    if usage.memory_limit and (usage.memory_used >= _MEMORY_SHARE * usage.memory_limit or not is_host_shorter):
        return usage.memory_used, usage.memory_limit, "cgroup"
    return host_used, usage.host_memory, "host"


def _memory(sample: ClusterSample, member: MemberSample) -> Finding | None:
    """Report a member that is short of memory, or else one whose many connections may explain an excess of it."""
    has_churn = member.rate(member.new_watches) >= _NEW_WATCHES_PER_S
    has_many = member.connections >= _CONNECTIONS_MIN
    details = [*describe_client(sample, member, lambda traffic: traffic.holdings), describe_holdings(member)]
    facts: dict[str, object] = {
        "memory": humanize_bytes(member.memory),
        "details": [*details, describe_calls(member)] if has_churn else details,
        "advice": {"id": "connections" if has_many else "memory"},
    }
    if (usage := member.usage) is not None:
        used, limit, state = memory_share(usage)
        share_max = _MEMORY_SHARE if state == "cgroup" else _HOST_MEMORY_SHARE
        is_near_limit = used >= share_max * limit > 0
        if is_near_limit or usage.was_killed:
            facts |= {"used": humanize_bytes(used), "limit": humanize_bytes(limit), "state": state}
            if usage.was_killed:
                facts |= {"state": "killed", "minutes": max(1, round(usage.uptime_s / 60))}
            return Finding(id="memory-short", about=member.name, remedy=_TOP, facts=facts)
    # Subtract what the database and, twice over, the Raft log explain.
    excess = member.memory - _DATABASE_FACTOR * member.size - 2 * (member.log_bytes or 0)
    if has_many and excess > (_EXCESS_BYTES_WITH_CHURN if has_churn else _EXCESS_BYTES):
        facts["size"] = humanize_bytes(member.size)
        return Finding(id="many-connections", about=member.name, remedy=_TOP, facts=facts)
    return None


def describe_holdings(member: MemberSample) -> Sentence:
    """Describe what the member holds in memory: connections, watches, leases, keys and its Raft log."""
    return {
        "id": "holdings",
        "connections": member.connections,
        "watches": member.watches,
        "leases": member.leases,
        "keys": member.keys,
        "log": "?" if member.log_bytes is None else humanize_bytes(member.log_bytes),
    }


# ---- clients


def describe_client(
    sample: ClusterSample, member: MemberSample, measure: Callable[[Traffic], float]
) -> Iterator[Sentence]:
    """Yield at most one sentence: it names the client with the highest `measure`, or says why none is known.

    The client is taken from the traffic by address or, without that, from the members' own counters. The whole
    cluster's clients are considered, because a write loads every member, whichever one has received it.
    """
    table = total_traffic(other.addresses or {} for other in sample.members)
    if member.addresses and 5 * max(map(measure, member.addresses.values())) >= max(map(measure, table.values())):
        table = dict(member.addresses)  # its own heaviest client has at least a fifth of the cluster's heaviest
    if address := next(iter(ranked_addresses(table, measure)), ""):
        traffic = table[address]
        yield {
            "id": "address",
            "address": address,
            "connections": traffic.connections,
            "packets": round(traffic.packets_per_s),
            "rate": humanize_bytes(round(traffic.sent_per_s + traffic.received_per_s)),
        }
    elif client := loads.dominant(sample.clients, loads.parent_client, lambda load: load.weight):
        yield {"id": "client", "client": client}
    # A *gap* is a source of the sample that could not be read.
    elif any(gap.source in ("resources", "sockets") and gap.about == member.name for gap in sample.gaps):
        yield {"id": "no-client"}


# ---- volumes


def _part_to_reduce(volume: Volume) -> str:
    """Name the largest use of the volume, without what the WAL always takes; `small` if none is worth reducing."""
    # The WAL always has two preallocated segments.
    sizes = {**volume.parts, "wal": max(0, volume.parts.get("wal", 0) - 2 * _WAL_SEGMENT_BYTES)}
    largest = max(sizes, key=sizes.__getitem__)
    if largest == "other" and 2 * sizes["wal"] > sizes["other"]:
        return "wal"  # unlike the other files, it has a setting
    # Less than a tenth of the WAL's size is not worth reducing.
    return "small" if 10 * sizes[largest] < volume.parts.get("wal", 0) else largest


def _volume(member: MemberSample, volume: Volume) -> Finding | None:
    """Report a volume that is almost full, or that is over half full and will fill up soon at its present growth."""
    details: list[Sentence] = [
        {"id": "volume", **{part: humanize_bytes(volume.parts.get(part, 0)) for part in VOLUME_PARTS}}
    ]
    if volume.free < _WAL_SEGMENT_BYTES:  # a start needs space for a WAL segment
        details.append({"id": "no-restart"})
    facts: dict[str, object] = {
        "path": volume.path,
        "percent": round(100 * volume.share),
        "free": humanize_bytes(volume.free),
        "details": details,
        "advice": {"id": f"volume-{_part_to_reduce(volume)}"},
    }
    if volume.share >= _VOLUME_SHARE and volume.free < _AMPLE_BYTES:
        severity = "error" if volume.free < _WAL_SEGMENT_BYTES else "warning"
        return Finding(id="volume-short", about=member.name, severity=severity, remedy=balsadm("du"), facts=facts)
    forecast_s = min(_FORECAST_S_MAX, _FORECAST_FACTOR * volume.observed_s)
    if volume.share >= _FILLING_SHARE and volume.free < volume.growth_per_s * forecast_s:
        facts |= {"state": "filling", "minutes": max(1, round(volume.free / volume.growth_per_s / 60))}
        return Finding(id="volume-short", about=member.name, remedy=balsadm("du"), facts=facts)
    return None
