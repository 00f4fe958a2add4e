"""The timelines of the cluster that a command selects, in one target or in all."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from balsad.balsadm.backup.catalog.archive import LATEST, Archive, Backup, Scope
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory
from balsad.balsadm.backup.catalog.queued import QueuedTarget, queued_files
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.target_setup import changes_directory
from balsad.balsadm.backup.coordination.clones import displaced_timeline, outlived_timelines
from balsad.balsadm.backup.coordination.live_history import is_elsewhere
from balsad.balsadm.backup.formats.damage import DAMAGE
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.restore_points.recency import is_behind
from balsad.balsadm.backup.targets import Item
from balsad.balsadm.base.problem import USAGE, BackupAmbiguous, BackupMissing, NoStateDir, Problem
from balsad.balsadm.base.redaction import redact


def select_history(settings: BackupSettings, catalog: Catalog) -> ClusterHistory:
    """The timelines of the selected cluster in a catalog. Raises Problem.

    The cluster is contacted only if the cluster file does not settle the question.
    """
    connection = settings.session.connection
    cluster = ClusterIdentity(connection.name, settings.session.recorded_id, addresses_of(connection.endpoints))
    clusters = catalog.clusters()
    # `in_use` has the names in the cluster file. `is_settled` means that the cluster need not be asked for its ID,
    # which would be needed to find backups under a former name, or to choose among several clusters.
    if cluster.name:
        in_use = set(settings.session.cluster_file.clusters)
        is_settled = bool(cluster.cluster_id) or all(stored.names & in_use for stored in catalog.timelines)
    else:
        in_use, is_settled = set(), len(clusters) <= 1
    # A timeline number is unique in the target, so it identifies a cluster that has no name in the cluster file.
    for history in (*clusters, *catalog.clones()):
        is_owner = any(settings.timeline in (own.label, own.timeline.id) for own in history.timelines)
        if is_owner and history.name not in in_use:
            return history
    if not is_settled:
        cluster = _as_reported(settings, cluster)
    history = catalog.select(cluster)
    return _without_clones(settings, catalog.with_former_names(history, cluster, in_use) if cluster.name else history)


def _as_reported(settings: BackupSettings, cluster: ClusterIdentity) -> ClusterIdentity:
    """Add the ID and the client URLs that the cluster reports, if it responds."""
    session = settings.session
    try:
        listed = session.call(session.client.cluster.members(linearizable=False, timeout=session.timeout_s))
    except Problem:
        return cluster
    urls = [*session.connection.endpoints, *(url for member in listed.members for url in member.clientURLs)]
    return replace(cluster, cluster_id=f"{listed.header.cluster_id:x}", addresses=addresses_of(urls))


def _without_clones(settings: BackupSettings, history: ClusterHistory) -> ClusterHistory:
    """Leave out the timelines that the cluster has outlived but not yet taken back, unless the command names one."""
    session, connection = settings.session, settings.session.connection
    known_id = session.recorded_id or next((seen.cluster_id for seen in session.recorded[-1:]), "")
    if known_id:
        may_be_displaced = displaced_timeline(history, ClusterIdentity(cluster_id=known_id)) is not None
    else:  # The default endpoint may be any cluster.
        is_named = connection.cluster is not None or connection.is_named
        may_be_displaced = is_named and len({stored.timeline.cluster_id for stored in history.timelines}) > 1
    if not may_be_displaced:
        return history
    of_clones = outlived_timelines(history, known_id)
    if not of_clones and (serving_id := _serving_id(settings)) and known_id in ("", serving_id):
        of_clones = outlived_timelines(history, serving_id, math.inf)  # It serves after the catalog was read.
    if not of_clones or any(settings.timeline in (stored.label, stored.timeline.id) for stored in of_clones):
        return history
    return replace(history, timelines=history.timelines[: -len(of_clones)])


def _serving_id(settings: BackupSettings) -> str:
    """The cluster's ID if it has a leader now; otherwise empty."""
    session = settings.session
    try:
        status = session.call(session.client.maintenance.status(timeout=session.timeout_s))
    except Problem:
        return ""
    return f"{status.header.cluster_id:x}" if status.leader else ""


def load_history(settings: BackupSettings, archive: Archive) -> ClusterHistory:
    """Read a target's catalog, and return the timelines of the selected cluster. Raises Problem."""
    return select_history(settings, load_catalog(archive))


def find_backup(settings: BackupSettings, archive: Archive, name: str) -> tuple[ClusterHistory, Backup]:
    """A full backup by its name or a prefix of it, of any cluster; `latest` is the selected cluster's newest one.

    The backup may have failed verification. Raises Problem.
    """
    catalog, name = load_catalog(archive), name.removeprefix("backup:")
    if name not in ("", LATEST):
        backup = archive.find(name)
        for history in (*catalog.clusters(), *catalog.clones()):
            if (owner := history.timeline_of(backup.name)) is not None:
                if settings.timeline not in ("", owner.label, owner.timeline.id):
                    raise Problem("backup-not-in-timeline", code=USAGE, name=backup.name, timeline=settings.timeline)
                return history, backup
    else:
        history = select_history(settings, catalog)
        label = settings.timeline
        backups = history.find(label).backups if label else history.backups
        if backups:
            return history, backups[0]
        if archive.damaged:
            raise Problem("manifest-altered", name=archive.damaged[0], url=archive.target.url)
    raise Problem("no-such-backup", code=USAGE, name=name or LATEST, url=archive.target.url)


def is_of_other_cluster(settings: BackupSettings, history: ClusterHistory) -> bool:
    """Whether the newest backups under the cluster's name have another cluster ID, and other hosts or are a clone's."""
    session = settings.session
    if outlived_timelines(history, session.recorded_id):
        return True
    members = (member for record in session.recorded[-1:] for member in record.members)
    urls = [*session.connection.endpoints, *(url for member in members for url in member.client_urls)]
    cluster = ClusterIdentity(session.connection.name, session.recorded_id, addresses_of(urls))
    return history.current is not None and is_elsewhere(history.current, cluster)


# ---- all targets


@dataclass(frozen=True, slots=True, eq=False)
class TargetHistory:
    """What one target has of the cluster."""

    settings: BackupSettings
    archive: Archive
    history: ClusterHistory
    named: Backup | None = None
    """The backup that the command names."""

    @property
    def url(self) -> str:
        return redact(self.settings.text("target") or self.archive.target.url)

    def is_behind(self, other: TargetHistory) -> bool:
        """Whether the other target has later data. Backups of another cluster are behind any of this cluster."""
        if self.history.timelines and other.history.timelines:
            is_foreign = is_of_other_cluster(self.settings, self.history)
            if is_foreign != is_of_other_cluster(other.settings, other.history):
                return is_foreign
        return is_behind(self.history, other.history)


@dataclass(frozen=True, slots=True)
class Targets:
    """The targets of a command, in the order of the cluster file."""

    readable: list[TargetHistory]
    """At least one."""
    problems: dict[str, Problem]
    """By URL: why the others cannot be read, or that they lack the named backup."""


def load_targets(
    settings: BackupSettings,
    name: str = LATEST,
    *,
    scope: Scope | None = None,
    patient: bool = True,
    with_queue: bool = True,
    fetch_queue: Callable[[TargetHistory], dict[Item, Path]] = lambda _: {},
) -> Targets:
    """Read the catalog of each target. Raises Problem if none can be read, or none has the backup `name`.

    Without `scope`, each is read as its `recent_archive`. `with_queue` adds the changes that this machine's archiver
    has not been able to store, or else those that `fetch_queue` returns. Without `patient`, a target that does not
    respond fails quickly.
    """
    per_target = settings.each_target()
    readable, problems = [], {}
    for target_settings in per_target:
        try:
            if patient and len(per_target) > 1:
                require_response(target_settings)
            if scope:
                archive = Archive(target_settings.target(patient=patient), scope)
            else:
                archive = target_settings.recent_archive(patient=patient)
            target = _read_target(target_settings, archive, name)
            if with_queue and (files := _queued_for(target) or fetch_queue(target)):
                target = _read_target(
                    target_settings, Archive(QueuedTarget(archive.target, files), archive.scope), name
                )
            readable.append(target)
        except BackupAmbiguous:
            raise
        except Problem as problem:
            problems[redact(target_settings.text("target"))] = problem
    if not readable:
        # A target that cannot be read matters more than one that lacks the backup.
        raise min(problems.values(), key=lambda problem: isinstance(problem, BackupMissing))
    return Targets(readable, problems)


def _read_target(settings: BackupSettings, archive: Archive, name: str) -> TargetHistory:
    if name in ("", LATEST):
        return TargetHistory(settings, archive, load_history(settings, archive))
    return TargetHistory(settings, archive, *find_backup(settings, archive, name))


def _queued_for(target: TargetHistory) -> dict[Item, Path]:
    """Return the files in this machine's outboxes that wait for a target, by the name that they would have there."""
    try:
        directory = changes_directory(target.settings, target.archive)
    except NoStateDir:
        return {}  # No archiver can have run here.
    return queued_files(directory, target.history.timelines)


def require_response(settings: BackupSettings) -> None:
    """Make one small request with a short time limit, before patient ones. Raises Problem."""
    settings.target(patient=False).list(DAMAGE)


def newest_target(targets: Sequence[TargetHistory]) -> TargetHistory:
    """The first one that is not behind another."""
    return min(targets, key=lambda target: any(target.is_behind(other) for other in targets if other is not target))
