"""Checks of database space and of speed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from balsad.balsadm.cluster.verdict import LAG_ENTRIES_MAX, Health
from balsad.balsadm.survey.readings.cluster import Facts, Finding, MemberFacts

_RECOVER: Final = "balsadm recover space"
_DAY_S: Final = 86400.0
_SOON_DAYS: Final = 14
_HALF_FULL: Final = 0.5
"""Below it a burst of writes would be taken for a trend."""
_NEARLY_FULL: Final = 0.9
_SPAN_S_MIN: Final = _DAY_S
"""Growth over a shorter period is no basis for a forecast in days."""
_FREE_BYTES_MIN: Final = 100_000_000
_REVISIONS_MAX: Final = 100_000


def alarm_space(facts: Facts) -> Iterator[Finding]:
    if "NOSPACE" in facts.alarms.values():
        yield Finding(id="alarm-space", remedy="")


def space_forecast(facts: Facts) -> Iterator[Finding]:
    """A forecast for the fullest member, from the sizes of its backups."""
    if "NOSPACE" in facts.alarms.values():
        return
    limited = [member for member in facts.responding if member.quota]
    for member in sorted(limited, key=lambda candidate: candidate.size / candidate.quota, reverse=True)[:1]:
        quota = member.quota
        share = member.size / quota
        rate = _growth(facts, member)
        days = (quota - member.size) / rate / _DAY_S if rate > 0 else None
        is_nearly_full = (member.in_use or member.size) / quota >= _NEARLY_FULL
        is_full = share >= 1  # etcd compares the file's size with the quota, whatever is free inside it
        if is_full or is_nearly_full or (share >= _HALF_FULL and days is not None and days <= _SOON_DAYS):
            fields = {"share": int(100 * share), "days": "?" if days is None else str(max(0, int(days)))}
            if is_full or days is None:
                fields["state"] = "full" if is_full else "nearly-full"
            severity = "error" if is_full else "warning"
            yield Finding(id="space-forecast", about=member.name, severity=severity, remedy=_RECOVER, facts=fields)


def _growth(facts: Facts, member: MemberFacts) -> float:
    """Bytes per second since the file last shrank; 0 without enough data."""
    taken = sorted(
        (backup.taken, backup.size) for backup in facts.backups or () if backup.member == member.name and backup.size
    )
    sizes = [*taken, (facts.now, member.size)]
    start = max((at for at in range(1, len(sizes)) if sizes[at][1] < 0.95 * sizes[at - 1][1]), default=0)
    (began, first), (now, last) = sizes[start], sizes[-1]
    return (last - first) / (now - began) if now - began >= _SPAN_S_MIN else 0.0


def fragmented(facts: Facts) -> Iterator[Finding]:
    for member in facts.responding:
        free = member.size - member.in_use
        if member.size > _FREE_BYTES_MIN and 2 * free > member.size:
            share = 100 * free // member.size
            yield Finding(id="fragmented", about=member.name, remedy=_RECOVER, facts={"share": share})


def no_compaction(facts: Facts) -> Iterator[Finding]:
    """The history was never compacted. A Kubernetes API server compacts it; other users must configure that."""
    compacted = [key_hash.compacted for key_hash in facts.hashes]
    for member in facts.responding:
        value = None if member.metrics is None else member.metrics.value("etcd_debugging_mvcc_compact_revision")
        if value is not None:
            compacted.append(int(value))
    revision = max((member.revision for member in facts.responding), default=0)
    if compacted and max(compacted) <= 0 and revision > _REVISIONS_MAX:
        remedy = "--auto-compaction-mode=periodic --auto-compaction-retention=1h"
        yield Finding(id="no-compaction", remedy=remedy, facts={"revision": revision})


# ---- speed

_ELECTION_MS: Final = 1000
_CHANGES_AN_HOUR_MAX: Final = 3
_CHANGES_MIN: Final = 8
"""A rolling restart or a single outage causes fewer."""


def from_sample(check_id: str) -> Callable[[Facts], Iterator[Finding]]:
    """The check for one of the causes that `performance.diagnosis` tells apart."""

    def check(facts: Facts) -> Iterator[Finding]:
        if facts.sample is not None:
            from balsad.balsadm.performance.diagnosis import find_causes  # `status` does not need it

            round_trip_s_max = int(facts.flags.get("election-timeout") or _ELECTION_MS) / 1000 / 10
            yield from (finding for finding in find_causes(facts.sample, round_trip_s_max) if finding.id == check_id)

    return check


def leader_changes(facts: Facts) -> Iterator[Finding]:
    """Leader changes per hour, according to the member that saw the most."""
    rates = []
    for member in facts.responding:
        changes = member.metrics and member.metrics.value("etcd_server_leader_changes_seen_total")
        began = member.metrics and member.metrics.value("process_start_time_seconds")
        if changes and began:
            hours = max(1.0, (facts.now - began) / 3600)
            rates.append((changes / hours, int(changes), round(hours)))
    if rates and max(rates)[0] > _CHANGES_AN_HOUR_MAX and max(rates)[1] >= _CHANGES_MIN:
        _, count, hours_seen = max(rates)
        remedy = "balsadm doctor disk-slow peer-slow"
        yield Finding(id="leader-changes", remedy=remedy, facts={"count": count, "hours": hours_seen})


def applied_behind(facts: Facts) -> Iterator[Finding]:
    """A member that served a linearizable read is not behind: its status was merely sampled earlier."""
    newest = max((member.applied for member in facts.members if member.is_alive), default=0)
    for member in facts.responding:
        behind = newest - member.applied
        if behind > LAG_ENTRIES_MAX and member.health in (Health.LAGGING, Health.PARTITIONED):
            remedy = "balsadm doctor disk-slow peer-slow"
            yield Finding(id="applied-behind", about=member.name, remedy=remedy, facts={"count": behind})
