"""The users and roles that a cluster with authentication keeps if it is restored from data without it.

    the cluster                     they come from
    serves                          a snapshot, or without the role root from its members' db files
    is down                         the db file of the member that has applied most
    has lost the source's writes    the newest backup in which authentication was ever set up

A member's own data may lack them too, if it is damaged or has missed writes. They then come from any other member or
backup that has authentication enabled, and no fewer changes to its users.

All functions raise Problem.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.configuration.selection import load_targets
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.backup.verification.verify import fetch
from balsad.balsadm.base.problem import REFUSED, Problem, os_errors_as
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.file import reading
from balsad.balsadm.history.live import CALL_S
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.rebuild.sources.kept_holders import ask_member
from balsad.balsadm.survey.member_files.remote_db import applied_index, read_db
from balsad.client import Client
from balsad.errors import AuthFailedError, AuthNotEnabledError, RequestError
from balsad.server.offline.db_file import open_view, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.tree import View

_BUCKETS: Final = (schema.AUTH, schema.AUTH_USERS, schema.AUTH_ROLES)
_INITIAL_REVISION: Final = 1
"""The auth revision of a cluster that has never had a user or a role."""


@dataclass(frozen=True, slots=True)
class StoredAuth:
    """The users, the roles and the authentication switch of a db file."""

    rows: Mapping[bytes, Mapping[bytes, bytes]]
    """By bucket."""
    revision: int
    """Of the file's keys."""
    applied_index: int

    @classmethod
    def read(cls, view: View) -> StoredAuth:
        buckets = FileBuckets("", view)
        rows = {name: {bytes(key): bytes(row) for key, row in buckets.scan(name, b"", None)} for name in _BUCKETS}
        return cls(rows, store_revision(view), applied_index(view))

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        return self.rows[bucket].get(key)

    @property
    def is_enabled(self) -> bool:
        return self.get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"

    @property
    def auth_revision(self) -> int:
        """It rises with each change of a user or a role, and when authentication is disabled."""
        return int.from_bytes(self.get(schema.AUTH, schema.AUTH_REVISION) or b"")

    @property
    def is_initial(self) -> bool:
        """Whether the cluster has never had a user or a role."""
        return self.auth_revision <= _INITIAL_REVISION

    def write(self, db: str) -> None:
        """Replace the users, the roles and the switch of another db file with these."""
        with reading(db), closing(Backend.open(ScanDisk(), db, appends=True)) as backend:
            for bucket, rows in self.rows.items():
                for key, _ in backend.scan(bucket, b"", None):
                    backend.delete(bucket, key)
                for key, row in rows.items():
                    backend.put(bucket, key, row)
            backend.commit()


@dataclass(frozen=True, slots=True)
class UserSearch:
    """Where the present users are looked for, besides the running cluster."""

    hosts: Sequence[MemberHost]
    backups: BackupSettings
    is_from_member: bool = False
    """Whether the source is a member's own data."""


def auth_to_keep(
    source_db: str, cluster: ClusterClient | None, endpoints: Sequence[str], search: UserSearch
) -> StoredAuth | None:
    """Return the users that replace the source's; None if it has authentication enabled, or the cluster has not.

    `endpoints` are those at which the cluster serves.
    """
    source, hosts, backups = read_auth(source_db), search.hosts, search.backups
    if source.is_enabled:
        return None
    serving = ask_member(cluster, endpoints[0], _read_switch) if cluster is not None and endpoints else None
    if search.is_from_member and serving is None:
        return _of_same_history(source, search)
    if cluster is not None and serving is not None:
        is_enabled, revision = serving
        if is_enabled:
            return _of_serving(cluster, hosts)
        # A cluster that is behind the source has lost its data, and may have lost its users with it.
        return _of_backups(backups, source.revision) if revision < source.revision else None
    files = _of_hosts(hosts)
    if files is not None and files.is_enabled:
        return files
    is_lost = files is None or (files.is_initial and files.revision < source.revision)
    return _of_backups(backups, source.revision) if is_lost else None


def _of_same_history(source: StoredAuth, search: UserSearch) -> StoredAuth | None:
    """Find the users that a member's data has missed or lost."""
    found = [auth for auth in (_of_hosts(search.hosts), _of_backups(search.backups, 0)) if auth is not None]
    newest = max(found, key=lambda auth: (auth.auth_revision, auth.is_enabled), default=None)
    if newest is None or not newest.is_enabled or newest.auth_revision < source.auth_revision:
        return None
    return newest


async def _read_switch(client: Client) -> tuple[bool, int]:
    """Whether authentication is enabled, and otherwise the cluster's revision. It works without a login, and on 3.4."""
    try:
        with suppress(AuthFailedError):
            await client.auth.authenticate("", "", timeout=CALL_S)
    except AuthNotEnabledError:
        return False, (await client.kv.get(b"\0", count_only=True, timeout=CALL_S)).header.revision
    return True, 0


def read_auth(db: str) -> StoredAuth:
    with reading(db), open_view(db) as view:
        return StoredAuth.read(view)


def _of_serving(cluster: ClusterClient, hosts: Sequence[MemberHost]) -> StoredAuth:
    """Read the users of a serving cluster from a snapshot, or else from its members' files."""
    with suppress(Problem, RequestError), scratch_dir(os.environ, "restores") as scratch:
        path = os.path.join(scratch, "present.db")
        with os_errors_as("system", path=path):
            save_snapshot(cluster, cluster.leader(), path)
        return read_auth(path)
    files = _of_hosts(hosts)
    if files is None or not files.is_enabled:
        raise Problem("users-unread", code=REFUSED)
    return files


def _of_hosts(hosts: Sequence[MemberHost]) -> StoredAuth | None:
    """Read the users in the most advanced db file; None if none is readable. One with users beats an emptied one."""

    def read(host: MemberHost) -> StoredAuth | None:
        with suppress(Problem):  # the data gate says which files are unreadable
            return read_db(host, StoredAuth.read)
        return None

    found = filter(None, on_all(hosts, read))
    return max(found, key=lambda auth: (not auth.is_initial, auth.applied_index), default=None)


def _of_backups(settings: BackupSettings, source_revision: int) -> StoredAuth | None:
    """Read the newest backup that has had users; None unless it enables authentication and is as new as the source."""
    try:
        targets = load_targets(settings, patient=False).readable
    except Problem:
        return None  # The restore of a file needs no target.
    with_users = [
        (backup, target)
        for target in targets
        for backup in target.history.backups
        if backup.is_usable and (backup.manifest.auth_revision or 0) > _INITIAL_REVISION
    ]
    if not with_users:
        return None
    backup, target = max(with_users, key=lambda pair: pair[0].manifest.time_ms)
    if not backup.manifest.auth_enabled or backup.manifest.revision < source_revision:
        return None
    with scratch_dir(os.environ, "restores") as scratch:
        path = os.path.join(scratch, "newest.db")
        fetch(target.archive, backup, target.settings.identities(), path)
        return read_auth(path)
