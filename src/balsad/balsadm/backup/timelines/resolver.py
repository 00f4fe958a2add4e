"""The resolver: from `latest`, a time, a revision or a backup name to a restore point or a refusal.

Every command, retention and the web UI decide here, so they cannot disagree. The functions perform no I/O; the times
inside a segment are read through a function that the caller supplies.

The resolver never falls back silently. If the target shows that the requested data existed but it cannot be used, the
result is a `Refusal` with the nearest restore point, which the user can then request explicitly.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from balsad.balsadm.backup.changes.chain import Base, Chain, NoChainError, Span, chain_to, reach, spans
from balsad.balsadm.backup.changes.leadership import SILENCE_S
from balsad.balsadm.backup.changes.segment import Moment, Segment
from balsad.balsadm.backup.changes.times import TIME_TOLERANCE_MS, Reached, reached_at
from balsad.balsadm.backup.manifest import name_of_time
from balsad.balsadm.backup.timelines.anchor import FIRST_REVISION
from balsad.balsadm.backup.timelines.catalog import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.timelines.timeline import Reason
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.texts import Note

CLOCK_TOLERANCE_MS: Final = 5000
"""Stored times that run backwards by more than this were written by clocks that disagree."""
_CLOCK_DOUBT_MS: Final = 3_600_000
_REVISION_BUMP: Final = 500_000_000
"""`balsadm restore` raises the revision by a billion, so the numbers before such a jump are not reused."""

ReadMoments = Callable[[StoredTimeline, Segment], Sequence[Moment]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What to restore. Without a backup, a revision or a time, it means `latest`."""

    backup: str = ""
    """The full name of a backup. With a revision or a time, it only selects the timeline."""
    revision: int = 0
    time_ms: int | None = None
    timeline: str = ""


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """A full backup, the segments after it, and what the user should know about them."""

    stored: StoredTimeline
    chain: Chain
    time_ms: int = 0
    """When the revision was reached; 0 if unknown."""
    is_exact: bool = True
    """False if the cluster may have had later revisions at the requested time."""
    notes: tuple[Note, ...] = ()

    @property
    def revision(self) -> int:
        return self.chain.revision

    def with_note(self, text_id: str, **fields: object) -> RestorePoint:
        return replace(self, notes=(*self.notes, Note(text_id, fields)))


class Refusal(Problem):
    """The requested data cannot be delivered. `alternative` is the nearest point that can be restored.

    The caller fills in the field `advice`: the command that restores the alternative.
    """

    def __init__(self, id: str, alternative: RestorePoint | None, **facts: object) -> None:
        super().__init__(id, code=REFUSED, **facts, advice="")
        self.alternative = alternative


def _no_moments(_stored: StoredTimeline, _segment: Segment) -> Sequence[Moment]:
    raise AssertionError("a request for a time needs read_moments")


def resolve(history: ClusterHistory, request: Request, read_moments: ReadMoments = _no_moments) -> RestorePoint:
    """Raises Refusal, or another Problem if the request names something that was never stored."""
    if not history.timelines:
        if history.unassigned_manifests:
            raise Problem("manifest-altered", name=history.unassigned_manifests[-1], url=history.url)
        if history.unnamed_backup:
            raise Problem("only-unnamed-backup", code=REFUSED, cluster=history.name, name=history.unnamed_backup)
        raise Problem("no-such-backup", code=USAGE, name=request.backup or "latest", url=history.url)
    selected = history.find(request.timeline) if request.timeline else None
    if request.backup:
        owner = history.timeline_of(request.backup)
        if owner is None or (selected is not None and selected is not owner):
            raise Problem("backup-not-in-timeline", code=USAGE, name=request.backup, timeline=request.timeline or "-")
        selected = owner
    if request.time_ms is not None:
        return _at_time(history, selected, request.time_ms, read_moments)
    if request.backup:
        assert selected is not None
        return _named(selected, request.backup, request.revision)
    if request.revision:
        return _at_revision(selected or _timeline_of_revision(history, request.revision), request.revision)
    return _resolve_end(history, selected) if selected else _latest(history)


def restorable_ranges(stored: StoredTimeline) -> list[Span]:
    """The revisions of a timeline that `resolve` accepts."""
    return spans(stored.bases, stored.usable_segments)


def furthest(stored: StoredTimeline) -> RestorePoint | None:
    """The highest revision of a timeline that can be restored, whether or not newer data was lost."""
    chain = reach(stored.bases, stored.usable_segments)
    if chain is None:
        return None
    return RestorePoint(stored, chain, chain.segments[-1].time_ms if chain.segments else chain.base.time_ms)


# ---- latest


def _latest(history: ClusterHistory) -> RestorePoint:
    current = history.timelines[-1]
    # Members that lost all their data form an empty cluster. That is not worth restoring.
    with_data = [stored for stored in history.timelines if stored.reached >= FIRST_REVISION]
    selected = with_data[-1] if with_data else current
    point = _resolve_end(history, selected)
    if selected is not current:
        point = point.with_note("restore.empty-timeline-skipped", timeline=current.label)
    if newer := [number for number in history.damaged_records if number > selected.timeline.sequence]:
        raise Refusal("timeline-record-damaged", point, timeline=newer[-1], url=history.url)
    timeline = selected.timeline
    earlier = history.timelines[: history.timelines.index(selected)]
    previous = next(filter(None, map(furthest, reversed(earlier))), None)
    if previous is None or point.revision >= previous.revision:
        return point
    fields = {"timeline": selected.label, "previous": previous.stored.label, "previous_revision": previous.revision}
    if timeline.reason == Reason.RESET:
        raise Refusal("timeline-reset", previous, revision=point.revision, **fields)
    return point.with_note("restore.earlier-timeline-longer", **fields)


def _resolve_end(history: ClusterHistory, stored: StoredTimeline) -> RestorePoint:
    """The end of a timeline, if nothing that was stored in it would be lost."""
    point = furthest(stored)
    if point is None:
        if stored.backups:
            newest = _named(stored, stored.backups[0].name, 0) if stored.backups[0].is_complete else None
            raise Refusal("no-usable-backup", newest, timeline=stored.label, name=stored.backups[0].name)
        earlier = history.timelines[: history.timelines.index(stored)]
        previous = next(filter(None, map(furthest, reversed(earlier))), None)
        raise Refusal("timeline-without-backup", previous, timeline=stored.label, revision=stored.reached)
    if point.revision < stored.reached:
        raise _loss(stored, point, stored.reached)
    base = point.chain.base
    _check_directory(history, point)
    if newer := [name for name in history.unassigned_manifests if name > base.name]:
        raise Refusal("newer-manifest-damaged", point, name=newer[-1], url=history.url)
    for name, auth_revision in _skipped_backups(stored, base):
        if base.users not in (-1, auth_revision):
            raise Refusal("users-lost", point, name=name, other=base.name)
        point = point.with_note("restore.other-base", name=name, other=base.name)
    if any(base.time_ms - segment.time_ms > CLOCK_TOLERANCE_MS for segment in point.chain.segments):
        # A member that was behind, or a wrong clock, has the same effect, so this is not a refusal.
        point = point.with_note("restore.changes-before-backup", name=base.name, revision=base.revision)
    return point


def _check_directory(history: ClusterHistory, point: RestorePoint) -> None:
    stored, base = point.stored, point.chain.base
    if stored.lacks_changes_after(base):
        raise Refusal("loss-all-segments", point, timeline=stored.label, name=base.name, url=history.url)


def _skipped_backups(stored: StoredTimeline, base: Base) -> list[tuple[str, int]]:
    """Names and auth revisions of the full backups that are newer than `base` but cannot be used."""
    position = base.revision, base.sequence
    lost = [entry for entry in stored.lost_backups if (entry.revision, entry.sequence) > position]
    unusable = [backup.manifest for backup in stored.backups if not backup.is_usable]
    return [(entry.name, entry.auth_revision) for entry in lost] + [
        (manifest.name, base.users if manifest.auth_revision is None else manifest.auth_revision)
        for manifest in unusable
        if (manifest.revision, manifest.sequence) > position
    ]


def _loss(stored: StoredTimeline, point: RestorePoint, wanted: int) -> Refusal:
    """The refusal for stored revisions after `point` that cannot be used, with the most specific cause."""
    first = point.revision + 1
    fields = {"timeline": stored.label, "first": first, "last": wanted, "count": wanted - point.revision}
    if stored.is_directory_shared:
        return Refusal("loss-shared-directory", point, cluster_id=stored.timeline.cluster_id, **fields)
    for name, gap in stored.distrusted.items():
        if gap.first <= first <= gap.last:
            return Refusal("loss-changes-differ", point, name=name, **fields)
    if stored.segments_end < first:
        for backup in stored.backups:
            if not backup.is_usable and backup.manifest.revision >= first:
                return Refusal("loss-backup-unusable", point, name=backup.name, **fields)
        for entry in stored.lost_backups:
            if entry.revision >= first:
                return Refusal("loss-manifest", point, name=entry.name, **fields)
    return Refusal("loss-segment", point, **fields)


# ---- a name or a revision


def _named(stored: StoredTimeline, name: str, revision: int) -> RestorePoint:
    """Exactly this backup, even if it failed verification; or a revision of its timeline."""
    backup = next(backup for backup in stored.backups if backup.name == name)
    base = stored.base_of(backup)
    if revision and not base.compacted <= revision <= base.revision:
        return _at_revision(stored, revision)
    revision = revision or base.revision
    point = RestorePoint(stored, Chain(base, (), revision), base.time_ms if revision == base.revision else 0)
    return point.with_note("restore.backup-failed-verification", name=name) if backup.state == "failed" else point


def _timeline_of_revision(history: ClusterHistory, revision: int) -> StoredTimeline:
    """The current timeline, or an earlier one as long as the revision number is unambiguous."""
    is_unambiguous = True
    for stored in reversed(history.timelines):
        timeline = stored.timeline
        is_restorable = _can_restore(stored, revision)
        if is_unambiguous and (is_restorable or 0 < timeline.start_revision <= revision <= stored.reached):
            return stored
        if is_restorable:
            current = history.timelines[-1].label
            other = _at_revision(stored, revision)
            raise Refusal(
                "revision-in-other-timeline", other, revision=revision, timeline=stored.label, current=current
            )
        start = timeline.start_revision or min((base.revision for base in stored.bases), default=0)
        if (timeline.has_diverged or timeline.reason == Reason.LEGACY) and start - revision < _REVISION_BUMP:
            is_unambiguous = False
    return history.timelines[-1]


def _can_restore(stored: StoredTimeline, revision: int) -> bool:
    try:
        chain_to(stored.bases, stored.usable_segments, revision)
    except NoChainError:
        return False
    return True


def _at_revision(stored: StoredTimeline, revision: int) -> RestorePoint:
    segments = stored.usable_segments
    try:
        return RestorePoint(stored, chain_to(stored.bases, segments, revision))
    except NoChainError as error:
        before = [base for base in stored.bases if base.revision <= revision]
        nearest = reach(before, segments, revision)
        # Between two full backups, revisions that no archiver stored are not a loss.
        was_stored = stored.segments and stored.segments[0].first <= revision <= stored.segments_end
        is_newer = nearest is not None and len(before) == len(stored.bases) and revision <= stored.reached
        if nearest is None or not (was_stored or is_newer):
            raise Problem("no-chain", revision=revision) from error
        raise _loss(stored, RestorePoint(stored, nearest), revision) from error


# ---- a time


def _at_time(
    history: ClusterHistory, selected: StoredTimeline | None, time_ms: int, read_moments: ReadMoments
) -> RestorePoint:
    candidates = history.timelines if selected is None else (selected,)
    clock_notes = _check_clocks(candidates, time_ms)
    started = [stored for stored in candidates if stored.timeline.started_ms <= time_ms]
    reached = _revision_at(started[-1], time_ms, read_moments) if started else None
    if reached is None:
        raise Problem("moment-before", code=USAGE, time=format_local_time(time_ms / 1000))
    stored = started[-1]
    point = replace(_at_revision_with_users(stored, reached.revision, time_ms), time_ms=reached.time_ms)
    point = replace(point, notes=(*point.notes, *clock_notes))
    if selected is None and (
        newer := [sequence for sequence in history.damaged_records if sequence > stored.timeline.sequence]
    ):
        raise Refusal("timeline-record-damaged", point, timeline=newer[-1], url=history.url)
    following = reached.revision + 1
    if any(segment.first <= following <= segment.last for segment in stored.usable_segments):
        if reached.unsure and time_ms - reached.complete_ms > TIME_TOLERANCE_MS:
            raise Refusal("time-not-recorded", point, revision=point.revision, unsure=reached.unsure)
        return _uncertain(point, reached.unsure) if reached.unsure else point
    _check_nothing_lost(history, point, time_ms)
    if later := [base.revision for base in stored.bases if base.revision >= following]:
        check_archiver_gap(point, time_ms, min(later))
        return _uncertain(point, min(later))
    if stored is not history.timelines[-1]:
        if selected is None:
            _check_timeline_end(point, time_ms, history.timelines[history.timelines.index(stored) + 1])
        return replace(point, is_exact=False).with_note("restore.timeline-ended", timeline=stored.label)
    return point


def check_archiver_gap(point: RestorePoint, time_ms: int, later_revision: int) -> None:
    """No segment follows `point`, and the cluster reached `later_revision` at an unknown time. Raises Refusal.

    Where there are only full backups, a time means the last of them before it.
    """
    is_backup_only = point.revision == point.chain.base.revision and point.revision != point.stored.segments_end
    if later_revision > point.revision and not is_backup_only and time_ms - point.time_ms > TIME_TOLERANCE_MS:
        raise Refusal("time-not-recorded", point, revision=point.revision, unsure=later_revision)


def check_heartbeat(point: RestorePoint, time_ms: int, complete_ms: int) -> None:
    """Nothing is stored after `point`, and the cluster cannot be read. Raises Refusal if no archiver ran at the time.

    `complete_ms` is the time of `ChangeStore.complete_ms`. Archivers of earlier releases do not record it.
    """
    known_ms = max(complete_ms, point.time_ms)
    if complete_ms and time_ms - known_ms > SILENCE_S * 1000:
        raise Refusal("time-after-archiver", point, revision=point.revision, time=format_local_time(known_ms / 1000))


def replaced_refusal(point: RestorePoint) -> Refusal:
    """The refusal for a time after `point`, where the history that has it was discarded at an unknown time."""
    last_seen = format_local_time(point.time_ms / 1000)
    return Refusal("time-after-timeline", point, timeline=point.stored.label, revision=point.revision, time=last_seen)


def _check_timeline_end(point: RestorePoint, time_ms: int, successor: StoredTimeline) -> None:
    """The time is between the last stored revision of a timeline and the start of the next. Raises Refusal."""
    timeline = successor.timeline
    is_child = timeline.parent == point.stored.timeline.id and timeline.parent_revision == point.revision
    if time_ms <= max(point.time_ms, timeline.parent_complete_ms if is_child else 0):
        return
    if timeline.has_diverged:
        raise replaced_refusal(point)
    check_archiver_gap(point, time_ms, timeline.start_revision)


def _uncertain(point: RestorePoint, upper: int) -> RestorePoint:
    return replace(point, is_exact=False).with_note("restore.time-uncertain", revision=point.revision, unsure=upper)


def _check_nothing_lost(history: ClusterHistory, point: RestorePoint, time_ms: int) -> None:
    """No usable segment follows `point`. Raises Refusal if data was stored that may belong to the requested time."""
    stored, revision = point.stored, point.revision
    _check_directory(history, point)
    # The segments of a timeline are consecutive, and retention removes only the oldest ones.
    end = stored.segments_end
    starts = [segment.first for segment in stored.segments]
    has_expired = min(starts, default=end + 1) > revision + 1 and any(base.revision > revision for base in stored.bases)
    if end > revision and not has_expired:
        raise _loss(stored, point, min((first - 1 for first in starts if first > revision + 1), default=end))
    # Backup names begin with their time in UTC.
    name_at_time = name_of_time(time_ms)
    unusable = [(backup.name, backup.manifest.revision) for backup in stored.backups if not backup.is_usable]
    for name, lost_revision in unusable + [(entry.name, entry.revision) for entry in stored.lost_backups]:
        if lost_revision > revision and name.partition("-")[0] <= name_at_time:
            raise _loss(stored, point, lost_revision)
    for name in history.unassigned_manifests:
        if point.chain.base.name < name and name.partition("-")[0] <= name_at_time:
            raise Refusal("newer-manifest-damaged", point, name=name, url=history.url)


def _revision_at(stored: StoredTimeline, time_ms: int, read_moments: ReadMoments) -> Reached | None:
    """The last revision that is known to have been reached by a time."""
    timeline, segments = stored.timeline, stored.usable_segments
    known = [Reached(segment.last, segment.time_ms) for segment in segments if segment.time_ms <= time_ms]
    if any(segment.first == timeline.start_revision + 1 for segment in segments) or (
        timeline.start_revision and _can_restore(stored, timeline.start_revision)
    ):
        known.append(Reached(timeline.start_revision, timeline.started_ms))
    by_segments = _refine(stored, max(known, key=_by_revision, default=None), time_ms, read_moments)
    if by_segments is not None and not by_segments.unsure:
        following = by_segments.revision + 1
        if any(segment.first <= following <= segment.last for segment in segments):
            return by_segments
    backups = [Reached(base.revision, base.time_ms) for base in stored.bases if base.time_ms <= time_ms]
    by_backup = max(backups, key=_by_revision, default=None)
    if by_backup is None or (by_segments is not None and by_segments.revision >= by_backup.revision):
        return by_segments
    return _refine(stored, by_backup, time_ms, read_moments)


def _by_revision(reached: Reached) -> int:
    return reached.revision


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


def _at_revision_with_users(stored: StoredTimeline, revision: int, time_ms: int) -> RestorePoint:
    """Only full backups hold users and roles, so the base should be the last one taken before the time."""
    before = [base for base in stored.bases if base.time_ms <= time_ms]
    try:
        point = RestorePoint(stored, chain_to(before, stored.usable_segments, revision))
    except NoChainError:
        point = _at_revision(stored, revision)
    base = point.chain.base
    all_bases = sorted(map(stored.base_of, stored.backups), key=lambda other: other.time_ms)
    around = [other for other in all_bases if other.time_ms <= time_ms][-1:]
    around += [other for other in all_bases if other.time_ms > time_ms][:1]
    if any(-1 not in (other.users, base.users) and other.users != base.users for other in around):
        return point.with_note("restore.users-of-backup", name=base.name, time=format_local_time(base.time_ms / 1000))
    return point


def _check_clocks(timelines: Sequence[StoredTimeline], time_ms: int) -> list[Note]:
    """Raises Refusal if stored times run backwards near the requested time, which makes it ambiguous."""
    points: list[tuple[StoredTimeline, int, int]] = []
    for stored in timelines:
        times = [(segment.last, segment.time_ms) for segment in stored.segments]
        times = times or [(base.revision, base.time_ms) for base in stored.bases]
        # Archivers overlap after a takeover; the first one to see a revision has its time.
        points += [(stored, revision, at) for revision, at in sorted(dict(sorted(times, reverse=True)).items())]
    notes = []
    for (stored, revision, before_ms), (_, _, after_ms) in pairwise(points):
        step_ms = before_ms - after_ms
        if step_ms <= CLOCK_TOLERANCE_MS or time_ms < after_ms:
            continue
        fields = {"revision": revision, "timeline": stored.label, "seconds": step_ms // 1000}
        if time_ms <= before_ms + max(step_ms, _CLOCK_DOUBT_MS):
            alternative = _at_revision(stored, revision) if _can_restore(stored, revision) else None
            raise Refusal("clocks-disagree", alternative, **fields)
        notes.append(Note("restore.clocks-disagreed", fields))
    return notes
