"""The resolver's rules for revisions: which timeline and files hold one, and what is lost if none do.

A `RestorePoint` is a full backup (a *base*) and the segments that extend it to a revision. A `Refusal` is raised for a
request that cannot be met exactly, and carries the nearest point as an alternative. See resolver.py.

A *timeline* is one unbroken history of the cluster, and `stored` is what the target has of one. `stored.reached` is its
highest known revision, restorable or not, and `stored.segments_end` is the last revision that an archiver has stored,
even if that segment is missing now. A timeline `has_diverged` if it provably does not continue the previous one, as
after a restore. It begins at `start_revision`, and is proved to share the previous one's data up to `fork_revision`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.catalog.chain import (
    Chain,
    NoChainError,
    chain_to,
    reach,
)
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.formats.timeline import Reason
from balsad.balsadm.backup.restore_points.outcomes import (
    ChainRefusal,
    LossRefusal,
    Refusal,
    RestorePoint,
)
from balsad.balsadm.base.problem import Problem

_REVISION_BUMP: Final = 500_000_000
"""`balsadm restore` raises the revision by at least this much, so the numbers before such a jump are not reused."""


def furthest(stored: StoredTimeline) -> RestorePoint | None:
    """The highest revision of a timeline that can be restored, whether or not newer data was lost."""
    chain = reach(stored.bases, stored.usable_segments)
    if chain is None:
        return None
    return RestorePoint(stored, chain, chain.segments[-1].time_ms if chain.segments else chain.base.time_ms)


def last_stored(timelines: Sequence[StoredTimeline]) -> RestorePoint | None:
    """The furthest point of the last of these timelines that has any."""
    return next(filter(None, map(furthest, reversed(timelines))), None)


def timeline_of_revision(history: ClusterHistory, revision: int) -> StoredTimeline:
    """Return the newest timeline that has this revision, or the current one if none has.

    Raises Refusal if the number is ambiguous, because it may stand for different data in two timelines.
    """
    # The search goes back from the newest timeline. Once it has passed a break after which this revision number may
    # have been reused, a match is only offered as the alternative of a refusal.
    is_unambiguous = True
    for stored in reversed(history.timelines):
        timeline = stored.timeline
        is_restorable = can_restore(stored, revision)
        if is_unambiguous and is_restorable and _may_be_replaced(stored, revision):
            fields = {"revision": revision, "timeline": stored.label, "first": timeline.start_revision}
            raise Refusal("revision-before-timeline", at_revision(stored, revision), **fields)
        is_within_timeline = 0 < timeline.start_revision <= revision <= stored.reached
        if is_unambiguous and (is_restorable or is_within_timeline):
            return stored
        if is_restorable:
            current = history.timelines[-1].label
            other = at_revision(stored, revision)
            raise Refusal(
                "revision-in-other-timeline", other, revision=revision, timeline=stored.label, current=current
            )
        # Before a break without a revision bump, the same numbers may stand for other data.
        start = timeline.start_revision or min((base.revision for base in stored.bases), default=0)
        # A LEGACY timeline was stored before timelines were recorded, so a break before it cannot be ruled out.
        may_follow_break = timeline.has_diverged or timeline.reason == Reason.LEGACY
        if may_follow_break and start - revision < _REVISION_BUMP:
            is_unambiguous = False
    return history.timelines[-1]


def _may_be_replaced(stored: StoredTimeline, revision: int) -> bool:
    """Whether the cluster may have had other data under a revision that came with the database of a new timeline."""
    timeline = stored.timeline
    return timeline.has_diverged and timeline.fork_revision < revision < timeline.start_revision


def can_restore(stored: StoredTimeline, revision: int) -> bool:
    try:
        chain_to(stored.bases, stored.usable_segments, revision)
    except NoChainError:
        return False
    return True


def at_revision(stored: StoredTimeline, revision: int) -> RestorePoint:
    """The point of a revision in one timeline. Raises Refusal with the nearest point, or Problem if there is none."""
    segments = stored.usable_segments
    try:
        return RestorePoint(stored, chain_to(stored.bases, segments, revision))
    except NoChainError as error:
        before = [base for base in stored.bases if base.revision <= revision]
        nearest = reach(before, segments, revision)
        # Between two full backups, revisions that no archiver stored are not a loss.
        was_stored = stored.listed_segments and stored.listed_segments[0].first <= revision <= stored.segments_end
        is_after_backups = nearest is not None and len(before) == len(stored.bases) and revision <= stored.reached
        # Data was lost if an archiver had stored the revision, or if the timeline reached it after its last usable
        # backup. `nearest` is the closest restorable point below the revision.
        if nearest is not None and (was_stored or is_after_backups):
            raise loss_refusal(stored, RestorePoint(stored, nearest), revision) from error
        if not stored.bases or not stored.timeline.start_revision <= revision <= stored.reached:
            raise Problem("no-chain", revision=revision, advice="") from error
        # The revision existed, but was never stored. Offer the point below it, or else the oldest backup.
        alternative = RestorePoint(stored, nearest) if nearest else named_point(stored, stored.bases[-1].name)
        raise ChainRefusal("no-chain", alternative, revision=revision) from error


def loss_refusal(stored: StoredTimeline, point: RestorePoint, wanted: int) -> Refusal:
    """The refusal for stored revisions after `point` that cannot be used, with the most specific cause."""
    first = point.revision + 1
    fields = {"timeline": stored.label, "first": first, "last": wanted, "count": wanted - point.revision}
    if stored.is_directory_shared:  # the segments of several clusters with one ID cannot be told apart
        return LossRefusal("loss-shared-directory", point, cluster_id=stored.timeline.cluster_id, **fields)
    for name, gap in stored.distrusted.items():  # the segments of these revisions have not reproduced that backup
        if gap.first <= first <= gap.last:
            return LossRefusal("loss-changes-differ", point, name=name, **fields)
    if stored.segments_end < first:  # no segment ever had these revisions, so look for a backup that had them
        for backup in stored.backups:
            if not backup.is_usable and backup.manifest.revision >= first:
                return LossRefusal("loss-backup-unusable", point, name=backup.name, **fields)
        for entry in stored.lost_backups:
            if entry.revision >= first:
                return LossRefusal("loss-manifest", point, name=entry.name, **fields)
    return LossRefusal("loss-segment", point, **fields)


def check_directory(history: ClusterHistory, point: RestorePoint) -> None:
    """Raise Refusal if the target may lack the end of the point's timeline.

    That is so if its directory of segments is lost and may have had changes after the point's backup, or if the target
    looks like an incomplete copy of another one.
    """
    stored, base = point.stored, point.chain.base
    if stored.lacks_changes_after(base) and not stored.segments:
        raise LossRefusal("loss-all-segments", point, timeline=stored.label, name=base.name, url=history.url)
    if stored.lacks_changes_after(base) or stored.is_partial_copy:
        raise Refusal("target-incomplete", point, timeline=stored.label, revision=point.revision, url=history.url)


def restored_point(history: ClusterHistory, stored: StoredTimeline) -> RestorePoint | None:
    """The point from which `balsadm restore` started a timeline, if that is still stored."""
    timeline = stored.timeline
    source = history.timeline_of(timeline.restored_backup)
    if source is None or not can_restore(source, timeline.restored_revision):
        return None
    if all(base.name != timeline.restored_backup for base in source.bases):
        return None
    return named_point(source, timeline.restored_backup, timeline.restored_revision)


def named_point(stored: StoredTimeline, name: str, revision: int = 0) -> RestorePoint:
    """Exactly this backup, even if it failed verification; or a revision of its timeline, with this backup's users."""
    base = stored.base_of(next(backup for backup in stored.backups if backup.name == name))
    if not revision or revision == base.revision:
        return RestorePoint(stored, Chain(base, (), base.revision), base.time_ms)
    if base.compacted <= revision < base.revision:  # the backup's own history has it
        return RestorePoint(stored, Chain(base, (), revision))
    return RestorePoint(stored, replace(at_revision(stored, revision).chain, users_from=base))
