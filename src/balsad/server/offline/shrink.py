"""Compacts and defragments a db file that no member has open."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Final

from balsad.server.env.protocols import Disk
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.restore import RestoreJob, temporary_store
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import last_revision
from balsad.server.offline.errors import OpsError
from balsad.server.offline.scan_disk import ScratchDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.defrag import defragment
from balsad.server.storage.errors import StorageError

_NOSPACE: Final = 1
_DELETES_PER_COMMIT: Final = 2000
_NEGLIGIBLE_SHARE: Final = 0.05


def shrink(
    path: str,
    disk: Disk | None = None,
    *,
    harmless_bytes: int = 0,
    on_rewrite: Callable[[], object] = int,
    index: KeyIndex | None = None,
) -> None:
    """Drop all history, release the free pages, and clear the NOSPACE alarms. The file is not synced.

    A file below `harmless_bytes` is not rewritten if that would hardly shrink it. A member raises the alarm again if
    the file is still too large. `on_rewrite` is called before a rewrite. `index` is that of a member that has started
    on the same file and got no write; it is used up. Raises: OpsError.
    """
    try:
        backend = Backend.open(disk or ScratchDisk(), path, sync=False, free_pages_later=True)
        with closing(backend), temporary_store():
            schema.create_all_buckets(backend)
            store = Store(backend, leases=NoLeases(), cache_bytes_max=0)
            _load(store, backend, index)
            if store.current_revision > max(store.compact_revision, 1):
                store.compact(store.current_revision)
            jobs = list(store.compactions)
            for job in jobs:
                while not job.step():
                    if backend.pending_ops > _DELETES_PER_COMMIT:
                        backend.commit()
            for member_id, alarm in schema.read_alarms(backend):
                if alarm == _NOSPACE:
                    schema.delete_alarm(backend, member_id, alarm)
            backend.commit()
            backend.find_free_pages()
            # Deleted rows also leave partly filled pages, which do not count as free.
            has_deleted_few = sum(job.deleted for job in jobs) <= _NEGLIGIBLE_SHARE * store.key_count
            has_few_free_pages = backend.size - backend.size_in_use <= _NEGLIGIBLE_SHARE * backend.size
            is_dense = has_deleted_few and has_few_free_pages
            store.index.clear()
            if not is_dense or backend.size >= harmless_bytes:
                on_rewrite()
                defragment(backend)
    except (StorageError, ValueError) as error:
        raise OpsError(str(error)) from error


def _load(store: Store, backend: Backend, index: KeyIndex | None) -> None:
    """Give the store this index, or else build one."""
    if index is not None:
        restored = RestoreJob(backend, store.leases)
        if restored.scheduled <= restored.compact_revision:
            restored.index, restored.newest = index, max(1, last_revision(backend.database.view))
            store.replace_backend(backend, restored)
            return
        # The member has resumed the file's compaction, so its index no longer names all rows that must be deleted.
        index.clear()
    store.restore()
