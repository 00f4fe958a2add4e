"""The newest timelines of the backup target, as copies of the data."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.changes.member import compare_events
from balsad.balsadm.backup.changes.restore import OtherHistoryError, build
from balsad.balsadm.backup.changes.store import ChangeStore
from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.anchor import Anchor
from balsad.balsadm.backup.timelines.by_revision import furthest
from balsad.balsadm.backup.timelines.catalog import StoredTimeline
from balsad.balsadm.backup.timelines.outcomes import RestorePoint
from balsad.balsadm.backup.timelines.recency import counterpart
from balsad.balsadm.backup.timelines.selection import TargetHistory, load_targets, newest_target
from balsad.balsadm.backup.timelines.store import newest_anchor
from balsad.balsadm.backup.timelines.timeline import DIVERGED, addresses_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.key_sets import read_file_keys
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.client.client import Client

_TIMELINES_MAX: Final = 4


@dataclass(frozen=True, slots=True)
class BackupCopy:
    copy: DataCopy
    anchor: Anchor
    archive: Archive
    point: RestorePoint


def stored_timelines(settings: BackupSettings, facts: Facts) -> Iterator[BackupCopy]:
    """Since balsadm's last rebuild. Each has the relation that the target itself records. Raises Problem."""
    targets = load_targets(settings, patient=False).readable
    for target in targets:
        yield from _timelines_in(target, targets, facts)


def _is_superseded(point: RestorePoint, target: TargetHistory, other: TargetHistory) -> bool:
    """Whether another target has more of a timeline's history, or records that balsadm has replaced it."""
    ended_ms = point.stored.last_time_ms
    if any(own.timeline.is_restored and own.timeline.started_ms > ended_ms for own in other.history.timelines):
        return True
    same = counterpart(point.stored, target.history, other.history)
    end = furthest(same) if same else None
    if end is None or end.revision != point.revision:
        return end is not None and end.revision > point.revision
    return newest_target([other, target] if target.settings.is_copy else [target, other]) is other


def _timelines_in(target: TargetHistory, targets: list[TargetHistory], facts: Facts) -> Iterator[BackupCopy]:
    archive, others = target.archive, [other for other in targets if other is not target]
    is_behind = any(target.is_behind(other) for other in others)
    own = addresses_of([*facts.endpoints, *(url for member in facts.members for url in member.client_urls)])
    timelines = target.history.timelines[-_TIMELINES_MAX:]
    for number, stored in enumerate(timelines, 1):
        later, point = timelines[number:], furthest(stored)
        if point is None or set(own).isdisjoint(stored.timeline.addresses or own):
            continue
        if any(_is_superseded(point, target, other) for other in others):
            continue
        # A number would select the first target's timeline.
        label = stored.timeline.id if others and target.settings.is_copy else stored.label
        if not any(successor.timeline.is_restored for successor in later):
            copy = DataCopy(
                kind=CopyKind.BACKUP,
                name=f"timeline:{label}" if later or is_behind else "latest",
                revision=point.revision,
                mark=f"{stored.timeline.id}-{point.revision}",
                written_at=(point.time_ms or stored.timeline.started_ms) / 1000,
                relation=_recorded_relation(point.revision, later[0]) if later else Relation.CONTAINED,
                path=archive.target.url,
                timeline=label,
            )
            anchor = newest_anchor(ChangeStore(archive.target, stored.timeline.directory), stored)
            yield BackupCopy(copy, anchor, archive, point)


def _recorded_relation(revision: int, successor: StoredTimeline) -> Relation:
    """UNKNOWN if the target records a break after this revision."""
    timeline = successor.timeline
    is_cut = timeline.has_diverged and 0 < (timeline.fork_revision or timeline.start_revision) < revision
    return Relation.UNKNOWN if is_cut or timeline.is_emptied else Relation.CONTAINED


async def screen_timeline(client: Client | None, backup: BackupCopy, current: DataPosition) -> Screening:
    """Compare a timeline's anchor with the cluster. `client` is None if that does not serve."""
    copy, anchor = backup.copy, backup.anchor
    position = DataPosition(name=copy.name, db_revision=copy.revision, revision=copy.revision)
    has_break = copy.relation is Relation.UNKNOWN
    if client is not None:
        difference = await compare_events(client, anchor, current.revision)
        if difference is None:
            return Screening(position=position, is_confirmed=True)
        has_break |= difference.reason in DIVERGED or anchor.index > current.index or anchor.term > current.term
    return Screening(position=position, sampled=Sampled(Match.DIFFERENT if has_break else Match.UNKNOWN))


def read_backup_keys(settings: BackupSettings, backup: BackupCopy) -> KeySet:
    """Download it. Raises Problem, OSError."""
    identities, point = settings.identities(), backup.point
    store = ChangeStore(backup.archive.target, point.stored.timeline.directory, identities)
    with scratch_dir(os.environ, "restores") as directory:
        path = os.path.join(directory, "db")
        try:
            build(backup.archive, store, point.chain, identities, path)
        except OtherHistoryError as error:
            raise Problem("system", path=backup.copy.name, reason="its changes do not continue its backup") from error
        return read_file_keys(path)
