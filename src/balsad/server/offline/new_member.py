"""State of a new member beside a restored db: its members, its log and its first snapshot.

Source: etcd etcdutl/snapshot/v3_snapshot.go Restore.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, Final

from balsad.server.config.initial_cluster import check_founder
from balsad.server.config.resolve import resolve_patiently
from balsad.server.config.urls import parse_url_map, parse_urls
from balsad.server.config.versions import ETCD_VERSION
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import encode_member
from balsad.server.membership.versions import Version
from balsad.server.offline.db_file import check_pages, last_revision, open_db
from balsad.server.offline.errors import OpsError
from balsad.server.offline.seed import write_first_log
from balsad.server.raft.codec import encode_conf_change
from balsad.server.raft.messages import ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.reach import unreachable_pages
from balsad.server.storage.snap import Snapshotter
from balsad.server.storage.wal.record import WalSnapshot, encode_metadata
from balsad.server.storage.wal.replay import read_log, valid_snapshot_entries
from balsad.server.v2store.saved import save as save_tree
from balsad.server.v2store.store import CLUSTER_NAMESPACE
from balsad.server.v2store.store import Store as V2Store

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk
    from balsad.server.offline.restore import RestoreOptions
    from balsad.server.offline.unpublished_dir import UnpublishedDir

log = logging.getLogger(__name__)

_TERM: Final = 1
"""The Raft term of the new log."""


def found_cluster(options: RestoreOptions, resolve: Callable[[str], str] | None) -> Cluster:
    """Found (create) the cluster that the flags describe, and validate this member's entry. Raises: OpsError.

    `resolve` looks up host names, so that URLs can be compared; None selects the default resolver.
    """
    try:
        peer_urls = parse_urls(options.initial_advertise_peer_urls.split(","))
        peers_by_name = parse_url_map(options.initial_cluster)
        check_founder(options.name, peer_urls, peers_by_name, resolve_patiently if resolve is None else resolve)
        cluster = Cluster.from_initial(
            {name: [str(url) for url in urls] for name, urls in peers_by_name.items()},
            options.initial_cluster_token,
            server_version=Version.parse(ETCD_VERSION),
        )
    except ValueError as problem:
        raise OpsError(str(problem)) from problem
    member = cluster.member_by_name(options.name)
    assert member is not None, "the checks found its name"
    cluster.local_id = member.id
    return cluster


def write_member(
    disk: Disk,
    cluster: Cluster,
    staging: UnpublishedDir,
    bump_revision: int,
    *,
    check_it: bool | None,
    v2_tree: bytes = b"",
) -> int:
    """Write the member's other files, adapt its db, and verify the result; returns the revision.

    `staging` is the new data directory before it gets its final name, and already has the db file. `rewrite_db`
    explains `bump_revision` and `check_it`. `v2_tree` is the `saved_tree` of `write_log`.

    Raises: OpsError, StorageError, OSError.
    """
    revision = rewrite_db(disk, cluster, staging.db, bump_revision, check_it=check_it)
    write_log(disk, cluster, staging, v2_tree)
    verify_member(disk, staging, len(cluster.member_ids()))
    return revision


def rewrite_db(
    disk: Disk, cluster: Cluster, path: str, bump_revision: int, *, check_it: bool | None, skipped_index: int = 0
) -> int:
    """Replace the old members in a db file with the new ones; returns the revision. All members get the same result.

    `bump_revision`: how much is added to the revision; 0 keeps it.
    `check_it`: True checks all pages, False only walks the tree, and None does neither, as the caller has checked.
    `skipped_index`: the Raft index after which the new log begins. `write_log` must get the same.
    """
    with closing(Backend.open(disk, path, appends=True)) as backend:
        view = backend.database.view
        if check_it:
            check_pages(view)
        elif check_it is not None:
            # The hash only proves that the file is what the member sent. Like bbolt, walk the tree when opening it.
            unreachable_pages(view)
        revision = last_revision(view)
        log.info("Trimming membership information from the backend...")
        cluster.use_buckets(backend)
        cluster.push()  # replaces the members in the db's buckets
        for bucket in (schema.KEY, schema.META):
            backend.create_bucket(bucket)
        if schema.read_storage_version(backend):
            # From etcd 3.6 on, a db has a storage version, which decides as which release the member starts. The old
            # cluster's version and downgrade state are removed, so that a lower release can be chosen too.
            for key in (schema.CLUSTER_VERSION, schema.DOWNGRADE):
                backend.delete(schema.CLUSTER, key)
        if bump_revision:
            revision += bump_revision
            if revision >= 1 << 63:
                raise OpsError(f"--bump-revision {bump_revision} goes beyond the last revision")
            raise_revision(backend, revision)
        ids = cluster.member_ids()
        # The new log has one entry for each member, and the db counts them all as applied.
        schema.write_consistent_index(backend, skipped_index + len(ids), _TERM)
        schema.write_conf_state(backend, ConfState(voters=tuple(ids)))
    return revision


def raise_revision(backend: Backend, revision: int) -> None:
    """A member continues at this revision, and treats all earlier ones as compacted."""
    backend.put(schema.KEY, schema.encode_revision(revision, 0), b"")
    backend.put(schema.META, schema.SCHEDULED_COMPACT, schema.encode_revision(revision, 0))


def write_log(
    disk: Disk, cluster: Cluster, staging: UnpublishedDir, saved_tree: bytes = b"", skipped_index: int = 0
) -> None:
    """The log of a cluster whose members were all added by committed entries, and the snapshot after them.

    `saved_tree` is the v2 tree of another cluster, of which all but the membership is kept.
    With a `skipped_index`, the log has only the snapshot, like that of a follower which has got it from a leader.
    """
    tree = V2Store()
    if saved_tree:
        from balsad.server.v2store.recovery import recover  # `etcdutl snapshot restore` has no tree

        recover(tree, saved_tree)
        # Remove the old cluster's membership from the tree.
        for node in tree.get(CLUSTER_NAMESPACE, in_order=True).node.nodes or ():
            tree.delete_tree(node.key)
    entries: list[Entry] = []
    for at, member in enumerate(cluster.members(), 1):
        change = ConfChange(ConfChangeType.ADD_NODE, member.id, encode_member(member))
        entries.append(Entry(EntryType.CONF_CHANGE, _TERM, at, encode_conf_change(change)))
    # Adding the members to an empty cluster writes them into its v2 tree, which becomes the snapshot.
    fresh = Cluster(server_version=cluster.server_version)
    fresh.use_tree(tree)
    for member in cluster.members():
        fresh.add(member, apply_v3=False)
        log.info(
            "added member",
            extra={
                "cluster-id": format_id(cluster.cluster_id),
                "local-member-id": "0",
                "added-peer-id": format_id(member.id),
                "added-peer-peer-urls": list(member.peer_urls),
            },
        )
    ids = cluster.member_ids()
    snapshot = Snapshot(skipped_index + len(entries), _TERM, ConfState(voters=tuple(ids)), save_tree(tree))
    metadata = encode_metadata(cluster.local_id, cluster.cluster_id)
    hard_state = HardState(_TERM, ids[0], snapshot.index)  # the term, the vote and the commit index
    write_first_log(disk, staging, metadata, hard_state, snapshot, () if skipped_index else entries)


def verify_member(disk: Disk, staging: UnpublishedDir, count: int) -> None:
    """Read back what was written, as a starting member will; `count` is the index of its snapshot."""
    known = valid_snapshot_entries(disk, staging.wal)
    snapshot = Snapshotter(disk, staging.snap).load_newest(known)
    assert snapshot is not None and snapshot.index == count, "the .snap file reads back"
    replay = read_log(disk, staging.wal, WalSnapshot(snapshot.index, snapshot.term))
    assert replay.hard_state.commit == count, "the log reads back"
    with closing(open_db(disk, staging.db)) as database:
        assert schema.read_consistent_index(database.view) == (count, _TERM), "the db reads back"
