"""Reads the member list that a db file stores.

Its flag `isLearner` is only a hint: etcd 3.5.1 to 3.5.19 never update an entry, so a promoted member stays a learner
without a name there. The roles come from Raft's configuration, which the db file has from etcd 3.5 on.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.cluster.member_records import KnownMember, member_of_json
from balsad.server.offline.db_file import open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.raft.messages import ConfState
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir

_V2_BACKUP_URL: Final = "http://use-flag--force-new-cluster:2080"
"""`etcdctl backup` replaces all members by a placeholder with this peer URL."""
_FAILURES: Final = (OpsError, OSError, ValueError, LookupError, TypeError, struct.error)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredMembers:
    """The member list in a db file."""

    index: int = 0
    """The last log entry that the file has applied."""
    members: tuple[KnownMember, ...] = ()
    zombies: tuple[KnownMember, ...] = ()
    """Listed members that were removed, or that raft's configuration lacks."""
    removed: frozenset[str] = frozenset()
    raft_learners: frozenset[str] = frozenset()
    """The IDs of the learners in Raft's configuration; none if the file lacks that."""

    def with_voters(self, logged: ConfState) -> tuple[KnownMember, ...]:
        """Return the members, and the seeming zombies that vote in the log. etcdutl updates only the log's list."""
        voter_ids = hex_ids(logged.voters) - self.removed
        members = (*self.members, *(zombie for zombie in self.zombies if zombie.id in voter_ids))
        return with_raft_voters(members, voter_ids)


def hex_ids(member_ids: Iterable[int]) -> frozenset[str]:
    return frozenset(f"{member_id:x}" for member_id in member_ids)


def with_raft_voters(members: Iterable[KnownMember], voter_ids: frozenset[str]) -> tuple[KnownMember, ...]:
    """Correct the learners that vote. A voter never becomes a learner again, so the configuration may be of any age."""
    return tuple(promoted(member) if member.is_learner and member.id in voter_ids else member for member in members)


def promoted(learner: KnownMember) -> KnownMember:
    """Only a member that has started is promoted. So if it has no name, its ID stands in."""
    return replace(learner, name=learner.name or learner.id, is_learner=False)


def stored_members(view: View) -> StoredMembers:
    """Read the member list of a db file. Raises StorageError, ValueError, KeyError, TypeError."""
    buckets = FileBuckets("", view)
    rows = (member_of_json(json.loads(value)) for _, value in buckets.scan(schema.MEMBERS, b"", None))
    real = (member for member in rows if member.peer_urls and _V2_BACKUP_URL not in member.peer_urls)
    listed = sorted(real, key=lambda member: member.name)
    removed = frozenset(key.decode() for key, _ in buckets.scan(schema.MEMBERS_REMOVED, b"", None))
    stored = buckets.get(schema.META, schema.CONF_STATE)  # from etcd 3.5 on
    state = ConfState() if stored is None else schema.decode_conf_state(stored)
    in_raft = hex_ids((*state.voters, *state.learners))
    # etcdutl keeps the configuration of the cluster before a restore, which may share only some IDs with this one.
    is_comparable = bool(in_raft) and in_raft <= {member.id for member in listed}
    zombies = [member for member in listed if member.id in removed or (is_comparable and member.id not in in_raft)]
    return StoredMembers(
        index=schema.read_consistent_index(buckets)[0],
        members=with_raft_voters((member for member in listed if member not in zombies), hex_ids(state.voters)),
        zombies=tuple(zombies),
        removed=removed,
        raft_learners=hex_ids(state.learners),
    )


def read_stored_members(data_dir: str) -> tuple[KnownMember, ...]:
    """The member list in a data dir on this machine; empty if its db file cannot be read. Its member may be running."""
    with suppress(*_FAILURES), open_view(DataDir(data_dir).db) as view:
        return stored_members(view).members
    return ()


def read_stored_revision(data_dir: str) -> int | None:
    """The revision of that db file; None if it cannot be read."""
    with suppress(*_FAILURES), open_view(DataDir(data_dir).db) as view:
        return store_revision(view)
    return None
