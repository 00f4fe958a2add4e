"""From a sample to the causes of slowness, the most likely first. docs/reference/health.md lists the limits.

One cause shows in many numbers: a heavy writer slows every disk, and a slow disk delays every read. So a member is
compared with the others, medians are preferred to tails, and what another cause explains is not reported.

A `Load` counts the reads, writes and bytes of one prefix or client. A member that `has_counters` reports them itself;
for others, they are estimated from metrics and from the slow-request log (`logged_...`). `read_s`, `status_s` and
`quorum_waits` time the sampler's own requests. samples.py defines the fields of a sample. The main ones are:

    sample.measured   the members that were measured over some time
    pending           the lowest number of waiting proposals during the sample
    stalled_s         for how long the member has been seen waiting for one sync
    status_s          the usual duration of a status request, which needs no disk and so shows a shortage of CPU
    quorum_s          how long the sampler's reads usually waited for other members; None if all failed

*Bulk* is what calls transfer beyond an ordinary size. The fact `state` of a finding selects its wording.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from statistics import median_low
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.performance.loads import OTHER, Loads, dominant, parent_client, parent_prefix
from balsad.balsadm.performance.samples import SLOW_PROBE_S, ClusterSample, Latency, MemberSample
from balsad.balsadm.performance.shortages import describe_client, find_shortages, may_be_throttled
from balsad.balsadm.performance.traffic import Traffic, total_traffic
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes
from balsad.base.load import Load

ROUND_TRIP_S_MAX: Final = 0.1
"""A tenth of the default election timeout."""

_STALL_S: Final = 4.0
_SYNC_S_ADVISED: Final = 0.01
_SYNC_S_OUTLIER: Final = 0.02
_SYNC_S_HARMFUL: Final = 0.1
"""The default heartbeat interval."""
_COMMIT_S_HARMFUL: Final = 0.25
_SPIKE_S: Final = 0.25
_OUTLIER_FACTOR: Final = 4
_OVERLOAD_FACTOR: Final = 20
_SYNCS_MIN: Final = 3
_SYNCS_MIN_FOR_ADVICE: Final = 50

_ORDINARY_BYTES: Final = 16_000
"""Only what a call transfers beyond this counts as bulk, so that many ordinary calls are no finding."""
_BULK_READ_BYTES_PER_S: Final = 5e6
_BULK_WRITE_BYTES_PER_S: Final = 5e5
_COSTLY_READ_S: Final = 0.1
_SLOW_REQUESTS_PER_S: Final = 0.4
_LOGGED_READ_S_MAX: Final = 15.0
_FLOOD_WRITES_PER_S: Final = 500
_FLOOD_PENDING: Final = 100
_WATCHES_MAX: Final = 5000
_WATCHES_PER_CONNECTION_MAX: Final = 20
_FULL_SHARE: Final = 0.95
_NOTICEABLE_READ_S: Final = 0.25
_DELAYED_READS_MIN: Final = 4
_DELAYED_SHARE: Final = 0.1
_BUSY_CORES: Final = 0.2
_OF_CLIENTS: Final = (
    *("cpu-short", "memory-short", "frequent-logins", "many-connections", "heavy-reader", "heavy-writer", "watch-leak"),
)
"""The IDs of the findings that should name a client."""
_IOSTAT: Final = "iostat -x 5 3"


def find_causes(sample: ClusterSample, round_trip_s_max: float = ROUND_TRIP_S_MAX) -> list[Finding]:
    """The findings that explain slowness: stalls, shortages, disks, clients, the network; `info` ones last."""
    stalls = list(_stalled_disks(sample))
    clients = [*_heavy_readers(sample), *_heavy_writers(sample)]
    disks = list(_slow_disks(sample, is_loaded=bool(clients)))
    findings = [*stalls, *disks, *clients]
    if all(finding.severity == "info" for finding in findings):  # otherwise they explain slow round trips
        findings += list(_slow_network(sample, round_trip_s_max)) or _lossy_network(sample)
    findings += _leaked_watches(sample)
    findings[len(stalls) : len(stalls)] = find_shortages(sample)  # inserted after the stalls
    return sorted(findings, key=lambda finding: finding.severity == "info")


def find_symptoms(sample: ClusterSample) -> Iterator[Note]:
    """What clients may have noticed although no cause was found. The evidence is too weak for an alert."""
    for member in sample.measured:
        if member.size >= _FULL_SHARE * member.quota > 0:
            yield Note("top.symptom.full", {"about": member.name, "percent": 100 * member.size // member.quota})
    for member in sample.measured:
        if member.sync.median_s > _SYNC_S_HARMFUL:
            yield Note("top.symptom.few-syncs", {"about": member.name, "ms": round(1000 * member.sync.median_s)})
    if any(member.leader_changes for member in sample.members):
        yield Note("top.symptom.election", {})
    for member in sample.measured:
        if member.slow_watchers:
            yield Note("top.symptom.slow-watchers", {"about": member.name, "count": member.slow_watchers})
    for member in sorted(sample.measured, key=lambda member: -_longest_wait_s(member)):
        if _longest_wait_s(member) > _NOTICEABLE_READ_S and not member.slow_statuses:
            yield Note("top.symptom.quorum-wait", {"about": member.name, "ms": round(1000 * _longest_wait_s(member))})
    for member in sorted(sample.measured, key=lambda member: -(member.read_s or 0)):
        if member.read_s and member.read_s > _NOTICEABLE_READ_S:
            yield Note("top.symptom.slow-read", {"about": member.name, "ms": round(1000 * member.read_s)})


def is_suspicious(sample: ClusterSample) -> bool:
    """Whether a short sample calls for a longer one."""
    return bool(find_causes(sample)) or any(map(_has_sign_of_delay, sample.members))


def _has_sign_of_delay(member: MemberSample) -> bool:
    return bool(
        member.stalled_s
        or member.pending
        or may_be_throttled(member)
        or member.slow_requests
        or member.quorum_waits.count_above(SLOW_PROBE_S)
        or member.sync.median_s > _SYNC_S_OUTLIER
        or (member.read_s or 0) > 2 * ROUND_TRIP_S_MAX
    )


def awaits_round_trips(sample: ClusterSample) -> bool:
    """Whether reads wait for other members without a known cause, and a round trip is yet to be reported."""
    serving = [member for member in sample.members if member.quorum_s is not None]
    if len(serving) < 2 or all((member.quorum_s or 0) <= ROUND_TRIP_S_MAX / 2 for member in serving):
        return False
    is_explained = any(finding.severity != "info" for finding in find_causes(sample))
    return not is_explained and not all(member.round_trips_s for member in serving)


def needs_sockets(sample: ClusterSample) -> bool:
    """Whether a finding should name a client."""
    return any(finding.id in _OF_CLIENTS for finding in find_causes(sample))


def awaits_sockets(sample: ClusterSample) -> bool:
    """Whether a host that can be read has yet to supply its member's clients, which takes two readings."""
    unread = {gap.about for gap in sample.gaps if gap.source == "sockets"}
    # `usage` is set once the member's host has been read, and `addresses` once its clients are known.
    waiting = [member for member in sample.measured if member.usage and member.addresses is None]
    return any(member.name not in unread for member in waiting)


def needs_log(sample: ClusterSample, member: MemberSample) -> bool:
    """Whether a member's slow-request log should be read, to name the prefix or client behind its load.

    If the sampler's own read was slow, the log only has the requests that waited like it.
    """
    has_costly_requests = (
        member.rate(member.slow_requests) >= _SLOW_REQUESTS_PER_S and (member.read_s or 0) < _COSTLY_READ_S
    )
    is_read_heavily = member.rate(_estimated_bulk_reads(sample, member)) > _BULK_READ_BYTES_PER_S
    return not member.has_counters and (is_read_heavily or has_costly_requests)


# ---- disks


def _stall_s(member: MemberSample) -> float:
    """The longest wait for one sync, finished or not; 0 if it was too short to be called a stall."""
    # `quantile(1.0)` estimates the longest finished sync from a histogram. It cannot exceed the sum of all of them.
    finished_s = (member.sync.quantile(1.0) or 0.0) if member.sync.count_above(_STALL_S) else 0.0
    longest_s = max(member.stalled_s, min(finished_s, member.sync.total_s))
    return longest_s if longest_s >= _STALL_S else 0.0


def _stalled_disks(sample: ClusterSample) -> Iterator[Finding]:
    for member in sample.members:
        if seconds := _stall_s(member):
            facts = {"seconds": round(seconds)}
            yield Finding(id="disk-stalled", about=member.name, severity="error", remedy="dmesg -T | tail", facts=facts)


def _slow_disks(sample: ClusterSample, *, is_loaded: bool) -> Iterator[Finding]:
    members = [member for member in sample.measured if not _stall_s(member)]
    for member in sorted(members, key=lambda member: -member.sync.median_s):
        others = [other for other in members if other is not member]
        if finding := _slow_disk(member, others, is_loaded=is_loaded):
            yield finding


def _slow_disk(member: MemberSample, others: list[MemberSample], *, is_loaded: bool) -> Finding | None:
    """The finding for one member's disk, by the first limit that it exceeds; None if it is fast enough.

    `is_loaded`: a heavy client explains moderately slow syncs on all members, and slow commits.
    """

    def finding(state: str, seconds: float, severity: str = "warning", **more: object) -> Finding:
        facts = {"ms": round(1000 * seconds), "state": state, **more}
        return Finding(id="disk-slow", about=member.name, severity=severity, remedy=_IOSTAT, facts=facts)

    sync_s = _typical_s(member.sync)
    # Compare it with the fastest disk of the other members.
    best_s = min(filter(None, (_typical_s(other.sync) for other in others)), default=sync_s)
    if sync_s > max(_SYNC_S_OUTLIER, _OUTLIER_FACTOR * best_s):
        return finding("outlier", sync_s, others_ms=max(1, round(1000 * best_s)))
    if sync_s > _SYNC_S_HARMFUL:
        return finding("sync", sync_s)
    if is_loaded:
        return None
    # Unlike a sync, these also take CPU time, so they are slow on an overloaded host.
    overload_s = _OVERLOAD_FACTOR * member.status_s
    if _typical_s(member.wal_write) > max(_SYNC_S_OUTLIER, overload_s):
        return finding("write", member.wal_write.median_s)
    if _typical_s(member.commit) > max(_COMMIT_S_HARMFUL, overload_s):
        return finding("commit", member.commit.median_s)
    if (spikes := member.sync.count_above(_SPIKE_S)) >= _SYNCS_MIN:
        return finding("spikes", _SPIKE_S, count=spikes)
    if sync_s > _SYNC_S_ADVISED and member.sync.count >= _SYNCS_MIN_FOR_ADVICE:
        return finding("sync", sync_s, "info")
    return None


def _typical_s(latency: Latency) -> float:
    """The median; 0 if there are too few values. Very slow syncs are necessarily few."""
    return latency.median_s if latency.count >= _SYNCS_MIN or latency.count_above(1.0) else 0.0


# ---- network


def _slow_network(sample: ClusterSample, limit_s: float) -> Iterator[Finding]:
    """The member with the slowest links. Round trips are smoothed over a minute, so reads must be slow now as well."""
    members = {member.name: member for member in sample.measured if member.read_s is not None}
    if not all(member.round_trips_s for member in members.values()):
        return  # with some links unknown, the wrong end could be blamed
    links = {name: _awaited_links(member, members, limit_s / 2) for name, member in members.items()}
    # Hosts that are short of CPU delay all links alike, and erratically. So a link is slow only if it exceeds one of
    # two limits: `above_noise_s`, well above the members' jitter, or `outlier_s`, well above the fastest link.
    best_s = min((seconds for member in members.values() for seconds in member.round_trips_s.values()), default=0)
    noise_s = _OUTLIER_FACTOR * median_low([member.jitter_s for member in members.values()] or [0.0])
    above_noise_s = max(limit_s, noise_s)
    outlier_s = max(limit_s / 2, _OUTLIER_FACTOR * best_s)
    notable_s = min(above_noise_s, outlier_s)
    slow = [name for name in links if max(links[name].values(), default=0) > notable_s]
    if slow:
        name = max(slow, key=lambda name: _suspicion(members[name], links[name], notable_s))
        peer, seconds = max(links[name].items(), key=lambda link: link[1])
        yield Finding(
            id="peer-slow",
            about=name,
            severity="warning" if seconds > limit_s else "info",
            remedy=command_line("ping", "-c", "20", "--", members[peer].host or peer),
            facts={"peer": peer, "ms": round(1000 * seconds)},
        )


def _lossy_network(sample: ClusterSample) -> Iterator[Finding]:
    """A follower at which some reads wait long for the leader, although the usual round trip is short.

    A slow disk or a lack of CPU delays reads too. So its syncs, commits, applies and status requests must be fast, and
    the reads at the other members as well. It must not use far more CPU than the leader either: calls such as HashKV
    and Authenticate keep one member busy, and appear in none of those durations.
    """
    leader = next((member for member in sample.measured if member.is_leader), None)
    if leader is None:
        return
    busy_cores = max(_BUSY_CORES, _OUTLIER_FACTOR * leader.rate(leader.cpu_s))
    delayed = {member.name: member.quorum_waits.count_above(SLOW_PROBE_S) for member in sample.measured}
    for member in sample.measured:
        count = delayed[member.name]
        is_frequent = count >= max(_DELAYED_READS_MIN, _DELAYED_SHARE * member.quorum_waits.count)
        other_delays = sum(delayed.values()) - count + member.slow_statuses
        # It has far more delayed reads than all other members' delayed reads and its own slow status requests together.
        is_alone = _OUTLIER_FACTOR * other_delays < count
        is_busy = any(latency.count_above(SLOW_PROBE_S) for latency in (member.sync, member.commit, member.apply))
        is_busy |= member.rate(member.cpu_s) > busy_cores
        if member is not leader and is_frequent and is_alone and not is_busy:
            percent, ms = 100 * count // member.quorum_waits.count, round(1000 * _longest_wait_s(member))
            yield Finding(
                id="peer-slow",
                about=member.name,
                remedy=command_line("ping", "-c", "20", "--", leader.host or leader.name),
                facts={"peer": leader.name, "ms": ms, "percent": percent, "state": "lossy"},
            )


def _longest_wait_s(member: MemberSample) -> float:
    return member.quorum_waits.quantile(0.99) or 0.0


def _awaited_links(member: MemberSample, members: Mapping[str, MemberSample], wait_s_min: float) -> dict[str, float]:
    """By peer, the lower of the round trips that the two ends report, if reads wait at either end."""
    links = {}
    for name, peer in members.items():
        reported = list(filter(None, (member.round_trips_s.get(name), peer.round_trips_s.get(member.name))))
        if reported and peer is not member and max(_wait_s(member), _wait_s(peer)) > wait_s_min:
            links[name] = min(reported)
    return links


def _suspicion(member: MemberSample, links: Mapping[str, float], notable_s: float) -> tuple[int, bool, float]:
    """The sort key by which the member at fault for slow links is chosen: the highest wins.

    Each link is reported at its own time, so at first only one is slow. The reads then show which end is at fault: a
    leader's wait only if most of its links are slow, and a follower's wait for its link to the leader.
    """
    is_waiting_leader = member.is_leader and _wait_s(member) > max(links.values()) / 2
    return sum(seconds > notable_s for seconds in links.values()), is_waiting_leader, _wait_s(member)


def _wait_s(member: MemberSample) -> float:
    """How long its reads wait for other members, or the time after which all of them timed out."""
    return (member.read_s or 0.0) if member.quorum_s is None else member.quorum_s


# ---- clients


def _bulk_reads(load: Load) -> float:
    return max(0.0, load.read_bytes - _ORDINARY_BYTES * load.reads)


def _bulk_writes(load: Load) -> float:
    return max(0.0, load.write_bytes - _ORDINARY_BYTES * load.writes)


def _estimated_bulk_reads(sample: ClusterSample, member: MemberSample) -> float:
    """The bytes of large reads at a member without counters: all that it sent, less events and responses to writes.

    A watch event may have two values, and a write's response one.
    """
    if not member.reads or member.has_counters:
        return 0.0
    sizes = [load.write_bytes / load.writes for load in sample.prefixes.values() if load.writes]
    # Assume the largest average value size that was seen, so that events are not mistaken for reads.
    value_bytes = max([member.put_bytes / member.puts if member.puts else _ORDINARY_BYTES, *sizes])
    other_bytes = 2 * value_bytes * member.events + member.put_bytes
    return _bulk_reads(Load(reads=member.reads, read_bytes=member.sent_bytes - other_bytes))


def _heavy_readers(sample: ClusterSample) -> Iterator[Finding]:
    """Report reads that transfer many bytes, or else reads that take long."""
    # `counted` is the bulk at the members that have counters, and `estimated` that at the others.
    counted = sum(map(_bulk_reads, sample.prefixes.values()))
    estimated = sum(_estimated_bulk_reads(sample, member) for member in sample.measured)
    if counted + estimated <= _BULK_READ_BYTES_PER_S * sample.seconds:
        yield from _costly_readers(sample)
        return
    prefixes, clients = sample.prefixes, sample.clients
    if estimated > counted:
        # Take the names from the slow-request log. It also has ordinary reads that were delayed, which are dropped.
        prefixes, clients = (
            {name: load for name, load in table.items() if _bulk_reads(load) > _BULK_READ_BYTES_PER_S}
            for table in (sample.logged_prefixes, sample.logged_clients)
        )
    # The reported rate includes all bytes of the prefixes that have any bulk.
    amount = estimated + sum(load.read_bytes for load in sample.prefixes.values() if _bulk_reads(load))
    names = _names(prefixes, clients, _bulk_reads, _address(sample.members, lambda traffic: traffic.sent_per_s))
    if not names["prefix"]:
        names["member"] = max(sample.members, key=lambda member: member.sent_bytes).name
    yield _heavy("heavy-reader", sample, names, **_throughput(amount / sample.seconds))


def _costly_readers(sample: ClusterSample) -> Iterator[Finding]:
    """Reads that scan many keys and return few. They take far longer than the sampler's own reads."""
    if not any(member.slow_requests for member in sample.members):
        return
    waits_s = [max(member.read_s or 0, member.sync.quantile(1.0) or 0) for member in sample.members]
    limit_s = max(_COSTLY_READ_S, _OUTLIER_FACTOR * max(waits_s))

    def costly_s(load: Load) -> float:
        """Return the time of a load's reads if there are several, and their average exceeds the limit; else 0."""
        return load.read_s if load.reads > 2 and load.read_s > limit_s * load.reads else 0.0

    # The members' own counters are tried first, and then the slow-request log. One prefix is reported if its costly
    # reads together have taken longer than `total_s_max`.
    for prefixes, clients, total_s_max in (
        (sample.prefixes, sample.clients, sample.seconds / 2),
        (sample.logged_prefixes, {}, _LOGGED_READ_S_MAX),
    ):
        load = max(prefixes.values(), key=costly_s, default=Load())
        names = _names(prefixes, clients, costly_s)
        if costly_s(load) > total_s_max and names["prefix"]:
            yield _heavy("heavy-reader", sample, names, state="costly", ms=round(1000 * load.read_s / load.reads))
            return


def _heavy_writers(sample: ClusterSample) -> Iterator[Finding]:
    """Large values, or so many writes to one prefix that proposals queue up."""
    applied = Load(
        writes=sample.applied(lambda member: member.puts), write_bytes=sample.applied(lambda member: member.put_bytes)
    )
    # Without a prefix that has bulk, judge the totals of the metrics, `applied`.
    bulky = [load for load in sample.prefixes.values() if _bulk_writes(load)] or [applied]
    if sum(map(_bulk_writes, bulky)) > _BULK_WRITE_BYTES_PER_S * sample.seconds:
        address = _address(sample.members, lambda traffic: traffic.received_per_s)
        names = _names(sample.prefixes, sample.clients or sample.logged_clients, _bulk_writes, address)
    elif applied.writes > _FLOOD_WRITES_PER_S * sample.seconds and _is_backlogged(sample):
        address = _address(sample.members, lambda traffic: traffic.received_per_s)
        names = _names(sample.prefixes, sample.clients, lambda load: load.writes, address)
        if not names["prefix"]:
            return
        bulky = [load for name, load in sample.prefixes.items() if name.startswith(names["prefix"])]
    else:
        return
    throughput = _throughput(sum(load.write_bytes for load in bulky) / sample.seconds)
    count = max(1, round(sum(load.writes for load in bulky) / sample.seconds))
    yield _heavy("heavy-writer", sample, names, writes_per_s=count, **throughput)


def _is_backlogged(sample: ClusterSample) -> bool:
    """Whether proposals wait although the disks are fast."""
    has_fast_disks = all(member.sync.median_s < _SYNC_S_OUTLIER and not member.stalled_s for member in sample.members)
    return has_fast_disks and sum(member.pending for member in sample.members) >= _FLOOD_PENDING


def _leaked_watches(sample: ClusterSample) -> Iterator[Finding]:
    """Many watches on few connections. Each connection is an open file."""
    leaking = [
        member
        for member in sample.measured
        if member.watches >= max(_WATCHES_MAX, _WATCHES_PER_CONNECTION_MAX * member.open_files)
    ]
    for member in leaking:
        prefixes, clients = (sample.prefixes, sample.clients) if member.has_counters else ({}, {})
        names = _names(prefixes, clients, lambda load: load.watches)
        facts = {"count": member.watches, "state": "open", **names}
        if not names["client"]:
            facts["details"] = list(describe_client(sample, member, lambda traffic: traffic.holdings))
        yield Finding(id="watch-leak", about=member.name, remedy=balsadm("top"), facts=facts)


def _names(prefixes: Loads, clients: Loads, measure: Callable[[Load], float], address: str = "") -> dict[str, str]:
    """The prefix and client behind a load, each empty if unknown, and the variant of the text that names them.

    `address` is the client according to the socket tables, which know no user.
    """
    client = dominant(clients, parent_client, measure) or address
    names = {"prefix": dominant(prefixes, parent_prefix, measure), "client": client}
    return {**names, "variant": "-".join(kind for kind, name in names.items() if name)}


def _address(members: Iterable[MemberSample], measure: Callable[[Traffic], float]) -> str:
    """Return the client address with most of a measure; empty if that is spread out, or some clients are unknown."""
    # Each measured member has a table of its clients' traffic, or None if its sockets were not read.
    tables = [member.addresses for member in members if member.seconds]
    if None in tables:
        return ""
    # `dominant` takes loads, so `reads` only carries the amount here.
    amounts = {address: Load(reads=measure(row)) for address, row in total_traffic(filter(None, tables)).items()}
    return dominant(amounts, lambda _: OTHER, lambda load: load.reads)


def _throughput(bytes_per_s: float) -> dict[str, object]:
    return {"state": "bulk", "bytes_per_s": round(bytes_per_s), "rate": humanize_bytes(round(bytes_per_s))}


def _heavy(id: str, sample: ClusterSample, names: dict[str, str], **facts: object) -> Finding:
    """The finding for a heavy client. It is only `info` if the load delays no request."""
    is_harmful = _is_backlogged(sample) or any(member.slow_requests for member in sample.members)
    severity = "warning" if is_harmful else "info"
    return Finding(id=id, about=names["prefix"], severity=severity, remedy=balsadm("top"), facts={**names, **facts})
