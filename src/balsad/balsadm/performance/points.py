"""A member's sample, reduced to the numbers that the charts show."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from balsad.balsadm.performance.samples import ClusterSample, MemberSample


@dataclass(frozen=True, slots=True)
class Point:
    """Latencies are 99th percentiles in seconds. None means that nothing was measured."""

    reads_per_s: float | None
    writes_per_s: float | None
    apply_s: float | None
    """The time to apply a request."""
    sync_s: float | None
    """The time to sync the WAL. During a stall, it is the duration of the unfinished sync."""
    commit_s: float | None
    """The time to commit the db file."""
    slow: int
    """The number of slow requests in the interval."""
    peer_s: float | None = None
    """The round trip to the nearest peer, which is high only for the member behind a slow link."""
    leader_changes: int = 0
    size: int = 0
    """The size of the db file in bytes. `in_use` is the part without free pages, and `quota` is its limit."""
    in_use: int = 0
    quota: int = 0
    taken: float = field(default_factory=time.time, compare=False)
    """The end of the interval, in seconds since the epoch."""
    sent_bytes_per_s: float | None = None
    put_bytes_per_s: float | None = None
    watches: int | None = None


def points_of(sample: ClusterSample) -> dict[str, Point]:
    """Return a point for each member that has data, by member name.

    A member's `seconds` is the time that its measurements cover, and is 0 without any. Its `stalled_s` is the time for
    which it has been seen waiting for one sync.
    """
    members = [member for member in sample.members if member.seconds or member.stalled_s]
    return {member.name: point_of(member, sample.end) for member in members}


def point_of(member: MemberSample, taken: float) -> Point:
    """Reduce a member's sample to a point at the time `taken`."""
    if not member.seconds:  # nothing was measured, so the point has only `sync_s`: the duration of a stall
        return Point(None, None, None, member.stalled_s, None, 0, taken=taken)
    return Point(
        reads_per_s=member.rate(member.reads),
        writes_per_s=member.rate(member.puts + member.deletes),
        apply_s=member.apply.quantile(0.99),
        sync_s=member.stalled_s or member.sync.quantile(0.99),
        commit_s=member.commit.quantile(0.99),
        slow=member.slow_requests,
        peer_s=min(member.round_trips_s.values(), default=None),
        leader_changes=member.leader_changes,
        size=member.size,
        in_use=member.in_use,
        quota=member.quota,
        taken=taken,
        sent_bytes_per_s=member.rate(member.sent_bytes),
        put_bytes_per_s=member.rate(member.put_bytes),
        watches=member.watches,
    )
