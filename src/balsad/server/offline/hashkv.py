"""The hash of a db file's key space, as members compare it: `etcdutl hashkv`.

Source: etcd 3.6 etcdutl/etcdutl/hashkv_command.go.
"""

from __future__ import annotations

from dataclasses import dataclass

from balsad.server.env.protocols import Disk
from balsad.server.offline.db_store import open_store


@dataclass(frozen=True, slots=True, kw_only=True)
class HashKv:
    """`hash_revision` is the newest revision in the hash, `compact_revision` -1 before the first compaction."""

    hash: int
    hash_revision: int
    compact_revision: int


def hashkv(path: str, rev: int = 0, disk: Disk | None = None) -> HashKv:
    """Hash the key space up to `rev`, 0 being all of it; the file is not changed.

    Raises: OpsError.
    """
    with open_store(path, disk) as store:
        result = store.hash_by_revision(rev)
        return HashKv(hash=result.hash, hash_revision=result.revision, compact_revision=result.compact_revision)
