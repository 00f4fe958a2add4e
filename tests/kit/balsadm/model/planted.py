"""Known balsadm bugs, injected as patches to show that the model test detects them."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from pytest import MonkeyPatch

from balsad.balsadm.backup import targets
from balsad.balsadm.backup.catalog import restores
from balsad.balsadm.backup.catalog.archive import Backup
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory, StoredTimeline
from balsad.balsadm.backup.changes import archiver, watching
from balsad.balsadm.backup.changes.lease_lists import LeaseLister
from balsad.balsadm.backup.changes.leases import LeaseLookup
from balsad.balsadm.backup.changes.scheduler import Scheduler
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.formats.times import ClusterClock
from balsad.balsadm.backup.full import placement
from balsad.balsadm.backup.members import member
from balsad.balsadm.backup.restore_points import by_time, retention
from balsad.balsadm.backup.restore_points.outcomes import (
    Evidence,
    Refusal,
    Request,
)
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cli.repair import restore
from balsad.balsadm.history.opening import sources
from balsad.balsadm.history.opening.snapshot_file import check_hash
from balsad.balsadm.operations.rebuild.sources import file
from balsad.server.offline.db_file import last_revision, open_view
from balsad.server.offline.restore import RestoreOptions
from tests.kit.balsadm.model.seeds import plan
from tests.kit.balsadm.model.servers import OldRealServer, Server


def events_are_not_compared(patch: MonkeyPatch) -> None:
    """A cluster that was restored by hand continues the old timeline once its revision has caught up."""
    for module in (member, watching, placement):
        patch.setattr(module, "check_events", lambda *_: None)


def cluster_id_is_the_identity(patch: MonkeyPatch) -> None:
    """A command reads the timelines of all clusters with the same ID."""

    def select(catalog: Catalog, cluster: ClusterIdentity) -> ClusterHistory:
        own = catalog.history_of(cluster)
        ids = {stored.timeline.cluster_id for stored in own.timelines}
        return replace(
            own, timelines=tuple(stored for stored in catalog.timelines if stored.timeline.cluster_id in ids)
        )

    patch.setattr(Catalog, "select", select)


def latest_is_the_highest_revision(patch: MonkeyPatch) -> None:
    def resolve_highest(history: ClusterHistory, request: Request, *more: Any) -> Any:
        if _is_latest(request) and history.timelines:
            request = Request(timeline=max(history.timelines, key=lambda stored: stored.reached).label)
        return resolve(history, request, *more)

    patch.setattr(sources, "resolve", resolve_highest)


def _is_latest(request: Request) -> bool:
    return replace(request, needs_all_targets=False) == Request()


def loss_is_accepted_silently(patch: MonkeyPatch) -> None:
    """After a missing or damaged file, an older state is restored as `latest`."""

    def resolve_nearest(history: ClusterHistory, request: Request, *more: Any) -> Any:
        try:
            return resolve(history, request, *more)
        except Refusal as refusal:
            if refusal.alternative is None or not _is_latest(request) or not refusal.id.startswith("loss-"):
                raise
            return refusal.alternative.proved_by(Evidence.END)

    patch.setattr(sources, "resolve", resolve_nearest)


def failed_backup_is_a_base(patch: MonkeyPatch) -> None:
    patch.setattr(Backup, "is_usable", property(lambda backup: backup.is_complete))


def pages_are_not_checked(patch: MonkeyPatch) -> None:
    """A snapshot with a valid checksum is restored although its pages were not checked."""

    def copy_snapshot(options: RestoreOptions) -> SimpleNamespace:
        db = Path(options.data_dir, "member", "snap", "db")
        db.parent.mkdir(parents=True)
        db.write_bytes(Path(options.snapshot_path).read_bytes())
        with open_view(str(db)) as view:
            return SimpleNamespace(revision=last_revision(view))

    patch.setattr(restore, "verify_source", check_hash)
    patch.setattr(restore, "snapshot_restore", copy_snapshot)


def lease_ttls_are_not_stored(patch: MonkeyPatch) -> None:
    patch.setattr(LeaseLookup, "request", lambda *_: None)
    patch.setattr(LeaseLister, "take", lambda *_: [])
    patch.setattr(watching, "lease_ttls_of", lambda *_: {})


def clock_skew_is_ignored(patch: MonkeyPatch) -> None:
    patch.setattr(ClusterClock, "correct", lambda *_: False)


def user_changes_trigger_no_backup(patch: MonkeyPatch) -> None:
    patch.setattr(Scheduler, "set_auth", lambda *_: None)


def watch_has_no_overlap(patch: MonkeyPatch) -> None:
    """The watch resumes at the first missing revision, even if that is the compaction revision."""

    async def open_without_overlap(client: Any, _first: int, last: int) -> member.Overlap:
        overlap = member.Overlap(await client.channel.stream(member.WATCH))
        await member._read_overlap(client, overlap, last + 1, last + 1, last)
        return overlap

    patch.setattr(watching, "open_overlap", open_without_overlap)
    patch.setattr(member, "check_events", lambda *_: None)


def lag_is_the_time_since_the_last_poll(patch: MonkeyPatch) -> None:
    status = archiver.Archiver.status
    patch.setattr(archiver.Archiver, "status", lambda self: replace(status(self), behind_s=0.0))


def new_cluster_id_is_not_followed(patch: MonkeyPatch) -> None:
    async def choose_known(client: Any, cluster_ids: list[str]) -> str:
        known, expected = cluster_ids
        if known not in ("", expected):
            raise Problem("followed-another", found=expected)
        return await member.choose_endpoint(client, cluster_ids)

    patch.setattr(archiver, "choose_endpoint", choose_known)
    own_restore_is_not_recorded(patch)  # Otherwise the target knows the new ID before an archiver meets it.


def unnamed_backups_are_skipped(patch: MonkeyPatch) -> None:
    """`restore latest` does not find a backup that was taken before `cluster add`."""

    def select(catalog: Catalog, cluster: ClusterIdentity) -> ClusterHistory:
        own = catalog.history_of(cluster)
        return own if any(stored.names for stored in own.timelines) else replace(own, timelines=())

    patch.setattr(Catalog, "select", select)


def quota_is_ignored(patch: MonkeyPatch) -> None:
    patch.setattr(file, "make_db", lambda source, db, *_: shutil.copy(source.path, db))


def any_target_is_a_directory(patch: MonkeyPatch) -> None:
    patch.setattr(targets, "_local_path", str)


def a_time_needs_no_evidence(patch: MonkeyPatch) -> None:
    patch.setattr(by_time, "last_seen_ms", lambda *_: 1 << 42)


def idle_periods_are_refused(patch: MonkeyPatch) -> None:
    patch.setattr(by_time, "last_seen_ms", lambda *_: 0)


def retention_ignores_the_window(patch: MonkeyPatch) -> None:
    kept = retention.kept
    patch.setattr(retention, "kept", lambda history, keep, now: kept(history, replace(keep, changes=timedelta()), now))


def own_restore_is_not_recorded(patch: MonkeyPatch) -> None:
    patch.setattr(restores, "record_restore", lambda *_: None)


def partial_copy_looks_complete(patch: MonkeyPatch) -> None:
    patch.setattr(StoredTimeline, "is_partial_copy", False)


@dataclass(frozen=True)
class PlantedFault:
    plant: Callable[[MonkeyPatch], None]
    invariants: str
    """The names of the invariants that it may violate first."""
    needs: str
    """Actions that expose it, in order. A leading `other:` means an action on another cluster than the first."""
    server: type[Server] = Server

    def seeds(self, count: int) -> list[int]:
        """The ordinary seeds below `count` that have the needed actions, those that have them soonest first."""
        candidates = []
        for seed in range(count):
            missing = self.needs.split()
            for step, (is_first, action) in enumerate(plan(seed)):
                if missing[0] == (action.__name__ if is_first else f"other:{action.__name__}"):
                    missing.pop(0)
                if not missing:
                    candidates.append((step, seed))
                    break
        return [seed for _, seed in sorted(candidates)]


_WAIT = "idle"
PLANTED = (
    PlantedFault(a_time_needs_no_evidence, "wrong-point", "full_backup write check_without_cluster"),
    PlantedFault(idle_periods_are_refused, "false-refusal", "idle prune"),
    PlantedFault(retention_ignores_the_window, "false-refusal", "idle compact full_backup prune"),
    PlantedFault(
        own_restore_is_not_recorded, "missing-data revision-reused", "full_backup restore_by_balsadm restore_by_balsadm"
    ),
    PlantedFault(partial_copy_looks_complete, "missing-data", "idle write idle check_partial_copy"),
    PlantedFault(events_are_not_compared, "wrong-data missing-data", f"{_WAIT} restore_during_outage {_WAIT}"),
    PlantedFault(cluster_id_is_the_identity, "wrong-data", "full_backup other:full_backup check"),
    PlantedFault(latest_is_the_highest_revision, "missing-data", "write full_backup restore_by_etcdutl full_backup"),
    PlantedFault(loss_is_accepted_silently, "missing-data", f"{_WAIT} write {_WAIT} check_with_damage"),
    PlantedFault(failed_backup_is_a_base, "wrong-data", f"backup_of_corrupt_member {_WAIT}"),
    PlantedFault(pages_are_not_checked, "wrong-data", "restore_broken_snapshot"),
    PlantedFault(lease_ttls_are_not_stored, "wrong-data", f"{_WAIT} grant_lease {_WAIT} check"),
    PlantedFault(clock_skew_is_ignored, "wrong-point false-refusal stalled", f"{_WAIT} write {_WAIT} check check"),
    PlantedFault(user_changes_trigger_no_backup, "stalled", "add_role"),
    PlantedFault(watch_has_no_overlap, "wrong-data", "compact_at_delete", OldRealServer),
    PlantedFault(lag_is_the_time_since_the_last_poll, "false-lag", "lag_during_outage"),
    PlantedFault(new_cluster_id_is_not_followed, "stalled", f"{_WAIT} restore_by_balsadm {_WAIT}"),
    PlantedFault(unnamed_backups_are_skipped, "missing-data", "check check"),
    PlantedFault(quota_is_ignored, "not-serving", "restore_under_quota"),
    PlantedFault(any_target_is_a_directory, "missing-data", "backup_to_mistyped_target"),
)
