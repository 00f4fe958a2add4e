"""Builds a data directory for a newly added member, so that it can start with its existing flags.

It has an empty db, and a log that has only the member's ID, the cluster's ID and the first term. This is the state of a
member that has joined, and has not heard from the leader yet.

The directory has a log, so --initial-cluster and --initial-cluster-state are ignored.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing

from balsad.server.env.protocols import Disk
from balsad.server.membership.versions import Version
from balsad.server.offline.unpublished_dir import UnpublishedDir
from balsad.server.raft.messages import Entry, HardState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.snap import Snapshotter
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.storage.wal.record import WalSnapshot, encode_metadata
from balsad.server.storage.wal.writer import Wal

# The member extends the segment, so its 64 MB of zeros need not be packed and sent.
_EMPTY_SEGMENT_BYTES = 1 << 16


def seed_empty(disk: Disk, place: DataDir, member_id: int, cluster_id: int, version: Version) -> None:
    """Write the data directory. The member learns the addresses of the others from their first requests.

    Raises: StorageError, OSError.

    `version` is the cluster's. A balsad member takes its level from the storage version, which exists from 3.6 on.
    """
    disk.makedirs(place.snap)
    with closing(Backend.open(disk, place.db)) as backend:
        schema.create_all_buckets(backend)
        if version >= Version.parse("3.6.0"):
            schema.write_storage_version(backend, str(version))
        backend.commit()
    options = WalOptions(sync=INLINE, segment_bytes=_EMPTY_SEGMENT_BYTES)
    with closing(Wal.create(disk, place.wal, encode_metadata(member_id, cluster_id), options)) as wal:
        # Without a term, a member with a founder's ID writes the bootstrap entries. The leader of a restored cluster
        # would take those for its snapshot, and never send the restored keys.
        wal.save(HardState(1, 0, 0), [])


def write_first_log(
    disk: Disk,
    place: DataDir | UnpublishedDir,
    metadata: bytes,
    hard_state: HardState,
    snapshot: Snapshot | None,
    entries: Sequence[Entry] = (),
) -> None:
    """Write a new log with its entries, then the snapshot and its record."""
    with closing(Wal.create(disk, place.wal, metadata, WalOptions(sync=INLINE))) as wal:
        wal.save(hard_state, list(entries))
        if snapshot is not None:
            Snapshotter(disk, place.snap).save(snapshot)
            wal.save_snapshot(WalSnapshot(snapshot.index, snapshot.term, snapshot.conf_state))
