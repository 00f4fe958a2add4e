"""The resolver: from `latest`, a time, a revision or a backup name to an exact point or a refusal.

Every command, retention and the web UI decide here, so they cannot disagree. The functions perform no I/O; the times
inside a segment are read through a function that the caller supplies.

There is no third outcome. Without evidence that a point is the requested one, the result is a `Refusal` with the
nearest point, which the user can then name.

1. Select the timeline: the cluster's highest `sequence` for `latest`, or the last one started by the requested time.
   `latest` skips a timeline that holds only an empty cluster. After a `reset`, it is refused while the cluster has a
   lower revision than before, or less than half the keys, and for a week if it had v2 keys.
2. Select the newest full backup at or before the revision that is complete, has not failed verification, and was not
   taken from a lagging member.
3. Append consecutive segments. If there are none, use a later backup with `compacted` at or below the revision.
4. Find the state of authentication from the observations and backups around the point. If the selected backup has
   another, take the three auth buckets from one that has it.

Before segments are applied, the backup's last 16 revisions are compared with the segment that also has them. They
differ if the cluster was restored while earlier data was still being stored. A revision is then taken from an older
backup; `latest` and times are refused. So is `latest` if a backup lacks changes seen over five seconds before it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.formats.segment import Moment, Segment
from balsad.balsadm.backup.restore_points.by_revision import (
    at_revision,
    check_directory,
    furthest,
    last_stored,
    loss_refusal,
    named_point,
    restored_point,
    timeline_of_revision,
)
from balsad.balsadm.backup.restore_points.by_time import ReadMoments, at_time
from balsad.balsadm.backup.restore_points.outcomes import (
    EmptiedClusterError,
    Evidence,
    ExactPoint,
    Refusal,
    Request,
    RestorePoint,
    UnknownUsersError,
)
from balsad.balsadm.backup.restore_points.users import (
    check_users_unchanged,
    with_last_users,
    with_users_of_revision,
)
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem

_V2_DOUBT_MS: Final = 7 * 86_400_000
"""How long `latest` is refused after a cluster with v2 keys was emptied."""


def _no_moments(_stored: StoredTimeline, _segment: Segment) -> Sequence[Moment]:
    raise AssertionError("a request for a time needs read_moments")


def resolve(history: ClusterHistory, request: Request, read_moments: ReadMoments = _no_moments) -> ExactPoint:
    """Return the exact point that a request selects.

    Raises Refusal, or another Problem if the request names something that was never stored.
    """
    selected = _selected_timeline(history, request)
    if request.time_ms is not None:
        return at_time(history, selected, request, read_moments)
    if request.backup or request.revision:
        return _named(selected or timeline_of_revision(history, request.revision), request).proved_by(Evidence.NAMED)
    point = _end(history, selected, request) if selected else _latest(history, request)
    return point.proved_by(Evidence.END)


def _selected_timeline(history: ClusterHistory, request: Request) -> StoredTimeline | None:
    """Return the timeline that a request names, directly or by a backup; None if it names none. Raises Problem."""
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
    return selected


def _named(stored: StoredTimeline, request: Request) -> RestorePoint:
    """Return the point of a named backup or revision within a timeline, with the users that belong to it."""
    if not request.backup:
        point = at_revision(stored, request.revision)
        return with_users_of_revision(point) if request.needs_users else point
    point = named_point(stored, request.backup, request.revision)
    if not request.needs_users:
        return replace(point, chain=replace(point.chain, users_from=None))
    if request.revision:
        with suppress(UnknownUsersError):  # By naming the backup, the user has accepted its users.
            return with_users_of_revision(point)
    return point


def latest_timeline(history: ClusterHistory) -> StoredTimeline:
    """The timeline whose end is `latest`. The history must have one."""
    with_data = [stored for stored in history.timelines if _has_own_state(history, stored)]
    return (with_data or history.timelines)[-1]


def may_need_queue(history: ClusterHistory, request: Request) -> bool:
    """Whether a request reaches beyond what the target has, where an archiver may have queued more."""
    if not history.timelines:
        return False
    stored = latest_timeline(history)
    if request.time_ms is not None:
        return request.time_ms > stored.last_time_ms
    if request.revision:
        return request.revision > stored.reached
    return not request.backup


def _latest(history: ClusterHistory, request: Request) -> RestorePoint:
    """Return the end of the latest timeline. Raises Refusal if that may not be the data that the user wants.

    That is so if a newer timeline's record is damaged, or if the cluster was emptied and had more data before.
    """
    selected = latest_timeline(history)
    point = _end(history, selected, request)
    if newer := [number for number in history.damaged_records if number > selected.timeline.sequence]:
        raise Refusal("timeline-record-damaged", point, timeline=newer[-1], url=history.url)
    for lost in _lost_histories(history, selected):
        if (
            point.revision < lost.revision
            or _has_few_keys(selected, lost.stored)
            or _may_lack_v2(selected, lost.stored)
        ):
            fields = {"timeline": selected.label, "previous": lost.stored.label, "previous_revision": lost.revision}
            raise EmptiedClusterError("timeline-reset", lost, revision=point.revision, **fields)
    return point


def _has_own_state(history: ClusterHistory, stored: StoredTimeline) -> bool:
    """False for the empty cluster of members that lost their data, and for a recovery of only what is stored."""
    timeline = stored.timeline
    if timeline.is_recovered and not (stored.backups or stored.entries or stored.segments_end):
        parents = (other for other in history.timelines if other.timeline.id == timeline.parent)
        return not any(0 < timeline.restored_revision <= parent.reached for parent in parents)
    return stored.has_writes


def _lost_histories(history: ClusterHistory, selected: StoredTimeline) -> list[RestorePoint]:
    """The ends of the histories that the cluster has lost since it was last restored, the longest first."""
    ends = []
    for position in range(history.timelines.index(selected), 0, -1):
        timeline = history.timelines[position].timeline
        if timeline.is_emptied:
            ends.append(last_stored(history.timelines[:position]))
        elif timeline.has_diverged:
            break
    return sorted(filter(None, ends), key=lambda point: -point.revision)


def _has_few_keys(stored: StoredTimeline, earlier: StoredTimeline) -> bool:
    """Whether a timeline has less than half the keys of an earlier one. A few busy keys soon pass its revision."""
    keys, earlier_keys = stored.backups[0].manifest.keys, earlier.backups[0].manifest.keys
    return keys is not None and earlier_keys is not None and 2 * keys < earlier_keys


def _may_lack_v2(stored: StoredTimeline, earlier: StoredTimeline) -> bool:
    """Whether a timeline is too young to be trusted to replace an earlier one that had v2 keys.

    The catalog cannot compare v2 keys, so only time shows that the new history is the intended one.
    """
    return earlier.last_v2 is not None and stored.last_time_ms - stored.timeline.started_ms < _V2_DOUBT_MS


def _end(history: ClusterHistory, stored: StoredTimeline, request: Request) -> RestorePoint:
    """The end of a timeline, if nothing that was stored in it would be lost."""
    point = furthest(stored)
    if point is None:
        return _end_without_backup(history, stored, request)
    if point.revision < stored.reached:
        raise loss_refusal(stored, point, stored.reached)
    check_directory(history, point)
    base = point.chain.base
    if newer := [name for name in history.unassigned_manifests if name > base.name]:
        raise Refusal("newer-manifest-damaged", point, name=newer[-1], url=history.url)
    if name := stored.backup_after_changes(point.chain):
        fields = {"name": name, "timeline": stored.label, "last": point.revision}
        raise Refusal("backup-of-other-history", named_point(stored, base.name), **fields)
    return with_last_users(point) if request.needs_users else point


def _end_without_backup(history: ClusterHistory, stored: StoredTimeline, request: Request) -> RestorePoint:
    """Return the end of a timeline that has no usable backup, or raise Refusal with the nearest point.

    It has an end only if balsadm's restore started it and nothing was written since: the source of that restore.
    """
    source = restored_point(history, stored)
    if source is not None and stored.reached == stored.timeline.start_revision:
        if request.needs_users:
            check_users_unchanged(source, stored)
        return source
    nearest = source or last_stored(history.timelines[: history.timelines.index(stored)])
    if not stored.backups:
        raise Refusal("timeline-without-backup", nearest, timeline=stored.label, revision=stored.reached)
    newest = stored.backups[0]
    if newest.is_complete:
        nearest = named_point(stored, newest.name)
    raise Refusal("no-usable-backup", nearest, timeline=stored.label, name=newest.name)
