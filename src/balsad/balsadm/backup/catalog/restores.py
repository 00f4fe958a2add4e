"""balsadm's own restores: the revision that the new cluster must exceed, and the timeline that records it."""

from __future__ import annotations

from dataclasses import dataclass, replace

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory
from balsad.balsadm.backup.catalog.store import create_timeline, load_catalog, plan_timeline
from balsad.balsadm.backup.formats.anchor import Break, make_anchor
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOrigin:
    """The point that a cluster is restored from. It is part of the restore's journal."""

    target: str = ""
    """Set if it overrides the cluster file."""
    target_options: tuple[str, ...] = ()
    """As given with --target-option, which takes no secret."""
    backup: str = ""
    """The backup that supplies the users; empty if the source is a file."""
    revision: int = 0
    is_member: bool = False
    """Whether the source is the data of one of the cluster's members, so that no history is discarded."""


def highest_revision(catalog: Catalog, cluster: ClusterIdentity, origin: RestoreOrigin) -> int:
    """The highest revision that a cluster, or the one whose backup it gets, is known to have reached."""
    revisions = [0]
    for history in catalog.clusters():
        if history.name == cluster.name or history.timeline_of(origin.backup) or _shares_address(history, cluster):
            revisions += [stored.reached for stored in history.timelines]
            revisions += [seen.revision for stored in history.timelines for seen in stored.observations]
    return max(revisions)


def record_restore(
    archive: Archive, cluster: ClusterIdentity, origin: RestoreOrigin, revision: int, now_ms: int
) -> None:
    """End the timeline that a restore has discarded. `cluster` has the new ID. Raises Problem."""
    while True:
        catalog = load_catalog(archive)
        history = _replaced_history(catalog, cluster)
        if history is None or any(stored.timeline.cluster_id == cluster.cluster_id for stored in history.timelines):
            return  # The target has nothing of this cluster, or an archiver was faster.
        anchor = make_anchor(revision, {})
        # The members are stopped, so this machine's clock cannot be compared with theirs.
        started_ms = max(now_ms, history.timelines[-1].last_time_ms)
        planned = plan_timeline(history, cluster, Break(Reason.CLUSTER_ID), anchor, started_ms)
        planned = replace(
            planned,
            is_restored=True,
            is_recovered=origin.is_member,
            restored_backup=origin.backup,
            restored_revision=origin.revision,
        )
        if create_timeline(archive.target, catalog, planned, anchor):
            return


def _replaced_history(catalog: Catalog, cluster: ClusterIdentity) -> ClusterHistory | None:
    """The name alone is not enough: a rehearsal on other hosts must not end the timeline of the running cluster."""
    histories = catalog.clusters()
    named = [history for history in histories if history.name == cluster.name]
    if named and not any(stored.timeline.addresses for stored in named[0].timelines):
        return named[0]  # A release without timelines recorded no addresses.
    matching = [history for history in named or histories if _shares_address(history, cluster)]
    return max(matching, key=lambda history: history.timelines[-1].timeline.sequence, default=None)


def _shares_address(history: ClusterHistory, cluster: ClusterIdentity) -> bool:
    return not set(cluster.addresses).isdisjoint(history.timelines[-1].timeline.addresses)
