"""Read-only access to a bbolt file that no member has open."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

from balsad.base.wire import to_int64
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.errors import OpsError, go_error
from balsad.server.storage import schema
from balsad.server.storage.bolt.check import check
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.bolt.errors import CorruptDatabaseError
from balsad.server.storage.bolt.page import LEAF, decode_leaf
from balsad.server.storage.bolt.tree import DEPTH_MAX, View
from balsad.server.storage.errors import StorageError

_PAGE_BYTES: Final = 4096
# Error messages by the defect in the first meta page.
_META_WORDS: Final = {"magic": "invalid database", "version": "version mismatch", "checksum": "checksum error"}


def open_db(disk: Disk, path: str) -> Database:
    """The database in a file, read-only and without its lock.

    Raises: OpsError, with the message of `etcdutl snapshot status`.
    """
    try:
        # etcd checks that the file exists before it opens it, and has its own message for that.
        fd = disk.open(path, os.O_RDONLY)
    except OSError as error:
        raise go_error("stat" if isinstance(error, FileNotFoundError) else "open", path, error) from error
    try:
        size = disk.size(fd)
        disk.pread(fd, 1, 0)
    except OSError as error:
        raise go_error("open" if isinstance(error, IsADirectoryError) else "read", path, error) from error
    finally:
        disk.close(fd)
    if size == 0:
        # bbolt would initialize it as a database, but cannot because it is opened read-only.
        raise OpsError(f"write {path}: bad file descriptor")
    try:
        return Database.open(disk, path, read_only=True)
    except CorruptDatabaseError as error:
        raise OpsError(_bbolt_message(error, size) or str(error)) from error
    except StorageError as error:
        raise OpsError(str(error)) from error


@contextmanager
def open_view(path: str, disk: Disk | None = None) -> Iterator[View]:
    """The contents of a file, for the duration of the block. Raises: OpsError, also for corruption found later."""
    try:
        with closing(open_db(real_env().disk if disk is None else disk, path)) as database:
            yield database.view
    except StorageError as error:
        raise OpsError(str(error)) from error


def check_pages(view: View) -> None:
    """Raises: OpsError that lists all errors in the pages."""
    problems = check(view)
    if problems:
        listed = "\n".join(problems)
        raise OpsError(f"snapshot file integrity check failed. {len(problems)} errors found.\n{listed}")


def last_revision(view: View) -> int:
    """The main revision of the last key of the `key` bucket, 0 when it is empty."""
    if schema.KEY not in view.buckets:
        return 0
    if last := _last_key(view, view.buckets[schema.KEY].root):
        return to_int64(int.from_bytes(last[:8].ljust(8, b"\0"), "big"))
    # The largest eight bytes with a key at or after them: 64 lookups instead of reading every leaf.
    low, high = -1, 1 << 64
    while high - low > 1:
        middle = (low + high) // 2
        if view.scan(schema.KEY, middle.to_bytes(8, "big"), None, 1)[0]:
            low = middle
        else:
            high = middle
    return to_int64(max(low, 0))


def _last_key(view: View, page_id: int) -> bytes:
    """The last key of the tree with this root page; empty for an inline bucket (root 0) or an empty leaf.

    It reads only one page of each level, because the file may be on another host.
    """
    if not page_id:
        return b""
    for _ in range(DEPTH_MAX):
        if (page := view.page(page_id))[8] == LEAF:
            return max(decode_leaf(page)[0], default=b"")
        page_id = view.branch(page_id).pages[-1]
    return b""


def store_revision(view: View) -> int:
    """The newest revision; 0 for an empty store. A compaction may have removed the row of the last deletion."""
    return max(last_revision(view), compacted_revision(view))


def compacted_revision(view: View) -> int:
    """The oldest readable revision according to the finished or scheduled compaction; 0 before the first one."""
    raw = view.get(schema.META, schema.SCHEDULED_COMPACT) if schema.META in view.buckets else None
    return 0 if raw is None else schema.decode_revision(raw)[0]


def _bbolt_message(error: CorruptDatabaseError, size: int) -> str:
    """bbolt's message for a file with a corrupt header; empty if bbolt would crash."""
    if size < _PAGE_BYTES:
        return "invalid database"
    if size < 2 * _PAGE_BYTES:
        return "file size too small"
    return _META_WORDS.get(error.found.split(" ", 1)[0], "") if error.page == 0 else ""
