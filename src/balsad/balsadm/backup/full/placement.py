"""Assigns a new full backup to a timeline, by comparing its snapshot with the newest anchor in the target."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from balsad.balsadm.backup.catalog import store as timelines
from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.emptied import NewHistory, classify_break
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.coordination.live_history import refuse_live_history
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


class Placement:
    """Create it before the snapshot is taken: everything that it has read is then older than the snapshot.

    All methods raise Problem if the target fails.
    """

    def __init__(self, archive: Archive, cluster: ClusterIdentity, identities: Sequence[Any]) -> None:
        self._archive = archive
        self._cluster = cluster
        self._identities = identities
        self._load()

    def _load(self) -> None:
        self._catalog = timelines.load_catalog(self._archive)
        self.history = self._catalog.history_of(self._cluster)
        current = self.history.current
        self._anchor = make_anchor(0, {})
        if current is not None:
            store = ChangeStore(self._archive.target, current.timeline.directory, self._identities)
            self._anchor = timelines.newest_anchor(store, current)

    @property
    def claim_key(self) -> str:
        """Identifies the cluster among the runners of a target. Clusters with the same ID must not share claims."""
        cluster, own = self._cluster, {stored.timeline.id for stored in self.history.timelines}
        others = (stored.timeline for stored in self._catalog.timelines if stored.timeline.id not in own)
        if all(timeline.cluster_id != cluster.cluster_id for timeline in others):
            return cluster.cluster_id
        name = cluster.name or " ".join(cluster.addresses)
        return f"{cluster.cluster_id}.{hashlib.sha256(name.encode()).hexdigest()[:8]}"

    def propose(self, draft: Manifest, snapshot: str, position: Position | None) -> Manifest:
        """Add the anchor, and the existing or a planned timeline. `position` is None if the cluster has no quorum."""
        first = overlap_start(draft.revision, draft.compacted)
        term, index = (position.term, position.index) if position else (0, 0)
        anchor = make_anchor(draft.revision, _digests(snapshot, first, draft.revision), term, index)
        draft = replace(draft, anchor=anchor.for_target(is_encrypted=AGE in draft.packed))
        current = self.history.current
        why = Break(Reason.FIRST) if current is None else self._compare(current, draft, snapshot, position)
        if current is not None and (why is None or why.reason not in DIVERGED):
            member = replace(draft.member, behind=max(draft.member.behind, self._anchor.revision - draft.revision))
            draft = replace(draft, replaces_changes=current.is_directory_lost)
            return replace(draft, timeline=current.timeline, is_continuous=why is None, member=member)
        assert why is not None
        if current is not None:
            refuse_live_history(self._archive.target, self._catalog, current, self._cluster)
        new = NewHistory(draft.revision, bool(draft.compacted), partial(_digests, snapshot))
        why = classify_break(why, new, self.history, self._archive.target, self._identities)
        planned = timelines.plan_timeline(self.history, self._cluster, why, anchor, draft.time_ms)
        return replace(draft, timeline=planned, is_continuous=True)

    def _compare(
        self, current: StoredTimeline, draft: Manifest, snapshot: str, position: Position | None
    ) -> Break | None:
        anchor = self._anchor
        if current.timeline.cluster_id != self._cluster.cluster_id:
            return Break(Reason.CLUSTER_ID)
        if position is not None and (timeline_break := check_position(anchor, position)):
            return timeline_break
        if current.timeline.is_restored and draft.revision == anchor.revision == current.timeline.start_revision:
            return None
        if draft.revision < anchor.revision:
            return Break(Reason.UNVERIFIED)  # The member is behind.
        return check_events(anchor, _digests(snapshot, anchor.first, anchor.revision), draft.compacted)

    def commit(self, draft: Manifest, snapshot: str, *, is_suspect: bool) -> Manifest:
        """Create the planned timeline, if there is one, and number the backup.

        `is_suspect`: the member is corrupt or behind, so its different events do not show a different history.
        """
        planned = draft.timeline
        assert planned is not None and draft.anchor is not None
        while True:
            self._load()
            current = self.history.current
            if planned.directory:
                own = next((stored for stored in self._catalog.timelines if stored.timeline.id == planned.id), None)
                return replace(draft, sequence=own.next_backup_sequence if own else 1)
            if current is not None and is_suspect and _differs_only_in_events(planned, current):
                return _joined(draft, current, is_continuous=False)
            if current is not None and current.timeline.id != planned.parent:
                return self._join(draft, current, snapshot)
            if created := timelines.create_timeline(self._archive.target, self._catalog, planned, draft.anchor):
                return replace(draft, timeline=created, sequence=1)

    def _join(self, draft: Manifest, current: StoredTimeline, snapshot: str) -> Manifest:
        """Another process noticed the same break and started the timeline first."""
        anchor: Anchor = current.start_anchor or self._anchor
        why: Break | None = Break(Reason.UNVERIFIED)
        if anchor.revision <= draft.revision:
            why = check_events(anchor, _digests(snapshot, anchor.first, anchor.revision), draft.compacted)
        if current.timeline.cluster_id != draft.cluster_id or (why is not None and why.reason in DIVERGED):
            raise Problem("timeline-changed", timeline=current.label)
        return _joined(draft, current, is_continuous=why is None)


def _differs_only_in_events(planned: Timeline, current: StoredTimeline) -> bool:
    is_ahead = planned.cluster_id == current.timeline.cluster_id and planned.start_revision >= planned.parent_revision
    return planned.reason == Reason.EVENTS or (planned.reason == Reason.RESET and is_ahead)


def _joined(draft: Manifest, stored: StoredTimeline, *, is_continuous: bool) -> Manifest:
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
