"""Compares the newest timelines of the backup target with a serving cluster. It downloads no full backup."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Final

from balsad.balsadm.backup.changes.member import StreamEndedError, open_overlap
from balsad.balsadm.backup.changes.store import ChangeStore
from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.anchor import Anchor
from balsad.balsadm.backup.timelines.by_revision import furthest
from balsad.balsadm.backup.timelines.catalog import StoredTimeline
from balsad.balsadm.backup.timelines.selection import load_history
from balsad.balsadm.backup.timelines.store import newest_anchor
from balsad.balsadm.backup.timelines.timeline import DIVERGED, addresses_of
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.copies.relations import before_restart
from balsad.balsadm.survey.facts import Facts
from balsad.client.client import Client
from balsad.errors import RequestError

_TIMELINES_MAX: Final = 4


def stored_timelines(settings: BackupSettings, facts: Facts) -> Iterator[tuple[DataCopy, Anchor]]:
    """Since balsadm's last rebuild. Each has the relation that the target itself records. Raises Problem."""
    archive = settings.recent_archive(patient=False)
    own = addresses_of([*facts.endpoints, *(url for member in facts.members for url in member.client_urls)])
    timelines = load_history(settings, archive).timelines[-_TIMELINES_MAX:]
    for number, stored in enumerate(timelines, 1):
        later, point = timelines[number:], furthest(stored)
        if point is None or set(own).isdisjoint(stored.timeline.addresses or own):
            continue
        if not any(successor.timeline.is_restored for successor in later):
            copy = DataCopy(
                kind=CopyKind.BACKUP,
                name=f"timeline:{stored.label}" if later else "latest",
                revision=point.revision,
                written_at=(point.time_ms or stored.timeline.started_ms) / 1000,
                relation=_recorded_relation(point.revision, later[0], facts.now) if later else Relation.CONTAINED,
                path=archive.target.url,
                timeline=stored.label,
            )
            yield copy, newest_anchor(ChangeStore(archive.target, stored.timeline.directory), stored)


def _recorded_relation(revision: int, successor: StoredTimeline, now: float) -> Relation:
    timeline = successor.timeline
    if revision > 1 and timeline.is_emptied:
        return before_restart(now - timeline.started_ms / 1000)
    is_cut = timeline.has_diverged and 0 < (timeline.fork_revision or timeline.start_revision) < revision
    return Relation.DIVERGED if is_cut else Relation.CONTAINED


async def relate_timeline(client: Client, copy: DataCopy, anchor: Anchor, revision: int) -> Relation:
    """What the target records stands unless the cluster, which is at `revision`, still has the events to compare."""
    is_recorded = copy.relation is not Relation.CONTAINED
    if copy.revision > revision:
        return copy.relation if is_recorded else Relation.AHEAD
    if not anchor.first <= anchor.revision <= revision:
        return copy.relation
    try:
        with closing(await open_overlap(client, anchor.first, anchor.revision)) as overlap:
            difference = overlap.check(anchor)
    except (RequestError, StreamEndedError):  # this user may not watch all keys
        return copy.relation
    if difference is None:
        return Relation.CONTAINED
    return Relation.DIVERGED if difference.reason in DIVERGED and not is_recorded else copy.relation
