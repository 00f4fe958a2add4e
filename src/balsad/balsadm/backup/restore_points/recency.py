"""Compares the histories that two targets have of one cluster. The functions perform no I/O.

Each target has its own timelines, so their numbers and IDs say nothing here. A higher revision is newer, unless the
cluster was later seen below it:

    first    100 ---- 374                      it failed here
    second   100 ---- 374   restore   100 -- 120     newer

A *timeline* is one unbroken history in one target, and a *break* ends it, as a restore does. Of a timeline:

    reached          the highest revision that it is known to have had
    last_time_ms     when the cluster was last seen in it
    has_diverged     it began because the history had provably changed, at `start_revision`
    is_restored      it began with a restore or a rebuild by balsadm

`latest_timeline` is the last one that has data of its own. A newer one may so far only record that a recovery has taken
place.
"""

from __future__ import annotations

from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.store import backup_anchor
from balsad.balsadm.backup.formats.observations import Observation
from balsad.balsadm.backup.formats.times import CLOCK_TOLERANCE_MS
from balsad.balsadm.backup.restore_points.resolver import latest_timeline


def is_behind(history: ClusterHistory, other: ClusterHistory) -> bool:
    """Whether `other` has stored a later state of the cluster, restorable or not. Never true in both directions."""
    if not history.timelines or not other.timelines:
        return bool(other.timelines)
    own, theirs = latest_timeline(history), latest_timeline(other)
    # Both targets describe the same state after a recovery.
    if _is_same_recovery(history, theirs) or _is_same_recovery(other, own):
        return False
    has_other_id = own.timeline.cluster_id != theirs.timeline.cluster_id
    # Across a break, revisions cannot be compared, so the times decide.
    if has_other_id or is_abandoned(own, other) or is_abandoned(theirs, history):
        return (own.last_time_ms, own.reached) < (theirs.last_time_ms, theirs.reached)
    if own.reached != theirs.reached:
        return own.reached < theirs.reached
    return _has_older_users(own, theirs)


def _is_same_recovery(history: ClusterHistory, theirs: StoredTimeline) -> bool:
    """Whether `theirs`, a timeline of the other target, is the state that `history` has only recorded as recovered.

    The last timeline of `history` then has the same cluster ID and revision as `theirs`, but no data of its own: the
    recovered data is in an earlier timeline.
    """
    current = history.timelines[-1]
    is_same = (current.timeline.cluster_id, current.reached) == (theirs.timeline.cluster_id, theirs.reached)
    return is_same and current.timeline.is_recovered and current is not latest_timeline(history)


def is_abandoned(stored: StoredTimeline, other: ClusterHistory) -> bool:
    """Whether another target shows that the cluster has used a timeline's revision numbers again."""
    if not other.timelines:
        return False
    ended_ms, reached = stored.last_time_ms, stored.reached
    up_to_latest = other.timelines[: other.timelines.index(latest_timeline(other)) + 1]
    for theirs in up_to_latest:
        timeline = theirs.timeline
        # The other target has recorded a break after the end of `stored`.
        if timeline.has_diverged and timeline.started_ms > ended_ms:
            if timeline.start_revision < reached:  # the cluster went back
                return True
            # Even at a higher revision it counts, with two exceptions. Both targets may have recorded the same break at
            # different times, and balsadm's own restores reuse no revision.
            is_same_break = stored.timeline.has_diverged and timeline.start_revision == stored.timeline.start_revision
            if not (is_same_break or timeline.is_restored):
                return True
        # The cluster was seen later, at a lower revision.
        for seen in theirs.all_observations:
            if seen.revision < reached and seen.time_ms > ended_ms + CLOCK_TOLERANCE_MS:
                return True
        # A later timeline has other writes under the same revisions.
        if theirs.last_time_ms > ended_ms and _has_other_keys(stored, theirs):
            return True
    return False


def _has_other_keys(stored: StoredTimeline, theirs: StoredTimeline) -> bool:
    """Whether the newest full backups have different events under the same revisions."""
    # An *anchor* has the digest of the events of the last few revisions, from `first` to `revision`.
    own, other = backup_anchor(stored), backup_anchor(theirs)
    return (own.first, own.revision) == (other.first, other.revision) and own.digest != other.digest


def _has_older_users(stored: StoredTimeline, theirs: StoredTimeline) -> bool:
    """Whether `theirs` has seen other users or roles at a later time. They change without a new revision."""
    own, other = _last_with_users(stored), _last_with_users(theirs)
    if own is None or other is None:
        return False
    assert own.auth is not None and other.auth is not None
    return own.time_ms < other.time_ms and not own.auth.matches(other.auth)


def _last_with_users(stored: StoredTimeline) -> Observation | None:
    return max((seen for seen in stored.all_observations if seen.auth), key=lambda seen: seen.time_ms, default=None)


def counterpart(stored: StoredTimeline, history: ClusterHistory, other: ClusterHistory) -> StoredTimeline | None:
    """The timeline of `other` that has the same history as `stored`, which is one of `history`."""
    for theirs in reversed(other.timelines):
        if theirs.timeline.cluster_id != stored.timeline.cluster_id:
            continue
        # One of the two continues past a break that ends the other.
        if _outlasts_break(theirs, stored, history) or _outlasts_break(stored, theirs, other):
            continue
        earlier, later = sorted((stored, theirs), key=lambda candidate: candidate.timeline.started_ms)
        # The two overlap in time.
        if later.timeline.started_ms <= earlier.last_time_ms:
            return theirs
        # `backup run` starts the timelines of the two targets one after the other, so they may not overlap yet. They
        # match if they have the same number and reason, and the later one can continue the earlier one.
        is_same_timeline = (earlier.label, earlier.timeline.reason) == (later.label, later.timeline.reason)
        if (
            is_same_timeline
            and earlier.reached <= later.timeline.start_revision
            and not _has_other_keys(earlier, later)
        ):
            return theirs
    return None


def _outlasts_break(theirs: StoredTimeline, stored: StoredTimeline, history: ClusterHistory) -> bool:
    """Whether `theirs` has data from beyond a break that `history` records after `stored`."""
    later = history.timelines[history.timelines.index(stored) + 1 :]
    return any(
        successor.timeline.has_diverged and successor.timeline.started_ms <= theirs.last_time_ms for successor in later
    )
