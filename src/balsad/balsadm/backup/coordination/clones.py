"""Keeps a cluster's name and timeline for the cluster that has served on, when a clone has started a later timeline.

A *clone* is a copy of a cluster that runs beside it with the same name and target, as in a rehearsal. It has all files
of the original, so its rebuild cannot be told from a real one, and starts a timeline. Only the original can tell:

    a cluster that has served since a timeline began was not replaced by that timeline's cluster

It then marks the later timelines as a clone's. They leave the cluster's history, and their cluster is refused from then
on, also while the original is down. All functions raise Problem if the target fails.
"""

from __future__ import annotations

from collections.abc import Callable

from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.store import mark_as_clone, newest_anchor, open_for_writing
from balsad.balsadm.backup.formats.anchor import Position
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.formats.times import CLOCK_TOLERANCE_MS
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cluster.served_record import last_served_s

HasLeft = Callable[[StoredTimeline], bool]
"""Whether the cluster provably does not continue a timeline."""


def refuse_clone(catalog: Catalog, cluster: ClusterIdentity, has_left: HasLeft) -> None:
    """Raise Problem if the cluster is known to be a clone of the one whose name it uses."""
    for stored in reversed(catalog.timelines):
        timeline = stored.timeline
        if not stored.is_clone or (timeline.cluster, timeline.cluster_id) != (cluster.name, cluster.cluster_id):
            continue
        history = next((own for own in catalog.clusters() if _has_parent(catalog, own, stored)), None)
        if history is None:
            continue  # The original's backups have been removed.
        # A copy that was not rebuilt has the original's ID, so only its history shows which of the two this is.
        is_id_shared = any(own.timeline.cluster_id == cluster.cluster_id for own in history.timelines)
        if not is_id_shared or (has_left(history.timelines[-1]) and not has_left(stored)):
            raise clone_refusal(catalog.url, history.timelines[-1], cluster)


def _has_parent(catalog: Catalog, history: ClusterHistory, clone: StoredTimeline) -> bool:
    """Whether a history has the name of a clone's timeline, or the timeline from which that descends."""
    parents = {stored.timeline.id: stored.timeline.parent for stored in catalog.timelines if stored.is_clone}
    ancestor = clone.timeline.parent
    while ancestor in parents:
        ancestor = parents.pop(ancestor)
    return history.name == clone.timeline.cluster or any(own.timeline.id == ancestor for own in history.timelines)


def clone_refusal(url: str, original: StoredTimeline, cluster: ClusterIdentity) -> Problem:
    addresses = ", ".join(original.timeline.addresses) or "-"
    return Problem("clone-refused", code=REFUSED, url=redact(url), name=cluster.name or "-", addresses=addresses)


def displaced_timeline(history: ClusterHistory, cluster: ClusterIdentity) -> StoredTimeline | None:
    """The cluster's last own timeline by its ID, if timelines of other clusters follow that."""
    own = [stored for stored in history.timelines if stored.timeline.cluster_id == cluster.cluster_id]
    return own[-1] if own and own[-1] is not history.current else None


def has_kept_its_leader(target: Target, stored: StoredTimeline, position: Position) -> bool:
    """Whether a cluster with a quorum is still in the raft term in which its timeline last saw it.

    A rebuild stops the members that it replaces, and each start or loss of the quorum begins a new term.
    """
    return position.term == newest_anchor(open_for_writing(target, stored), stored).term


def outlived_timelines(history: ClusterHistory, cluster_id: str, served_s: float | None = None) -> list[StoredTimeline]:
    """The timelines after a cluster's own last timeline, if this machine has seen it serve since they began.

    They are a clone's, but are not marked until the cluster's next backup. `served_s` overrides this machine's record.
    """
    own = displaced_timeline(history, ClusterIdentity(cluster_id=cluster_id))
    if own is not None and served_s is None:
        served_s = last_served_s(cluster_id)
    if own is None or served_s is None:
        return []
    later = history.timelines[history.timelines.index(own) + 1 :]
    is_outlived = served_s * 1000 > later[0].timeline.started_ms + CLOCK_TOLERANCE_MS
    return list(later) if is_outlived else []


def take_back(target: Target, history: ClusterHistory, own: StoredTimeline) -> list[StoredTimeline]:
    """Make an earlier timeline the current one again. Returns the later ones, which are marked as a clone's."""
    later = list(history.timelines[history.timelines.index(own) + 1 :])
    for stored in later:  # The current one is last, so that an interrupted call is repeated.
        mark_as_clone(target, stored.timeline)
    return later
