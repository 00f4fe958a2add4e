"""The hash of a db file's key space, as members compare it: `etcdutl hashkv`.

Source: etcd 3.6 etcdutl/etcdutl/hashkv_command.go.
"""

from __future__ import annotations

from dataclasses import dataclass

from balsad.base.checksum import crc32c
from balsad.server.env.protocols import Disk
from balsad.server.mvcc.hash import EMPTY_HASH, HashJob
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.revision import KEY_BUCKET, ROW_KEY_SIZE
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import open_view, store_revision
from balsad.server.offline.db_store import FileBuckets, open_store
from balsad.server.storage.schema import encode_revision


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


def hash_after_compaction(path: str, index: KeyIndex, revision: int, compacted: int, disk: Disk | None = None) -> int:
    """The hash at `revision` of a member that has the file's writes, and has compacted them at `compacted`.

    `index` is the file's, and is not changed. Raises: OpsError.
    """
    with open_view(path, disk) as view:
        store = Store(FileBuckets(path, view), leases=NoLeases())
        store.index = index
        job = HashJob(store, revision, of_compaction_after=compacted)
        while not job.step():
            pass
        return job.result.hash


def hash_of_compacted(path: str, disk: Disk | None = None) -> int:
    """The result of `hashkv` for a file without history whose revision a restore has raised. It builds no index.

    Every put of such a file counts. Of the empty rows, which all have the empty key, only the newest does.
    Raises: OpsError.
    """
    crc = EMPTY_HASH
    with open_view(path, disk) as view:
        newest_mark = encode_revision(store_revision(view), 0)
        for rows, at, name_sizes, kv_sizes in view.batches(KEY_BUCKET):
            if all(kv_sizes) and name_sizes.count(ROW_KEY_SIZE) == len(name_sizes):
                crc = crc32c(rows[at : at + sum(name_sizes) + sum(kv_sizes)], crc)
                continue
            for name_size, kv_size in zip(name_sizes, kv_sizes, strict=True):
                row, at = rows[at : at + name_size + kv_size], at + name_size + kv_size
                if name_size == ROW_KEY_SIZE and (kv_size or row == newest_mark):
                    crc = crc32c(row, crc)
    return crc
