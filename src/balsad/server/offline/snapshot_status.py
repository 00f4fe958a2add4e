"""Status of a snapshot file: `etcdutl snapshot status`.

Source: etcd etcdutl/snapshot/v3_snapshot.go Status.
"""

from __future__ import annotations

from dataclasses import dataclass

from balsad.server.env.protocols import Disk
from balsad.server.mvcc.restore import temporary_store
from balsad.server.offline.db_file import check_pages, last_revision, open_view
from balsad.server.offline.db_store import store_of
from balsad.server.storage import schema
from balsad.server.storage.bolt.digest import hash_contents

_ALL = b"\0"


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotStatus:
    """`total_size` counts the bytes of all pages, used or not.

    `total_key` counts the items of all buckets; in a database of 3.6 or later, which records its version, the keys that
    clients see. Either is what the etcdutl of that release reports.
    """

    hash: int
    revision: int
    total_key: int
    total_size: int
    version: str = ""  # of the storage, from etcd 3.6 on


@temporary_store()
def snapshot_status(path: str, disk: Disk | None = None) -> SnapshotStatus:
    """Check a db file, with or without a trailing hash, and describe it. The hash is not verified.

    Raises: OpsError.
    """
    with open_view(path, disk) as view:
        check_pages(view)
        contents = hash_contents(view)
        version = view.get(schema.META, schema.STORAGE_VERSION) if schema.META in view.buckets else None
        revision = last_revision(view)
        if version is None:
            total_key = contents.item_count
        else:
            total_key = store_of(path, view).range(_ALL, _ALL, count_only=True).count
        return SnapshotStatus(
            hash=contents.value,
            revision=revision,
            total_key=total_key,
            total_size=view.high_water * view.page_size,
            version="" if version is None else version.decode("utf-8", "replace"),
        )
