"""The timelines of the cluster that a command selects."""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.backup.archive import LATEST, Archive, Backup
from balsad.balsadm.backup.settings import BackupSettings
from balsad.balsadm.backup.timelines.catalog import Catalog, ClusterHistory
from balsad.balsadm.backup.timelines.store import load_catalog
from balsad.balsadm.backup.timelines.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.base.problem import USAGE, Problem


def select_history(settings: BackupSettings, catalog: Catalog) -> ClusterHistory:
    """The cluster is contacted only if the cluster file does not settle the question. Raises Problem."""
    connection = settings.session.connection
    cluster = ClusterIdentity(connection.name, settings.session.recorded_id, addresses_of(connection.endpoints))
    clusters = catalog.clusters()
    if cluster.name:
        in_use = set(settings.session.cluster_file.clusters)
        is_settled = bool(cluster.cluster_id) or all(stored.names & in_use for stored in catalog.timelines)
    else:
        in_use, is_settled = set(), len(clusters) <= 1
    # A timeline number is unique in the target, so it identifies a cluster that has no name in the cluster file.
    for history in clusters:
        is_owner = any(settings.timeline in (own.label, own.timeline.id) for own in history.timelines)
        if is_owner and history.name not in in_use:
            return history
    if not is_settled:
        cluster = _as_reported(settings, cluster)
    history = catalog.select(cluster)
    return catalog.with_former_names(history, cluster, in_use) if cluster.name else history


def _as_reported(settings: BackupSettings, cluster: ClusterIdentity) -> ClusterIdentity:
    """Add the ID and the client URLs that the cluster reports, if it responds."""
    session = settings.session
    try:
        listed = session.call(session.client.cluster.members(linearizable=False, timeout=session.timeout_s))
    except Problem:
        return cluster
    urls = [*session.connection.endpoints, *(url for member in listed.members for url in member.clientURLs)]
    return replace(cluster, cluster_id=f"{listed.header.cluster_id:x}", addresses=addresses_of(urls))


def load_history(settings: BackupSettings, archive: Archive) -> ClusterHistory:
    """Raises Problem."""
    return select_history(settings, load_catalog(archive))


def find_backup(settings: BackupSettings, archive: Archive, name: str) -> tuple[ClusterHistory, Backup]:
    """A full backup by its name or a prefix of it, of any cluster; `latest` is the selected cluster's newest one.

    The backup may have failed verification. Raises Problem.
    """
    catalog, name = load_catalog(archive), name.removeprefix("backup:")
    if name not in ("", LATEST):
        backup = archive.find(name)
        for history in catalog.clusters():
            if (owner := history.timeline_of(backup.name)) is not None:
                if settings.timeline not in ("", owner.label, owner.timeline.id):
                    raise Problem("backup-not-in-timeline", code=USAGE, name=backup.name, timeline=settings.timeline)
                return history, backup
    else:
        history = select_history(settings, catalog)
        label = settings.timeline
        if backups := history.find(label).backups if label else history.backups:
            return history, backups[0]
        if archive.damaged:
            raise Problem("manifest-altered", name=archive.damaged[0], url=archive.target.url)
    raise Problem("no-such-backup", code=USAGE, name=name or LATEST, url=archive.target.url)
