"""Checks of database space and of speed. Each is a pure function, which `diagnose` in `checks/__init__.py` runs.

A member's `size` is that of its db file, `in_use` is the part without free pages, and `quota` is 0 if it reports none.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.cluster.verdict import LAG_ENTRIES_MAX, Health
from balsad.balsadm.survey.readings.cluster import Facts, Server

_RECOVER_SPACE: Final = balsadm("recover space")
_DAY_S: Final = 86400.0
_SOON_DAYS: Final = 14
_HALF_FULL: Final = 0.5
"""No forecast is made below this share of the quota, where a burst of writes would be mistaken for a trend."""
_NEARLY_FULL: Final = 0.9
_SPAN_S_MIN: Final = _DAY_S
"""Growth over a shorter period is no basis for a forecast in days."""
_SHRUNK: Final = 0.95
"""A file below this share of its previous size was defragmented."""
_FRAGMENTED_DB_BYTES_MIN: Final = 100_000_000
_UNCOMPACTED_REVISIONS_MAX: Final = 100_000


def alarm_space(facts: Facts) -> Iterator[Finding]:
    """Report a NOSPACE alarm. `diagnose` adds the remedy."""
    if "NOSPACE" in facts.alarms.values():
        yield Finding(id="alarm-space", remedy="")


def space_forecast(facts: Facts) -> Iterator[Finding]:
    """Report the fullest member if it has reached its quota, is near it, or will reach it soon."""
    limited = [member for member in facts.responding if member.quota]
    if not limited or "NOSPACE" in facts.alarms.values():
        return
    member = max(limited, key=lambda candidate: candidate.size / candidate.quota)
    share = member.size / member.quota
    days = _days_until_full(facts, member)
    is_full = share >= 1  # etcd compares the file's size with the quota, whatever is free inside it
    is_nearly_full = (member.in_use or member.size) / member.quota >= _NEARLY_FULL
    is_full_soon = share >= _HALF_FULL and days is not None and days <= _SOON_DAYS
    if not (is_full or is_nearly_full or is_full_soon):
        return

    fields = {"share": int(100 * share), "days": "?" if days is None else str(int(days))}
    if is_full:
        fields["state"] = "full"
    elif days is None:
        fields["state"] = "nearly-full"
    severity = "error" if is_full else "warning"
    yield Finding(id="space-forecast", about=member.name, severity=severity, remedy=_RECOVER_SPACE, facts=fields)


def _days_until_full(facts: Facts, member: Server) -> float | None:
    """Extrapolate the sizes of a member's backups since its file last shrank. None without growth or enough data."""
    backups = [backup for backup in facts.backups or () if backup.member == member.name and backup.size]
    sizes = sorted((backup.taken, backup.size) for backup in backups)
    sizes.append((facts.now, member.size))
    start_time, start_size = sizes[0]
    for (_, previous_size), (time, size) in pairwise(sizes):
        if size < _SHRUNK * previous_size:
            start_time, start_size = time, size

    span_s = facts.now - start_time
    if span_s < _SPAN_S_MIN or member.size <= start_size:
        return None
    bytes_per_s = (member.size - start_size) / span_s
    return max(0, member.quota - member.size) / bytes_per_s / _DAY_S


def fragmented(facts: Facts) -> Iterator[Finding]:
    """Report each large database of which more than half is free space."""
    for member in facts.responding:
        if not member.in_use:  # not reported, as by etcd before 3.4
            continue
        free = member.size - member.in_use
        if member.size > _FRAGMENTED_DB_BYTES_MIN and 2 * free > member.size:
            share = 100 * free // member.size
            yield Finding(id="fragmented", about=member.name, remedy=_RECOVER_SPACE, facts={"share": share})


def no_compaction(facts: Facts) -> Iterator[Finding]:
    """Report a long history that was never compacted. By default, etcd compacts only if a client asks it to."""
    compacted = [key_hash.compacted for key_hash in facts.hashes]
    for member in facts.responding:
        value = None if member.metrics is None else member.metrics.value("etcd_debugging_mvcc_compact_revision")
        if value is not None:
            compacted.append(int(value))
    revision = max((member.revision for member in facts.responding), default=0)
    is_never_compacted = bool(compacted) and max(compacted) <= 0
    if is_never_compacted and revision > _UNCOMPACTED_REVISIONS_MAX:
        remedy = "--auto-compaction-mode=periodic --auto-compaction-retention=1h"
        yield Finding(id="no-compaction", remedy=remedy, facts={"revision": revision})


# ---- speed

_DEFAULT_ELECTION_TIMEOUT_MS: Final = 1000
_CHANGES_AN_HOUR_MAX: Final = 3
_CHANGES_MIN: Final = 8
"""Fewer leader changes than this are not reported: a rolling restart or a single outage explains them."""


def from_sample(check_id: str) -> Callable[[Facts], Iterator[Finding]]:
    """The check for one of the causes that `performance.diagnosis` tells apart."""

    def check(facts: Facts) -> Iterator[Finding]:
        if facts.sample is not None:
            from balsad.balsadm.performance.diagnosis import find_causes  # `status` does not need it

            election_s = int(facts.flags.get("election-timeout") or _DEFAULT_ELECTION_TIMEOUT_MS) / 1000
            round_trip_s_max = election_s / 10  # as etcd's tuning guide asks
            yield from (finding for finding in find_causes(facts.sample, round_trip_s_max) if finding.id == check_id)

    return check


def leader_changes(facts: Facts) -> Iterator[Finding]:
    """Report frequent leader changes, according to the member that has seen the most per hour."""
    observations = []
    for member in facts.responding:
        if member.metrics is None:
            continue
        changes = member.metrics.value("etcd_server_leader_changes_seen_total")
        started_at = member.metrics.value("process_start_time_seconds")
        if changes and started_at:
            hours = max(1.0, (facts.now - started_at) / 3600)
            observations.append((changes / hours, int(changes), round(hours)))
    if not observations:
        return
    per_hour, count, hours_seen = max(observations)
    if per_hour > _CHANGES_AN_HOUR_MAX and count >= _CHANGES_MIN:
        remedy = balsadm("doctor", "disk-slow", "peer-slow")
        yield Finding(id="leader-changes", remedy=remedy, facts={"count": count, "hours": hours_seen})


def applied_behind(facts: Facts) -> Iterator[Finding]:
    """Report the members that have applied far fewer entries than another.

    A member that served a linearizable read is not behind: its status was merely sampled earlier.
    """
    newest = max((member.applied for member in facts.members if member.is_alive), default=0)
    for member in facts.responding:
        behind = newest - member.applied
        if behind > LAG_ENTRIES_MAX and member.health in (Health.LAGGING, Health.PARTITIONED):
            remedy = balsadm("doctor", "disk-slow", "peer-slow")
            yield Finding(id="applied-behind", about=member.name, remedy=remedy, facts={"count": behind})
