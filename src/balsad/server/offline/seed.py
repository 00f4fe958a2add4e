"""Builds a data directory for a newly added member, so that it can start with its existing flags.

    seed_empty    an empty db, and a log that has only the member's ID, the cluster's ID and the first term
                  This is the state of a member that has joined, and has not heard from the leader yet.
    seed_member   a snapshot from after `member add` as the db, and a .snap file and a log that belong to it
                  This is the state of a follower that has fully caught up. Only released programs use it.

The directory has a log, so --initial-cluster and --initial-cluster-state are ignored.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import closing

from balsad.server.env import Disk
from balsad.server.env.real import real_env
from balsad.server.membership import Cluster, Version
from balsad.server.offline.db_copy import copy_pages
from balsad.server.offline.db_store import FileBuckets, open_buckets
from balsad.server.offline.errors import OpsError, go_error
from balsad.server.offline.unpublished_dir import UnpublishedDir
from balsad.server.raft.messages import ConfState, Entry, HardState, Snapshot
from balsad.server.storage import Backend, DataDir, Snapshotter, StorageError, Wal, WalOptions, WalSnapshot, schema
from balsad.server.storage.wal import INLINE, encode_metadata
from balsad.server.v2store import Store as V2Store
from balsad.server.v2store import save as save_tree

# A snapshot file has a hash after the pages of the db.
_SECTOR_BYTES = 512
# The member extends the segment, so its 64 MB of zeros need not be packed and sent.
_EMPTY_SEGMENT_BYTES = 1 << 16


class NotYetMemberError(OpsError):
    """The snapshot lacks the member, because it came from a lagging follower."""


def seed_empty(disk: Disk, place: DataDir, member_id: int, cluster_id: int, version: Version) -> None:
    """The member learns the addresses of the others from their first requests. Raises: StorageError, OSError.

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


def seed_member(
    snapshot_path: str,
    data_dir: str,
    member_id: int,
    cluster_id: int,
    *,
    disk: Disk | None = None,
    term_of: Callable[[int], int] | None = None,
) -> int:
    """Make `data_dir`, which must not exist; returns the index from which the member continues.

    `term_of` returns an entry's term for snapshots that lack it (etcd 3.4 and older).

    Raises: OpsError; NotYetMemberError.
    """
    disk = real_env().disk if disk is None else disk
    place = DataDir(data_dir)
    try:
        disk.makedirs(place.snap)
        _copy(disk, snapshot_path, place.db)
    except OSError as error:
        raise go_error("copy", error.filename or snapshot_path, error) from error
    return seed_log(disk, place.db, place, member_id, cluster_id, term_of=term_of)


def seed_log(
    disk: Disk,
    db_path: str,
    place: DataDir,
    member_id: int,
    cluster_id: int,
    *,
    term_of: Callable[[int], int] | None = None,
    is_listed: bool = True,
) -> int:
    """Write the log and the .snap file that belong to a db file, which is not changed; returns its index.

    Without `is_listed`, the db may be from before `member add`. The member then learns of its own addition from the
    leader's log, as every member does that joins without data. Raises: OpsError; NotYetMemberError.
    """
    try:
        with open_buckets(db_path, disk) as buckets:
            index, term = schema.read_consistent_index(buckets)
            cluster = _cluster(buckets)
            voters = schema.read_conf_state(buckets) or _conf_state(cluster)
            if is_listed and member_id not in (*voters.voters, *voters.learners):
                raise NotYetMemberError(f"the snapshot does not list member {member_id:x}")
            if not term and term_of is not None:
                term = term_of(index)
            if not term:
                raise OpsError("the snapshot is from etcd 3.4 or older and lacks the raft term")
            tree = V2Store()
            cluster.copy_to(tree)
        snapshot, hard_state = Snapshot(index, term, voters, save_tree(tree)), HardState(term, 0, index)
        disk.makedirs(place.snap)
        write_first_log(disk, place, encode_metadata(member_id, cluster_id), hard_state, snapshot)
    except StorageError as error:
        raise OpsError(str(error)) from error
    return index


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


def _copy(disk: Disk, source: str, target: str) -> None:
    """The pages, without the trailing hash."""
    file = disk.open(source, os.O_RDONLY)
    try:
        size = disk.size(file) // _SECTOR_BYTES * _SECTOR_BYTES
        copy_pages(disk, lambda offset, count: disk.pread(file, count, offset), size, target)
    finally:
        disk.close(file)


def _conf_state(cluster: Cluster) -> ConfState:
    """The voters and learners of a db that only has the members."""
    learners = tuple(member.id for member in cluster.members() if member.is_learner)
    return ConfState(voters=tuple(member.id for member in cluster.voters()), learners=learners)


def _cluster(backend: FileBuckets) -> Cluster:
    """The members of the db."""
    text = backend.get(schema.CLUSTER, schema.CLUSTER_VERSION) or b"3.5.0"
    cluster = Cluster(server_version=Version.parse(text.decode()))
    cluster.use_buckets(backend)
    cluster.recover()
    return cluster
