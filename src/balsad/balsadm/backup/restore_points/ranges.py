"""Computes which revisions and times can be restored, from a listing of the backup target alone.

The results are what `resolve` in resolver.py accepts, as far as the listing shows. A point needs both its keys and its
users. The keys come from a *chain*: a full backup (its *base*) and the segments of changes that follow it. The users
come from a full backup that has the users of that point (see users.py). So each result is the intersection of the spans
that have keys with those that have users.

A `Span` has the revisions `first` to `last`, and the times `first_ms` to `last_ms`, all inclusive. `stored` is what the
target has of one timeline, which is an unbroken history of the cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.backup.catalog.chain import (
    NO_LIMIT,
    Span,
    longest_chains,
    spans,
)
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.formats.times import TIME_TOLERANCE_MS, Reached
from balsad.balsadm.backup.restore_points.by_time import ambiguous_times, last_seen_ms
from balsad.balsadm.backup.restore_points.users import (
    users_periods,
)


def restorable_ranges(stored: StoredTimeline) -> list[Span]:
    """The revisions of a timeline that `resolve` accepts, oldest first."""
    with_users = [period.span for period in users_periods(stored) if period.bases]
    ranges: list[Span] = []
    for span in _overlaps(spans(stored.bases, stored.usable_segments), with_users):
        # Join a span to the previous one if no revision is missing between them.
        if ranges and span.first <= ranges[-1].last + 1:
            ranges[-1] = replace(ranges[-1], last=span.last, last_ms=span.last_ms)
        else:
            ranges.append(span)
    return ranges


def restorable_times(history: ClusterHistory, stored: StoredTimeline) -> list[Span]:
    """The periods of a timeline in which `resolve` accepts any time, oldest first. A lone backup has no duration."""
    with_users = [period.span for period in users_periods(stored) if period.bases]
    periods: list[Span] = []
    for span in _overlaps(_times_of_keys(history, stored), with_users):
        # Join periods whose gap is within the tolerance of a restore. Drop one whose two sources share revisions but no
        # time: it would end before it begins.
        if periods and span.first_ms <= periods[-1].last_ms + TIME_TOLERANCE_MS:
            periods[-1] = replace(periods[-1], last=span.last, last_ms=max(span.last_ms, periods[-1].last_ms))
        elif span.first_ms <= span.last_ms:
            periods.append(span)
    for first_ms, last_ms in _excluded_times(history, stored):
        periods = [part for period in periods for part in _without(period, first_ms, last_ms)]
    return periods


def _overlaps(ranges: Iterable[Span], others: Sequence[Span]) -> Iterator[Span]:
    """Yield the intersection of each pair of spans that share a revision."""
    for span in ranges:
        for other in others:
            first, last = max(span.first, other.first), min(span.last, other.last)
            if first <= last:
                yield Span(first, last, max(span.first_ms, other.first_ms), min(span.last_ms, other.last_ms))


def _times_of_keys(history: ClusterHistory, stored: StoredTimeline) -> Iterator[Span]:
    """The periods whose keys can be restored, whether or not their users are known."""
    for chain in longest_chains(stored.bases, stored.usable_segments):
        base = chain.base
        # A chain may end inside its last segment. The listing has only the time of each segment's last revision.
        whole = [segment for segment in chain.segments if segment.last <= chain.revision]
        end = Reached(whole[-1].last, whole[-1].time_ms) if whole else Reached(base.revision, base.time_ms)
        # The period continues for as long as the cluster is known to have stayed at that revision.
        yield Span(base.revision, end.revision, base.time_ms, max(end.time_ms, last_seen_ms(history, stored, end)))


def _excluded_times(history: ClusterHistory, stored: StoredTimeline) -> Iterator[tuple[int, int]]:
    """The periods that the resolver refuses in this timeline, each as the times just before and just after it."""
    for delay in stored.delays:  # no archiver kept up, so the changes have no exact times
        yield delay.since_ms, delay.time_ms
    for step in ambiguous_times(history.timelines):  # the stored times run backwards, as after a clock was set back
        yield step.first_ms - 1, step.last_ms + 1
    # The times from the start of a later timeline on belong to that one.
    for later in history.timelines[history.timelines.index(stored) + 1 :]:
        yield later.timeline.started_ms - 1, NO_LIMIT


def _without(period: Span, after_ms: int, before_ms: int) -> Iterator[Span]:
    """Yield the parts of a period that remain without the times strictly between `after_ms` and `before_ms`."""
    if period.first_ms <= after_ms:
        yield replace(period, last_ms=min(period.last_ms, after_ms))
    if before_ms <= period.last_ms:
        yield replace(period, first_ms=max(period.first_ms, before_ms))
