"""What balsadm's own restores read from a backup target, and what they record there.

Before a restore, `highest_revision` gives the revision that the new cluster must exceed. `record_restore` starts a new
*timeline*, which is one unbroken history of the cluster. The `Catalog` lists all timelines in the target, and a
`ClusterHistory` has those of one cluster, the oldest first.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory
from balsad.balsadm.backup.catalog.store import create_timeline, load_catalog, mark_as_clone, plan_timeline
from balsad.balsadm.backup.formats.anchor import Break, make_anchor
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOrigin:
    """The point that a cluster is restored from. It is part of the restore's journal."""

    target: str = ""
    """The URL of the backup target; empty unless it overrides the cluster file."""
    target_options: tuple[str, ...] = ()
    """As given with --target-option, which takes no secret."""
    backup: str = ""
    """The backup that supplies the users; empty if the source is a file."""
    revision: int = 0
    """The revision that is restored."""
    is_member: bool = False
    """Whether the source is the data of one of the cluster's members, so that no history is discarded."""


def highest_revision(catalog: Catalog, cluster: ClusterIdentity, origin: RestoreOrigin) -> int:
    """The highest revision that a cluster, or the one whose backup it gets, is known to have reached."""
    revisions = [0]
    for history in (*catalog.clusters(), *catalog.clones()):
        # Count each cluster that has the same name, owns the restored backup, or has one of the same addresses.
        if history.name == cluster.name or history.timeline_of(origin.backup) or _shares_address(history, cluster):
            revisions += [stored.reached for stored in history.timelines]
            revisions += [seen.revision for stored in history.timelines for seen in stored.observations]
    return max(revisions)


def record_restore(
    archive: Archive, cluster: ClusterIdentity, origin: RestoreOrigin, revision: int, now_ms: int, replaced_id: str = ""
) -> None:
    """Start the restored cluster's timeline at `revision`, which ends the previous timeline. Raises Problem.

    `cluster` has the new ID, and `replaced_id` is the old one if that is known. A rehearsal on a copy of a host
    looks the same from here. The original then takes its timeline back (coordination/clones.py).
    """
    while True:  # it repeats if another writer takes the timeline's number first
        catalog = load_catalog(archive)
        history = _replaced_history(catalog, cluster)
        if history is None or any(stored.timeline.cluster_id == cluster.cluster_id for stored in catalog.timelines):
            return  # The target has nothing of this cluster, or an archiver was faster.
        anchor = make_anchor(revision, {})  # where the timeline starts; there are no changes to make digests of yet
        # The members are stopped, so this machine's clock cannot be compared with theirs. In case it is behind, the
        # new timeline starts no earlier than the last stored time.
        started_ms = max(now_ms, history.timelines[-1].last_time_ms)
        planned = plan_timeline(history, cluster, Break(Reason.CLUSTER_ID), anchor, started_ms)
        planned = replace(
            planned,
            is_restored=True,
            is_recovered=origin.is_member,
            restored_backup=origin.backup,
            restored_revision=origin.revision,
        )
        own_ids = {stored.timeline.cluster_id for stored in history.timelines}
        if any(clone.name == replaced_id for clone in catalog.clones()) and replaced_id not in own_ids:
            mark_as_clone(archive.target, planned)  # what replaces a clone is a clone
        if create_timeline(archive.target, catalog, planned, anchor):
            return


def _replaced_history(catalog: Catalog, cluster: ClusterIdentity) -> ClusterHistory | None:
    """Return the history of the cluster that the restore replaces; None if the target has none.

    It must share an address with the new cluster. The name alone is not enough: a rehearsal on other hosts must not end
    the timeline of the running cluster. Of several matches, the one with the newest timeline is taken.
    """
    histories = catalog.clusters()
    named = [history for history in histories if history.name == cluster.name]
    if named and not any(stored.timeline.addresses for stored in named[0].timelines):
        return named[0]  # A release without timelines recorded no addresses.
    matching = [history for history in named or histories if _shares_address(history, cluster)]
    return max(matching, key=lambda history: history.timelines[-1].timeline.sequence, default=None)


def _shares_address(history: ClusterHistory, cluster: ClusterIdentity) -> bool:
    return not set(cluster.addresses).isdisjoint(history.timelines[-1].timeline.addresses)
