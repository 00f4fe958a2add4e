"""Last snapshot: the newest one in the log, with which a restart begins, and the members at that time.

    level 3.5      the newest good .snap file: a v2 tree with the members, and the v2 keys
    3.6 and later  the newest snapshot record of the log; the members are those of the db, which is ahead of it

Until the cluster version is above 3.5, the .snap file is read at every level: only it has the v2 keys, which a later
etcd would lose. Source: etcd server/etcdserver/bootstrap.go of 3.5, 3.6 and 3.7.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.server.core.v2.content import check_tree, has_left_v2
from balsad.server.observe.logs import get_logger
from balsad.server.raft.messages import ConfState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import SnapError, snap_name
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import valid_snapshot_entries
from balsad.server.storage.wal.segments import WalNotFoundError
from balsad.server.v2store.recovery import recover as recover_tree

if TYPE_CHECKING:
    from balsad.server.core.bootstrap import Files
    from balsad.server.env.protocols import Disk
    from balsad.server.membership.cluster import Cluster
    from balsad.server.storage.backend import Backend
    from balsad.server.storage.snap import Snapshotter
    from balsad.server.v2store.store import Store as V2Store

log = get_logger(__name__)


@dataclass(frozen=True, slots=True)
class LastSnapshot:
    snapshot: Snapshot | None
    """None if the log is complete."""
    members_from_db: bool = False
    """Whether the members come from the db; the tree does not have them yet."""

    @property
    def index(self) -> int:
        return 0 if self.snapshot is None else self.snapshot.index


def find_last_snapshot(files: Files, tree: V2Store) -> LastSnapshot:
    """Find the last snapshot, bring the db up to it, and load its file into `tree`.

    Raises: StartError, StorageError.
    """
    config, disk, data_dir = files.config, files.disk, files.data_dir
    backend, snapshotter = files.backend, files.snapshotter
    by_db = config.level.has_members_in_db
    if not by_db and not snapshotter.has_files():
        log.info("No snapshot found. Recovering WAL from scratch!")
        return LastSnapshot(None)
    # Only snapshots with a valid record in the log count.
    records = _snapshot_records(disk, data_dir.wal, snapshotter.peek_newest())
    newest = max((record for record in records if record.index), key=lambda record: record.index, default=None)
    if by_db and newest is not None and has_left_v2(backend):
        return _from_db(backend, disk, snapshotter, newest.index, newest.term)
    snapshot = snapshotter.load_newest(records, _log_broken_snapshot)
    if snapshot is None and by_db and newest is not None:
        return _from_db(backend, disk, snapshotter, newest.index, newest.term)
    if snapshot is None:
        log.info("No snapshot found. Recovering WAL from scratch!")
        return LastSnapshot(None)
    with blame(os.path.join(data_dir.snap, snap_name(snapshot.term, snapshot.index))):
        recover_tree(tree, snapshot.data)
    check_tree(config, tree)
    _bring_backend_to(backend, disk, snapshotter.db_path(snapshot.index), snapshot.index)
    log.info("recovered v2 store from snapshot", extra={"snapshot-index": snapshot.index})
    return LastSnapshot(snapshot)


def _snapshot_records(disk: Disk, wal_dir: str, newest_file: Snapshot | None) -> list[WalSnapshot]:
    """The log's valid snapshot records. If the newest .snap file has one, older segments are not needed or read."""
    if newest_file is not None:
        with contextlib.suppress(WalNotFoundError):  # the file may be older than the log
            records = valid_snapshot_entries(disk, wal_dir, since=newest_file.index)
            if any((record.index, record.term) == (newest_file.index, newest_file.term) for record in records):
                return records
    return valid_snapshot_entries(disk, wal_dir)


def _from_db(backend: Backend, disk: Disk, snapshotter: Snapshotter, index: int, term: int) -> LastSnapshot:
    _bring_backend_to(backend, disk, snapshotter.db_path(index), index)
    log.info("constructed a snapshot from WAL record", extra={"snapshot-index": index})
    # The caller sets its conf state after reading the members.
    return LastSnapshot(Snapshot(index, term, ConfState(), b""), members_from_db=True)


def conf_state_of(cluster: Cluster) -> ConfState:
    voters = tuple(member.id for member in cluster.voters())
    learners = tuple(member.id for member in cluster.members() if member.is_learner)
    return ConfState(voters=voters, learners=learners)


def _bring_backend_to(backend: Backend, disk: Disk, received_db: str, snapshot_index: int) -> None:
    """Make sure that the db is at least as new as the snapshot.

    After a crash the log may name a received snapshot whose db was not put in place yet.
    Source: etcd recoverSnapshotBackend.
    """
    index = consistent_index(backend)
    if index >= snapshot_index:
        return
    if disk.exists(received_db):
        backend.replace(received_db)
        schema.create_all_buckets(backend)
        index = consistent_index(backend)
    if index < snapshot_index:
        # etcd exits with this log line.
        lacking = "failed to find database snapshot file (snap: snapshot file doesn't exist)"
        log.error("failed to recover v3 backend from snapshot", extra={"error": lacking})
        raise StorageError(
            backend.path,
            f"database file index {index} does not match with snapshot (index {snapshot_index})",
        )


def consistent_index(backend: Backend) -> int:
    with blame(backend.path):
        return schema.read_consistent_index(backend)[0]


def _log_broken_snapshot(error: SnapError) -> None:
    log.warning("failed to read a snap file", extra={"path": error.path, "error": error})
    log.warning("renamed to a broken snap file", extra={"path": error.path, "broken-path": f"{error.path}.broken"})


@contextlib.contextmanager
def blame(path: str) -> Iterator[None]:
    """Convert a ValueError within the block into a StorageError that names the file at `path`."""
    try:
        yield
    except ValueError as error:
        raise StorageError(path, str(error)) from error
