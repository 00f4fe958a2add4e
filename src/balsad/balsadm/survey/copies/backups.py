"""The newest timelines of the backup targets, as copies of the data.

A *timeline* holds the backups and changes of one unbroken history; a restore or a loss of data begins the next one.
Its *anchor* records its last events, so that it can be checked against the cluster without a download.

The survey uses them to notice that the backups have writes which the cluster has lost:

    stored_timelines   lists them; one that several targets have is listed once
    screen_timeline    checks the anchor of each
    read_backup_keys   downloads one, if that check suggests a loss

A target whose settings say `is_copy` is an additional one, after the first. `furthest` returns the last point to which
a timeline can be restored. A timeline `is_restored` if it began with a restore or a rebuild by balsadm.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import newest_anchor
from balsad.balsadm.backup.catalog.v2_copies import read_v2_copy
from balsad.balsadm.backup.configuration.selection import TargetHistory, load_targets, newest_target
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.formats.anchor import Anchor
from balsad.balsadm.backup.formats.timeline import DIVERGED, addresses_of
from balsad.balsadm.backup.members.member import compare_events
from balsad.balsadm.backup.restore_points.by_revision import furthest
from balsad.balsadm.backup.restore_points.outcomes import RestorePoint
from balsad.balsadm.backup.restore_points.recency import counterpart
from balsad.balsadm.backup.verification.restore import OtherHistoryError, build
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.comparing.key_sets import read_file_keys
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.client.client import Client

_TIMELINES_MAX: Final = 4
"""Only this many of the newest timelines of each target are examined."""


@dataclass(frozen=True, slots=True)
class BackupCopy:
    """The end of one timeline, with what is needed to screen and to download it."""

    copy: DataCopy
    anchor: Anchor
    archive: Archive
    """The full backups of its target."""
    point: RestorePoint
    """The last restorable revision, with the backup and the segments that lead to it."""
    is_end_lost: bool
    """Whether the next timeline records that it began without this one's last writes."""


def stored_timelines(settings: BackupSettings, facts: Facts) -> Iterator[BackupCopy]:
    """Yield the cluster's newest timelines since balsadm's last rebuild, from all targets. Raises Problem."""
    targets = load_targets(settings, patient=False).readable
    for target in targets:
        yield from _timelines_in(target, targets, facts)


def _is_superseded(point: RestorePoint, target: TargetHistory, other: TargetHistory) -> bool:
    """Whether the timeline that ends at `point` in `target` can be skipped because of the `other` target.

    It can if `other` records a later restore by balsadm, or has more of the same timeline.
    """
    for stored in other.history.timelines:
        if stored.timeline.is_restored and stored.timeline.started_ms > point.stored.last_time_ms:
            return True
    same_timeline = counterpart(point.stored, target.history, other.history)
    other_end = furthest(same_timeline) if same_timeline else None
    if other_end is None:
        return False
    if other_end.revision != point.revision:
        return other_end.revision > point.revision
    # Both end at the same revision, and only one may list the timeline: the target with the later data or, if they are
    # equal, the one that comes first in the cluster file.
    in_configured_order = [other, target] if target.settings.is_copy else [target, other]
    return newest_target(in_configured_order) is other


def _timelines_in(target: TargetHistory, targets: list[TargetHistory], facts: Facts) -> Iterator[BackupCopy]:
    """Yield the timelines of one target that count as copies."""
    archive = target.archive
    others = [other for other in targets if other is not target]
    # The name "latest" belongs to the last timeline of a target only if no other target has later data.
    is_behind = any(target.is_behind(other) for other in others)
    timelines = target.history.timelines[-_TIMELINES_MAX:]
    for index, stored in enumerate(timelines):
        successors = timelines[index + 1 :]
        point = furthest(stored)
        if point is None or _is_of_other_cluster(stored, facts):
            continue
        if any(successor.timeline.is_restored for successor in successors):
            continue  # the operator has confirmed what that restore loses
        if any(_is_superseded(point, target, other) for other in others):
            continue

        # The label selects the timeline on the command line. It is usually a number, which refers to the first target.
        # So a timeline of an additional target is named by its ID.
        label = stored.timeline.id if others and target.settings.is_copy else stored.label
        is_latest = stored is timelines[-1] and not is_behind
        is_end_lost = bool(successors) and _starts_without(successors[0], point.revision)
        copy = DataCopy(
            kind=CopyKind.BACKUP,
            name="latest" if is_latest else f"timeline:{label}",
            revision=point.revision,
            mark=f"{stored.timeline.id}-{point.revision}",
            written_at=(point.time_ms or stored.timeline.started_ms) / 1000,
            path=archive.target.url,
            timeline=label,
        )
        anchor = newest_anchor(ChangeStore(archive.target, stored.timeline.directory), stored)
        yield BackupCopy(copy, anchor, archive, point, is_end_lost)


def _is_of_other_cluster(stored: StoredTimeline, facts: Facts) -> bool:
    """Whether the timeline records addresses, and none is this cluster's."""
    urls = list(facts.endpoints)
    for member in facts.members:
        urls += member.client_urls
    recorded = set(stored.timeline.addresses)
    return bool(recorded) and recorded.isdisjoint(addresses_of(urls))


def _starts_without(successor: StoredTimeline, revision: int) -> bool:
    """Whether a timeline records that the cluster was emptied, or went back to before this revision."""
    timeline = successor.timeline
    if timeline.is_emptied:
        return True
    # Take the last revision that both timelines share, or else the first of the successor. 0 means not recorded.
    parted_at = timeline.fork_revision or timeline.start_revision
    if not parted_at:  # the record does not say, so `screen_timeline` decides by the anchor
        return False
    # `has_diverged`: the new timeline began because the history had provably changed.
    return timeline.has_diverged and parted_at < revision


async def screen_timeline(client: Client | None, backup: BackupCopy, current: DataPosition) -> Screening:
    """Compare a timeline's last events, its anchor, with the cluster's. `client` is None without a quorum.

    The result says one of three things:

        is_last_write_kept   the cluster has these events, so nothing is lost
        Match.DIFFERENT      the cluster has lost them
        neither              it is unknown; `has_other_log` is a hint that the backups are ahead of the Raft log
    """
    copy, anchor = backup.copy, backup.anchor
    position = DataPosition(name=copy.name, db_revision=copy.revision, revision=copy.revision)
    differs = Screening(position=position, sampled=Sampled(Match.DIFFERENT))
    if client is not None:
        difference = await compare_events(client, anchor, current.revision)
        if difference is None:
            return Screening(position=position, is_last_write_kept=True)
        # These reasons prove another history. The others only mean that the events could not be compared.
        if difference.reason in DIVERGED:
            return differs
    if backup.is_end_lost:  # the cluster has shown nothing, so the backups' own record decides
        return differs
    return Screening(position=position, has_other_log=anchor.index > current.index or anchor.term > current.term)


def read_backup_keys(settings: BackupSettings, backup: BackupCopy) -> KeySet:
    """Download a timeline's backup and changes, and read all keys at its end. Raises Problem, OSError."""
    identities, point = settings.identities(), backup.point
    store = ChangeStore(backup.archive.target, point.stored.timeline.directory, identities)
    with scratch_dir(os.environ, "restores") as directory:
        path = os.path.join(directory, "db")
        try:
            build(backup.archive, store, point.chain, identities, path)
        except OtherHistoryError as error:
            raise Problem("system", path=backup.copy.name, reason="its changes do not continue its backup") from error
        return read_file_keys(path)


def read_backup_v2_keys(settings: BackupSettings, backup: BackupCopy) -> KeySet:
    """Read the v2 keys of a timeline that has some, at the index that the cluster had. Raises Problem."""
    stored = backup.point.stored
    assert stored.last_v2 is not None
    tree = read_v2_copy(backup.archive, stored, stored.last_v2, settings.identities())
    return replace(V2State(tree.saved).key_set(), revision=tree.listed_index)
