"""Starts a single-member cluster whose torn WAL record has already been applied to its db.

A record is *torn* if a crash has left only a part of it on the disk. The repair of the log cuts it off, and keeps the
old segment as `NAME.broken`. A db's *consistent index* is that of the last entry that it has applied.

Repairing the log then leaves it shorter than the db. etcd starts anyway and skips the next entries as already applied.
This member instead records the db as a snapshot, from which the log continues. With other members it does not: they
may rely on entries that it acknowledged.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from balsad.server.core.snapshots.last_snapshot import conf_state_of, consistent_index
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.ids import format_id
from balsad.server.raft.messages import EntryType, HardState, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.v2store.requests import is_of_clients, request_in
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import Store as V2Store

if TYPE_CHECKING:
    from balsad.server.core.bootstrap import Files
    from balsad.server.storage.wal.replay import Replay
    from balsad.server.storage.wal.writer import Wal

log = logging.getLogger(__name__)


def snapshot_db_if_ahead(files: Files, wal: Wal, replay: Replay, tree: V2Store, cluster: Cluster, last: int) -> bool:
    """Record the db as a snapshot if it is ahead of the repaired log and this is the only member.

    Returns whether a snapshot was written; the log must then be read again.

    `tree` is that of the last snapshot, `cluster` an empty one with this member's ID, `last` the log's last index.
    """
    backend = files.backend
    # Without the `.broken` file no repair has happened, so a torn record does not explain the short log.
    if consistent_index(backend) <= last or not files.disk.exists(f"{wal.segment_paths[-1]}.broken"):
        return False
    member_ids = [key.decode() for key, _ in backend.scan(schema.MEMBERS, b"", None)]
    if member_ids != [format_id(cluster.local_id)]:
        return False
    requests = (request_in(entry.data) for entry in replay.entries if entry.type == EntryType.NORMAL and entry.data)
    if not tree.holds_only_cluster() or any(entry is not None and is_of_clients(entry) for entry in requests):
        return False  # clients have v2 keys, in the tree or in the log; a snapshot of the db would lose them
    index, db_term = schema.read_consistent_index(backend)
    state = replay.hard_state
    # The lost entries may have had a later term than the log still shows. `db_term` is 0 if the db does not record it.
    term = max(db_term, state.term)
    # A snapshot's data is a v2 tree. This one has only the membership, which is read from the db.
    cluster.use_buckets(backend)
    cluster.recover()
    members = V2Store()
    cluster.copy_to(members)
    snapshot = Snapshot(index, db_term or term, conf_state_of(cluster), save(members))
    files.snapshotter.save(snapshot)
    wal.save_snapshot(WalSnapshot(index, snapshot.term, snapshot.conf_state))
    vote = state.vote if term == state.term else 0  # a vote is valid only in its own term
    wal.save(HardState(term, vote, index), [])
    wal.sync()
    log.warning(
        "the repaired WAL ends before the backend; continuing from the backend",
        extra={"last-wal-entry-index": last, "consistent-index": index},
    )
    return True
