"""Retention: which full backups and segments are removed.

    keep hourly=2 daily=2     the newest backup of each of the last two hours and days that have one

    Tue 23:10  Tue 23:50   Wed 09:05  Wed 09:55   Wed 10:30
               daily                  hourly      hourly, daily

A branch is a run of timelines without a proved break between them. Each branch keeps its own newest backup in a period,
so a restored or emptied cluster never displaces the backups from before. Each branch also keeps its last verified
backup, and the backup that its end is restored from, until `keep.replaced` after it has ended. The backups
that point-in-time recovery needs within `keep.changes` are kept whatever the other rules say.

Damage never makes retention remove more, because the operator may put a good file back.

Terms: a *timeline* is one unbroken history of the cluster, and `stored` is what the target has of one. Its `bases` are
its usable full backups, the newest first. A *chain* is a base with the segments of changes that follow it. The *window*
is the last `keep.changes`. An *observation* records the cluster's revision at a time, and a *delay* is a period whose
changes have no exact times. A backup's state is "proven" once it has passed a restore test.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Final

from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.chain import expired, longest_chains
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.store import open_for_writing
from balsad.balsadm.backup.formats.observations import Record
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.v2_copy import V2Copy, best_v2_copy
from balsad.balsadm.backup.restore_points.by_revision import (
    furthest,
    restored_point,
)
from balsad.balsadm.backup.restore_points.users import (
    users_periods,
)
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.change_tracking import mark_changed

_PERIOD_FORMATS: Final = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m"}
_DAY_MS: Final = 86_400_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Keep:
    """How many hours, days, weeks and months keep a backup, and for how long all backups are kept."""

    hourly: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    within: timedelta = timedelta()
    changes: timedelta = timedelta()
    """How far back any point in time stays restorable."""
    replaced: timedelta = timedelta()
    """How long an ended branch is kept; zero for no limit."""

    @property
    def is_set(self) -> bool:
        """Without any rule, all backups are kept."""
        return bool(self.hourly or self.daily or self.weekly or self.monthly or self.within)


def kept(history: ClusterHistory, keep: Keep, now: datetime) -> set[str]:
    """The names of the backups that are retained: those that are needed now, or once all damage is repaired."""
    names = _needed_backups(history, keep, now)
    if history.damaged_files or not all(backup.is_complete for backup in history.backups):
        names |= _needed_backups(replace(history, timelines=tuple(map(_repaired, history.timelines))), keep, now)
    return names


def _repaired(stored: StoredTimeline) -> StoredTimeline:
    """Return a timeline as it would be if all its damaged and missing parts and segments were put back."""
    backups = tuple(replace(backup, is_complete=True, damaged_files=()) for backup in stored.backups)
    return replace(stored, backups=backups, segments=tuple(stored.listed_segments), damaged_segments=())


def _needed_backups(history: ClusterHistory, keep: Keep, now: datetime) -> set[str]:
    """Return the names of the backups that the rules in the module's docstring keep in this history."""
    history = _without_expired_branches(history, keep, now)
    if not keep.is_set:
        return {backup.name for backup in history.backups}
    names = {backup.name for backup in history.backups if now - backup.manifest.taken <= keep.within}
    branches = history.branches()
    for rule, period_format in _PERIOD_FORMATS.items():
        names |= _newest_of_periods(branches, period_format, count=getattr(keep, rule))
    for branch in branches:
        names |= _needed_by_branch(branch, keep, now)
    for stored in history.timelines:
        if keep.changes:
            names.update(_window_bases(stored, int((now - keep.changes).timestamp() * 1000)))
        # A restored cluster without a backup of its own still depends on the backups of its keys and its users.
        if not stored.bases and stored is history.current and (source := restored_point(history, stored)):
            names |= {source.chain.base.name, source.chain.users_base.name}
    # Without the newest backup, even a failed one, the resolver could not tell that the end of a branch lacks data.
    return names | {backup.name for branch in branches for backup in branch[-1].backups[:1]}


def _newest_of_periods(branches: Sequence[Sequence[StoredTimeline]], period_format: str, *, count: int) -> set[str]:
    """Each branch's best backup in each of the last `count` periods that have a backup."""
    newest: dict[tuple[str, int], str] = {}
    for number, branch in enumerate(branches):
        for backup in _by_preference(branch):
            period = backup.manifest.taken.astimezone(UTC).strftime(period_format)
            newest.setdefault((period, number), backup.name)
    periods = sorted({period for period, _ in newest}, reverse=True)[:count]
    return {name for (period, _), name in newest.items() if period in periods}


def _needed_by_branch(branch: Sequence[StoredTimeline], keep: Keep, now: datetime) -> set[str]:
    """A branch's last verified backup, its last one with v2 keys, and those that its end is restored from."""
    backups = _by_preference(branch)
    verified = [backup for backup in backups if backup.state == "proven"]
    names = {backup.name for backup in (verified or backups)[:1]}
    # v2 keys can vanish without a break, for example if the members no longer serve that API.
    for backup in [backup for backup in backups if backup.manifest.v2][:1]:
        if not keep.replaced or now - backup.manifest.taken <= keep.replaced:
            names.add(backup.name)
    # `end` is the furthest restorable point of the branch. Keep the backup of its keys, and the newest backup with the
    # users that its timeline had last.
    if end := next(filter(None, map(furthest, reversed(branch))), None):
        names.add(end.chain.base.name)
        names |= {base.name for base in users_periods(end.stored)[-1].bases[:1]}
    return names


def _without_expired_branches(history: ClusterHistory, keep: Keep, now: datetime) -> ClusterHistory:
    """Drop the branches that have ended over `keep.replaced` ago, provided that a later one has a verified backup."""
    first_kept = 0
    limit_ms = (now - keep.replaced).timestamp() * 1000
    later_branches = history.branches()[1:] if keep.replaced else []
    for branch in later_branches:
        backups = (backup for stored in branch for backup in stored.backups)
        is_verified = any(backup.state == "proven" and backup.is_usable for backup in backups)
        if is_verified and branch[0].timeline.started_ms < limit_ms:
            first_kept = history.timelines.index(branch[0])
    return replace(history, timelines=history.timelines[first_kept:])


def _window_bases(stored: StoredTimeline, start_ms: int) -> Iterator[str]:
    """The backups that the times from `start_ms` on are restored from, where an archiver has recorded them."""
    # The latest of these times is how far the archiver's records reach.
    times = [segment.time_ms for segment in stored.segments] + [seen.time_ms for seen in stored.observations]
    if max(times, default=0) < start_ms:
        return
    oldest_first = stored.bases[::-1]
    # The candidates are the last backup before the window, and all backups within it.
    bases = [base for base in oldest_first if base.time_ms <= start_ms][-1:]
    bases += [base for base in oldest_first if base.time_ms > start_ms]
    # The keys: the first candidate, and each later one whose chain reaches beyond the revision `covered` so far. A
    # later backup without segments counts only if an observation has its revision.
    covered, seen_revisions = 0, {seen.revision for seen in stored.observations}
    for chain in longest_chains(bases, stored.usable_segments):
        if chain.revision > covered and (not covered or chain.segments or chain.revision in seen_revisions):
            covered = chain.revision
            yield chain.base.name
    # One backup a day: the window moves on, and can give up its oldest segments only at a backup.
    next_ms = 0
    for base in bases:
        if next_ms <= base.time_ms <= max(times):
            next_ms = base.time_ms + _DAY_MS
            yield base.name
    # The users: a backup with each state of authentication that the window has had.
    for period in users_periods(stored):
        if period.bases and period.span.last_ms >= start_ms and period.span.first_ms <= max(times):
            yield period.bases[0].name
            # If the state began within the window, its oldest backup is kept besides its newest.
            if period.span.first_ms >= start_ms:
                yield period.bases[-1].name


def _by_preference(branch: Sequence[StoredTimeline]) -> list[Backup]:
    """Usable backups first, the newest first."""
    backups = [backup for stored in reversed(branch) for backup in stored.backups]
    return sorted(backups, key=lambda backup: not backup.is_usable)


def expired_backups(history: ClusterHistory, keep: Keep, now: datetime) -> list[Backup]:
    """The full backups that `kept` does not retain."""
    names = kept(history, keep, now)
    return [backup for backup in history.backups if backup.name not in names]


def expired_segments(history: ClusterHistory, stored: StoredTimeline, before_ms: int) -> list[Segment]:
    """The segments of a timeline that no time from `before_ms` on needs."""
    current = history.timelines[-1]
    # Until a restored cluster has its own backup, it depends on the timeline that it was restored from.
    source = None if current.bases else restored_point(history, current)
    # A shared directory mixes the segments of several clusters with one ID, which cannot be told apart.
    if stored.is_directory_shared or (source is not None and source.stored is stored):
        return []
    segments = stored.listed_segments
    if stored.backups or stored is history.current:
        return expired(stored.bases, segments, before_ms)
    # An earlier timeline without backups expires as a whole.
    return list(segments) if stored.last_time_ms < before_ms else []


def expired_records(stored: StoredTimeline, removed: Collection[Segment], before_ms: int) -> list[Record]:
    """The observations and delays from before the first full backup that is still needed.

    `removed` are the segments that expire with them.
    """
    # The limit moves back to the last backup before it, except in an expired timeline without backups.
    if stored.backups or stored.last_time_ms >= before_ms:
        before_ms = max((base.time_ms for base in stored.bases if base.time_ms <= before_ms), default=0)
    delays = list(stored.delays)
    if stored.bases and len(removed) < len(stored.listed_segments):
        # A merged segment can reach back to an older backup. Without its delays, their times would seem restorable.
        oldest_backup_ms = min(backup.manifest.time_ms for backup in stored.backups)
        unrestorable_until_ms = max([oldest_backup_ms, *(segment.time_ms for segment in removed)])
        delays = [delay for delay in delays if delay.time_ms <= unrestorable_until_ms]
    records: list[Record] = [*stored.observations, *delays]
    return [record for record in records if record.time_ms < before_ms]


def expired_v2_copies(stored: StoredTimeline, before_ms: int) -> list[V2Copy]:
    """The archiver's copies of the v2 store that no time from `before_ms` on needs, nor the end of the timeline."""
    earlier = [copy for copy in stored.v2_history() if copy.time_ms <= before_ms]
    needed = best_v2_copy(earlier)
    if not stored.backups and stored.last_time_ms < before_ms:
        needed = None  # A timeline without backups expires as a whole.
    return [copy for copy in earlier if not copy.backup and copy is not needed]


def remove_expired_segments(
    target: Target, history: ClusterHistory, before_ms: int, unreadable: Collection[str] = ()
) -> None:
    """A timeline with one of the `unreadable` backups keeps its segments. Raises Problem."""
    for stored in history.timelines:
        if any(backup.name in unreadable for backup in stored.backups):
            continue
        store = open_for_writing(target, stored)
        segments = expired_segments(history, stored, before_ms)
        if segments:
            mark_changed()
        store.remove(segments)
        store.remove_records(expired_records(stored, segments, before_ms))
        if files := [copy.file for copy in expired_v2_copies(stored, before_ms)]:
            target.delete(files)
