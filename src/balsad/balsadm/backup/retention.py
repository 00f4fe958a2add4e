"""Retention: which full backups and segments are removed.

    keep hourly=2 daily=2     the newest backup of each of the last two hours and days that have one

    Tue 23:10  Tue 23:50   Wed 09:05  Wed 09:55   Wed 10:30
               daily                  hourly      hourly, daily

A branch is a run of timelines without a proved break between them. Each branch keeps its own newest backup in a period,
so a restored or emptied cluster never displaces the backups from before. Each branch also keeps its last verified
backup, and the backup that its end is restored from.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from balsad.balsadm.backup.archive import Backup
from balsad.balsadm.backup.changes.chain import expired
from balsad.balsadm.backup.changes.segment import Segment
from balsad.balsadm.backup.changes.store import ChangeStore
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.backup.timelines.catalog import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.timelines.resolver import furthest

_PERIOD_FORMATS: Final = {"hourly": "%Y%m%d%H", "daily": "%Y%m%d", "weekly": "%G%V", "monthly": "%Y%m"}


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

    @property
    def is_set(self) -> bool:
        """Without any rule, all backups are kept."""
        return bool(self.hourly or self.daily or self.weekly or self.monthly or self.within)


def kept(history: ClusterHistory, keep: Keep, now: datetime) -> set[str]:
    """The names of the backups that are retained."""
    if not keep.is_set:
        return {backup.name for backup in history.backups}
    names = {backup.name for backup in history.backups if now - backup.manifest.taken <= keep.within}
    branches = history.branches()
    for rule, period_format in _PERIOD_FORMATS.items():
        newest: dict[tuple[str, int], str] = {}
        for number, branch in enumerate(branches):
            for backup in _by_preference(branch):
                period = backup.manifest.taken.astimezone(UTC).strftime(period_format)
                newest.setdefault((period, number), backup.name)
        periods = sorted({period for period, _ in newest}, reverse=True)[: getattr(keep, rule)]
        names |= {name for (period, _), name in newest.items() if period in periods}
    for branch in branches:
        backups = _by_preference(branch)
        verified = [backup for backup in backups if backup.state == "proven"]
        names |= {backup.name for backup in (verified or backups)[:1]}
        if end := next(filter(None, map(furthest, reversed(branch))), None):
            names.add(end.chain.base.name)
    # Without the newest backup, even a failed one, the resolver could not tell that the end of a branch lacks data.
    return names | {backup.name for branch in branches for backup in branch[-1].backups[:1]}


def _by_preference(branch: Sequence[StoredTimeline]) -> list[Backup]:
    """Usable backups first, the newest first."""
    backups = [backup for stored in reversed(branch) for backup in stored.backups]
    return sorted(backups, key=lambda backup: not backup.is_usable)


def expired_backups(history: ClusterHistory, keep: Keep, now: datetime) -> list[Backup]:
    names = kept(history, keep, now)
    return [backup for backup in history.backups if backup.name not in names]


def expired_segments(history: ClusterHistory, stored: StoredTimeline, before_ms: int) -> list[Segment]:
    """The segments of a timeline that are older than `before_ms`, or that no full backup leads to."""
    if stored.is_directory_shared:
        return []
    if stored.backups or stored is history.current:
        return expired(stored.bases, stored.segments, before_ms)
    return list(stored.segments) if all(segment.time_ms < before_ms for segment in stored.segments) else []


def remove_expired_segments(target: Target, history: ClusterHistory, before_ms: int) -> None:
    """Raises Problem."""
    for stored in history.timelines:
        ChangeStore(target, stored.timeline.directory).remove(expired_segments(history, stored, before_ms))
