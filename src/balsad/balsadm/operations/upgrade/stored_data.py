"""What a member has stored that its API does not show: the member list in its db, and v2 content.

etcd 3.5 reads its members from the v2 store and 3.6 from the db, so a difference between them takes effect in the
middle of an upgrade. The files are copied to this machine; nothing is written on the hosts.
"""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, member_of_json
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.opening.v2_keys import fetch_v2_files
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.server.offline.db_store import open_buckets
from balsad.server.offline.errors import OpsError
from balsad.server.offline.v2_content import V2Content, find_v2_content
from balsad.server.storage import schema


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredState:
    """From one member's db."""

    members: tuple[KnownMember, ...]
    removed_ids: frozenset[str]
    has_auth: bool

    def zombies(self, live: Sequence[KnownMember]) -> list[KnownMember]:
        """Stored members that the cluster does not have."""
        live_ids = {member.id for member in live}
        return [member for member in self.members if member.id not in live_ids]

    def misrecorded(self, live: Sequence[KnownMember]) -> list[KnownMember]:
        """Members of the cluster that are missing, marked as removed, or stored with another role or address."""
        stored = {(member.id, member.is_learner, frozenset(member.peer_urls)) for member in self.members}
        return [
            member
            for member in live
            if member.id in self.removed_ids
            or (member.id, member.is_learner, frozenset(member.peer_urls)) not in stored
        ]


@dataclass(slots=True)
class StoredStates:
    """What one command has read from the members' dbs, so that its second plan need not download them again.

    etcd changes a stored member list only with the cluster's. `has_auth` may be outdated: use `read_stored_state`.
    """

    _known: dict[tuple[int, frozenset[KnownMember]], StoredState] = field(default_factory=dict)

    def member_list(
        self, cluster: ClusterClient, member: MemberStatus, scratch: str, live: Sequence[KnownMember]
    ) -> StoredState:
        """Read the member's db once for each state of the cluster's member list. Raises like `read_stored_state`."""
        key = (member.member.ID, frozenset(live))
        if key not in self._known:
            self._known[key] = read_stored_state(cluster, member, scratch)
        return self._known[key]


def read_stored_state(cluster: ClusterClient, member: MemberStatus, scratch: str) -> StoredState:
    """Download the member's own db. Raises Problem, RequestError, OSError."""
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        path = os.path.join(directory, "db")
        save_snapshot(cluster, member, path)
        try:
            with open_buckets(path) as buckets:
                rows = buckets.scan(schema.MEMBERS, b"", None)
                return StoredState(
                    members=tuple(member_of_json(json.loads(value)) for _, value in rows),
                    removed_ids=frozenset(key.decode() for key, _ in buckets.scan(schema.MEMBERS_REMOVED, b"", None)),
                    has_auth=buckets.get(schema.AUTH, schema.AUTH_ENABLED) == b"\x01",
                )
        except (OpsError, ValueError, KeyError, TypeError) as error:
            raise Problem("does-not-restore", member=member.name, reason=str(error)) from error


def read_v2_content(host: MemberHost, scratch: str) -> V2Content:
    """Search a running member's newest .snap file and the WAL after it. Raises Problem, OSError."""
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        fetch_v2_files(host, directory)
        try:
            if not any(Path(directory).glob("member/wal/*.wal")):
                raise OpsError(f"no WAL files in {host.wal_dir or f'{host.data_dir}/member/wal'}")
            return find_v2_content(directory)
        except OpsError as error:
            raise Problem("host-failed", host=host.place, member=host.name, reason=str(error)) from error
