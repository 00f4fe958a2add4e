"""Assigns a new full backup to a timeline, by comparing its snapshot with the newest anchor in the target.

A *timeline* is one unbroken history of a cluster; a restore begins another. An *anchor* has digests of the last stored
revisions. A `Break` says why a snapshot is not proved to continue the timeline. Only the reasons in `DIVERGED` show
another history; with any other, the backup stays on the timeline, but is not marked as continuous.

read      before the snapshot is taken, so that everything in the catalog is older than the snapshot
propose   after it: the current timeline if the snapshot may continue it, or else a planned one
commit    after the restore test: stores a planned timeline, unless another process has started one meanwhile
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from balsad.balsadm.backup.catalog import store as timelines
from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.emptied import NewHistory, classify_break
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.coordination import clones
from balsad.balsadm.backup.coordination.live_history import is_unwatched, refuse_live_history
from balsad.balsadm.backup.formats.anchor import (
    Anchor,
    Break,
    Position,
    check_events,
    check_position,
    make_anchor,
    overlap_start,
)
from balsad.balsadm.backup.formats.manifest import Manifest
from balsad.balsadm.backup.formats.packing import AGE
from balsad.balsadm.backup.formats.timeline import DIVERGED, ClusterIdentity, Reason, Timeline
from balsad.balsadm.base.problem import Problem


@dataclass(frozen=True, slots=True)
class Placement:
    """What a target had of a cluster at one moment. All methods raise Problem if the target fails."""

    archive: Archive
    cluster: ClusterIdentity
    identities: Sequence[Any]
    """The private keys that decrypt segments."""
    catalog: Catalog
    history: ClusterHistory
    anchor: Anchor
    """The last stored revisions, which a snapshot must have to continue the current timeline."""

    @classmethod
    def read(cls, archive: Archive, cluster: ClusterIdentity, identities: Sequence[Any]) -> Placement:
        catalog = timelines.load_catalog(archive)
        history, anchor = catalog.history_of(cluster), make_anchor(0, {})
        if history.current is not None:
            store = ChangeStore(archive.target, history.current.timeline.directory, identities)
            anchor = timelines.newest_anchor(store, history.current)
        return cls(archive, cluster, identities, catalog, history, anchor)

    @property
    def claim_key(self) -> str:
        """The name under which hosts claim this cluster's backups. Clusters with the same ID must not share it."""
        cluster = self.cluster
        others = (stored.timeline for stored in self.catalog.timelines if stored not in self.history.timelines)
        if all(timeline.cluster_id != cluster.cluster_id for timeline in others):
            return cluster.cluster_id
        name = cluster.name or " ".join(cluster.addresses)
        return f"{cluster.cluster_id}.{hashlib.sha256(name.encode()).hexdigest()[:8]}"

    def propose(
        self, draft: Manifest, snapshot: str, position: Position | None, is_v2_behind: Callable[[int], bool]
    ) -> Manifest:
        """Add the anchor, and the existing or a planned timeline.

        `position` is None if the cluster has no quorum. `is_v2_behind` says whether the cluster's v2 index is below
        the given one.
        """
        first = overlap_start(draft.revision, draft.compacted)
        term, index = (position.term, position.index) if position else (0, 0)
        anchor = make_anchor(draft.revision, _digests(snapshot, first, draft.revision), term, index)
        draft = replace(draft, anchor=anchor.for_target(is_encrypted=AGE in draft.packed))
        target, current = self.archive.target, self.history.current

        def has_left(stored: StoredTimeline) -> bool:
            store = ChangeStore(target, stored.timeline.directory, self.identities)
            earlier = replace(self, anchor=timelines.newest_anchor(store, stored))
            why = earlier._compare(stored, draft, snapshot, position)
            return why is not None and why.reason in DIVERGED

        clones.refuse_clone(self.catalog, self.cluster, has_left)
        own = clones.displaced_timeline(self.history, self.cluster)
        if own and position and clones.has_kept_its_leader(target, own, position) and not has_left(own):
            clones.take_back(target, self.history, own)
            # The catalog that was read before the snapshot has no segment that is newer than the snapshot.
            history = replace(self.history, timelines=self.history.timelines[: self.history.timelines.index(own) + 1])
            anchor = timelines.newest_anchor(ChangeStore(target, own.timeline.directory, self.identities), own)
            return replace(self, history=history, anchor=anchor).propose(draft, snapshot, position, is_v2_behind)
        if current is None:
            cause = Break(Reason.FIRST)
        else:
            difference = self._compare(current, draft, snapshot, position)
            if difference is None or difference.reason not in DIVERGED:
                if position is None or not is_v2_behind(current.v2_index):
                    self._refuse_copy(current, draft.revision, term)
                    return self._continuing(current, draft, is_continuous=difference is None)
                difference = Break(Reason.INDEX)  # only the v2 API shows that the log began again
            refuse_live_history(target, self.catalog, current, self.cluster)
            new_history = NewHistory(draft.revision, bool(draft.compacted), partial(_digests, snapshot))
            cause = classify_break(difference, new_history, self.history, target, self.identities)
        planned = timelines.plan_timeline(self.history, self.cluster, cause, anchor, draft.time_ms)
        return replace(draft, timeline=planned, is_continuous=True)  # a first backup has no gap before it

    def _compare(
        self, current: StoredTimeline, draft: Manifest, snapshot: str, position: Position | None
    ) -> Break | None:
        """Return None if the snapshot is proved to continue the timeline; otherwise, the reason why it is not."""
        timeline = current.timeline
        if timeline.cluster_id != self.cluster.cluster_id:
            return Break(Reason.CLUSTER_ID)
        if position is not None and (difference := check_position(self.anchor, position)):
            return difference
        if timeline.is_restored and draft.revision == self.anchor.revision == timeline.start_revision:
            return None  # Nothing was written since balsadm's restore, so there are no events to compare.
        return _compare_events(self.anchor, draft, snapshot)

    def _refuse_copy(self, current: StoredTimeline, revision: int, term: int) -> None:
        """A copy that was not rebuilt continues the timeline of an idle original, but its start has begun a term."""
        target = self.archive.target
        may_be_copy = revision > self.anchor.revision and term > self.anchor.term
        if may_be_copy and is_unwatched(target, self.catalog, current, self.cluster, revision):
            raise clones.clone_refusal(target.url, current, self.cluster)

    def _continuing(self, current: StoredTimeline, draft: Manifest, *, is_continuous: bool) -> Manifest:
        """Put a draft on the current timeline, and record how far its member is behind the stored revisions."""
        revisions_behind = max(draft.member.behind, self.anchor.revision - draft.revision)
        return replace(
            draft,
            timeline=current.timeline,
            is_continuous=is_continuous,
            replaces_changes=current.is_directory_lost,
            member=replace(draft.member, behind=revisions_behind),
        )

    def commit(self, draft: Manifest, snapshot: str, *, is_member_faulty: bool) -> Manifest:
        """Store the proposed timeline if it is only planned, and number the backup.

        `is_member_faulty`: the member is corrupt or behind, so its different events do not show a different history.
        """
        proposed = draft.timeline
        assert proposed is not None and draft.anchor is not None
        while True:  # It repeats if another process takes the timeline's number first.
            latest = self.read(self.archive, self.cluster, self.identities)
            if proposed.is_stored:
                return replace(draft, sequence=_next_sequence(latest.catalog, proposed))
            if (current := latest.history.current) is not None:
                if is_member_faulty and _differs_only_in_events(proposed, current):
                    return _assigned(draft, current, is_continuous=False)
                # Another process has started a timeline since this one was planned.
                if current.timeline.id != proposed.parent:
                    return _assign_to_concurrent(draft, snapshot, current, current.start_anchor or latest.anchor)
            if created := timelines.create_timeline(self.archive.target, latest.catalog, proposed, draft.anchor):
                return replace(draft, timeline=created, sequence=1)


def _next_sequence(catalog: Catalog, timeline: Timeline) -> int:
    """The number of a timeline's next backup; 1 if its files have been deleted meanwhile."""
    return next((stored.next_backup_sequence for stored in catalog.timelines if stored.timeline.id == timeline.id), 1)


def _assign_to_concurrent(draft: Manifest, snapshot: str, started: StoredTimeline, anchor: Anchor) -> Manifest:
    """Use the timeline that another process has started for the same break. Raises Problem if it is another break."""
    difference = _compare_events(anchor, draft, snapshot)
    has_diverged = difference is not None and difference.reason in DIVERGED
    if has_diverged or started.timeline.cluster_id != draft.cluster_id:
        raise Problem("timeline-changed", timeline=started.label)
    return _assigned(draft, started, is_continuous=difference is None)


def _compare_events(anchor: Anchor, draft: Manifest, snapshot: str) -> Break | None:
    if draft.revision < anchor.revision:
        return Break(Reason.UNVERIFIED)  # The member is behind.
    return check_events(anchor, _digests(snapshot, anchor.first, anchor.revision), draft.compacted)


def _differs_only_in_events(planned: Timeline, current: StoredTimeline) -> bool:
    """Whether a corrupt member explains the break: it keeps the cluster's ID, and does not lower the revision."""
    is_ahead = planned.cluster_id == current.timeline.cluster_id and planned.start_revision >= planned.parent_revision
    return planned.reason == Reason.EVENTS or (planned.reason == Reason.RESET and is_ahead)


def _assigned(draft: Manifest, stored: StoredTimeline, *, is_continuous: bool) -> Manifest:
    return replace(draft, timeline=stored.timeline, sequence=stored.next_backup_sequence, is_continuous=is_continuous)


def _digests(snapshot: str, first: int, last: int) -> dict[int, str]:
    from balsad.balsadm.backup.formats.catching_up import snapshot_digests
    from balsad.balsadm.backup.formats.segment import SegmentError
    from balsad.server.offline.db_file import open_view
    from balsad.server.offline.errors import OpsError

    try:
        with open_view(snapshot) as view:
            return snapshot_digests(view, first, last)
    except (OpsError, SegmentError) as error:
        raise Problem("does-not-restore", member=snapshot, reason=str(error)) from error
