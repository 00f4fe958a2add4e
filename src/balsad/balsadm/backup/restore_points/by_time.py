"""The resolver's rules for times. A time has a revision only if both of these are on record:

    the cluster had reached the revision by then      a segment, a full backup, or the start of the timeline
    it had not yet left it                            the time of the next change, or a later observation

Times are those of the members' clocks, with a resolution of TIME_TOLERANCE_MS. A `Moment` says when a revision was
first seen. A `Reached` is the revision of a time, which may have been any up to its `unsure`, unless that is 0.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from balsad.balsadm.backup.catalog.chain import (
    NO_LIMIT,
    NoChainError,
    chain_to,
    reach,
)
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.formats.manifest import name_of_time
from balsad.balsadm.backup.formats.segment import Moment, Segment
from balsad.balsadm.backup.formats.times import CLOCK_TOLERANCE_MS, TIME_TOLERANCE_MS, Reached, reached_at
from balsad.balsadm.backup.restore_points.by_revision import (
    at_revision,
    can_restore,
    check_directory,
    last_stored,
    loss_refusal,
    named_point,
    restored_point,
)
from balsad.balsadm.backup.restore_points.outcomes import (
    Evidence,
    ExactPoint,
    Refusal,
    Request,
    RestorePoint,
    UnconfirmedTimeError,
)
from balsad.balsadm.backup.restore_points.users import (
    check_users_unchanged,
    with_users_of_time,
)
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import format_local_time

_CLOCK_DOUBT_MS: Final = 3_600_000
"""The least time for which stored times stay ambiguous after they have run backwards."""

ReadMoments = Callable[[StoredTimeline, Segment], Sequence[Moment]]


def at_time(
    history: ClusterHistory, selected: StoredTimeline | None, request: Request, read_moments: ReadMoments
) -> ExactPoint:
    """The point of `request.time_ms`, within the `selected` timeline if there is one.

    Raises Refusal, or another Problem for a time before the first timeline.
    """
    time_ms = request.time_ms
    assert time_ms is not None
    candidates = history.timelines if selected is None else (selected,)
    _check_clocks(candidates, time_ms)
    started = [stored for stored in candidates if stored.timeline.started_ms <= time_ms]
    reached = _revision_at(started[-1], time_ms, read_moments) if started else None
    if reached is None:
        raise Problem("moment-before", code=USAGE, time=format_local_time(time_ms / 1000))
    stored = started[-1]
    point = _point_of(history, stored, reached, time_ms)
    newer = [sequence for sequence in history.damaged_records if sequence > stored.timeline.sequence]
    if selected is None and newer:
        raise Refusal("timeline-record-damaged", point, timeline=newer[-1], url=history.url)
    evidence = _evidence(history, stored, reached, time_ms)
    if evidence is None:
        if point.stored is stored and not _has_next_revision(stored, reached.revision):
            _check_nothing_lost(history, point, time_ms)
        raise _unconfirmed(history, stored, reached, point)
    if request.needs_users and point.stored is stored:
        point = with_users_of_time(point, time_ms)
    elif request.needs_users:
        check_users_unchanged(point, stored)
    return point.proved_by(evidence)


def _point_of(history: ClusterHistory, stored: StoredTimeline, reached: Reached, time_ms: int) -> RestorePoint:
    """Return the files that restore the reached revision. Raises Refusal with an alternative if there are none.

    A backup from before the time is preferred: a later one may follow a restore.
    """
    before = [base for base in stored.bases if base.time_ms <= time_ms]
    for bases in (before, stored.bases):
        with suppress(NoChainError):
            return RestorePoint(stored, chain_to(bases, stored.usable_segments, reached.revision), reached.time_ms)
    # Nothing was written since balsadm's restore, so the point that it restored from, in another timeline, serves.
    if reached.revision == stored.timeline.start_revision and (source := restored_point(history, stored)):
        return source
    if nearest := reach(before, stored.usable_segments, reached.revision):
        raise loss_refusal(stored, RestorePoint(stored, nearest), reached.revision)
    position = history.timelines.index(stored)
    later = (named_point(other, other.bases[-1].name) for other in history.timelines[position:] if other.bases)
    alternative = next(later, None) or last_stored(history.timelines[:position])
    raise Refusal("time-without-backup", alternative, timeline=stored.label)


def _has_next_revision(stored: StoredTimeline, revision: int) -> bool:
    """Whether a usable segment has the next revision."""
    return any(segment.first <= revision + 1 <= segment.last for segment in stored.usable_segments)


def _evidence(history: ClusterHistory, stored: StoredTimeline, reached: Reached, time_ms: int) -> Evidence | None:
    """What shows that the cluster was still at the reached revision at `time_ms`; None if nothing does."""
    if time_ms == reached.time_ms:
        return Evidence.UNCHANGED
    if _has_next_revision(stored, reached.revision) and not _unproved_backups_ms(stored, reached):
        if not reached.unsure or time_ms <= reached.complete_ms + TIME_TOLERANCE_MS:
            return Evidence.NEXT_CHANGE
    if time_ms <= last_seen_ms(history, stored, reached) + TIME_TOLERANCE_MS:
        return Evidence.UNCHANGED
    return None


def last_seen_ms(history: ClusterHistory, stored: StoredTimeline, reached: Reached) -> int:
    """Until when the cluster is known to have stayed at a revision; 0 if it was never seen at rest there."""
    revision = reached.revision
    times = [seen.time_ms for seen in stored.observations if seen.revision == revision]
    times += [base.time_ms for base in stored.bases if base.revision == revision]
    for child in history.timelines:
        if (child.timeline.parent, child.timeline.parent_revision) == (stored.timeline.id, revision):
            times.append(child.timeline.parent_complete_ms)
    # Once the cluster has left a revision, only a restore takes it there again.
    seen_elsewhere_ms = [seen.time_ms for seen in stored.all_observations if seen.revision != revision]
    seen_elsewhere_ms += [segment.time_ms for segment in stored.segments if segment.last > revision]
    limits = [
        time_ms + CLOCK_TOLERANCE_MS for time_ms in seen_elsewhere_ms if time_ms > reached.time_ms + CLOCK_TOLERANCE_MS
    ]
    limit_ms = min([NO_LIMIT, *limits, *_unproved_backups_ms(stored, reached)])
    return max((time_ms for time_ms in times if time_ms < limit_ms), default=0)


def _unproved_backups_ms(stored: StoredTimeline, reached: Reached) -> list[int]:
    """The times of later full backups that have the same revision, but possibly of another history."""
    revision = reached.revision
    if _has_next_revision(stored, revision - 1) and _has_next_revision(stored, revision):
        return []  # An archiver has proved continuity.
    same = [backup.manifest for backup in reversed(stored.backups) if backup.manifest.revision == revision]
    # Oldest first, each backup that is known to be of this history supplies the hash that later ones must have.
    times, known_hash = [], None
    for manifest in same:
        if manifest.time_ms <= reached.time_ms or manifest.is_continuous:
            known_hash = manifest.hash
        elif manifest.hash is None or manifest.hash != known_hash:
            times.append(manifest.time_ms)
    return times


def _unconfirmed(history: ClusterHistory, stored: StoredTimeline, reached: Reached, point: RestorePoint) -> Refusal:
    """The refusal for a time without evidence, with the most specific cause."""
    revision = reached.revision
    time = format_local_time(max(reached.time_ms, last_seen_ms(history, stored, reached)) / 1000)
    later = [seen.revision for seen in stored.all_observations if seen.revision > revision]
    later += [segment.first - 1 for segment in stored.segments if segment.first - 1 > revision]
    # The cluster is known to have reached the later revision `unsure`, but not when.
    if unsure := reached.unsure or min(later, default=0):
        kind = UnconfirmedTimeError if stored is history.current and revision >= stored.segments_end else Refusal
        return kind("time-not-recorded", point, revision=revision, unsure=unsure)
    if stored is history.current:
        return UnconfirmedTimeError("time-after-archiver", point, revision=revision, time=time)
    successor = history.timelines[history.timelines.index(stored) + 1].timeline
    if successor.has_diverged:
        return Refusal("time-after-timeline", point, timeline=stored.label, revision=revision, time=time)
    return Refusal("time-not-recorded", point, revision=revision, unsure=successor.start_revision)


def _check_nothing_lost(history: ClusterHistory, point: RestorePoint, time_ms: int) -> None:
    """No usable segment follows `point`. Raises Refusal if data was stored that may belong to the requested time."""
    stored, revision = point.stored, point.revision
    check_directory(history, point)
    # The segments of a timeline are consecutive, and retention removes only the oldest ones.
    end = stored.segments_end
    starts = [segment.first for segment in stored.segments]
    has_expired = min(starts, default=end + 1) > revision + 1 and any(base.revision > revision for base in stored.bases)
    if end > revision and not has_expired:
        gap_end = min((first - 1 for first in starts if first > revision + 1), default=end)
        raise loss_refusal(stored, point, gap_end)
    # Backup names begin with their time in UTC.
    name_at_time = name_of_time(time_ms)
    unusable = [(backup.name, backup.manifest.revision) for backup in stored.backups if not backup.is_usable]
    for name, lost_revision in unusable + [(entry.name, entry.revision) for entry in stored.lost_backups]:
        if lost_revision > revision and name.partition("-")[0] <= name_at_time:
            raise loss_refusal(stored, point, lost_revision)
    for name in history.unassigned_manifests:
        if point.chain.base.name < name and name.partition("-")[0] <= name_at_time:
            raise Refusal("newer-manifest-damaged", point, name=name, url=history.url)


def _revision_at(stored: StoredTimeline, time_ms: int, read_moments: ReadMoments) -> Reached | None:
    """The last revision that is known to have been reached by a time."""
    timeline, segments = stored.timeline, stored.usable_segments
    known = [Reached(segment.last, segment.time_ms) for segment in segments if segment.time_ms <= time_ms]
    if timeline.start_revision:
        known.append(Reached(timeline.start_revision, timeline.started_ms))
    by_segments = _refine(stored, max(known, key=_by_revision, default=None), time_ms, read_moments)
    # The segments settle the question if they have the exact time of the next change. Otherwise a backup may know more.
    if by_segments is not None and not by_segments.unsure and _has_next_revision(stored, by_segments.revision):
        if not _unproved_backups_ms(stored, by_segments):
            return by_segments
    backups = [Reached(base.revision, base.time_ms) for base in stored.bases if base.time_ms <= time_ms]
    by_backup = max(backups, key=_by_revision, default=None)
    if by_backup is None or (by_segments is not None and _by_revision(by_segments) >= _by_revision(by_backup)):
        return by_segments
    return _refine(stored, by_backup, time_ms, read_moments)


def _by_revision(reached: Reached) -> tuple[int, int]:
    return reached.revision, reached.time_ms


def _refine(stored: StoredTimeline, start: Reached | None, time_ms: int, read_moments: ReadMoments) -> Reached | None:
    """Advance from `start` by the times inside the next segment, and in later ones whose changes may be as old."""
    revision = start.revision if start else 0
    later = [segment for segment in stored.usable_segments if segment.time_ms > time_ms and segment.last > revision]
    if not later:
        return start
    moments: list[Moment] = []
    for segment in sorted(later):
        moments += [moment for moment in read_moments(stored, segment) if moment.revision > revision]
        if not moments or not moments[-1].may_precede(time_ms):
            break
    return reached_at([Moment(start.revision, start.time_ms), *moments] if start else moments, time_ms)


@dataclass(frozen=True, slots=True)
class ClockStep:
    """Stored times run backwards after a revision, which makes the times from `first_ms` to `last_ms` ambiguous."""

    stored: StoredTimeline
    revision: int
    step_ms: int
    first_ms: int
    last_ms: int


def ambiguous_times(timelines: Sequence[StoredTimeline]) -> Iterator[ClockStep]:
    """The places where the stored times run backwards by more than two clocks may differ."""
    points: list[tuple[StoredTimeline, int, int]] = []  # each is a timeline, a revision and its time
    for stored in timelines:
        times = [(segment.last, segment.time_ms) for segment in stored.segments]
        times = times or [(base.revision, base.time_ms) for base in stored.bases]
        # Archivers overlap after a takeover; the first one to see a revision has its time.
        earliest_by_revision = dict(sorted(times, reverse=True))
        points += [(stored, revision, time_ms) for revision, time_ms in sorted(earliest_by_revision.items())]
    for (stored, revision, before_ms), (_, _, after_ms) in pairwise(points):
        step_ms = before_ms - after_ms
        if step_ms > CLOCK_TOLERANCE_MS:
            yield ClockStep(stored, revision, step_ms, after_ms, before_ms + max(step_ms, _CLOCK_DOUBT_MS))


def _check_clocks(timelines: Sequence[StoredTimeline], time_ms: int) -> None:
    """Raises Refusal if a clock that was set back has made this time ambiguous."""
    for step in ambiguous_times(timelines):
        if step.first_ms <= time_ms <= step.last_ms:
            stored, revision = step.stored, step.revision
            nearest = at_revision(stored, revision) if can_restore(stored, revision) else last_stored(timelines)
            raise Refusal(
                "clocks-disagree", nearest, revision=revision, timeline=stored.label, seconds=step.step_ms // 1000
            )
