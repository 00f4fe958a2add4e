"""Restore a new member from a snapshot file: `etcdutl snapshot restore`.

    validate the options       -> members, revision, consistent_index into the copy -> log, .snap -> read all back
    copy the db, hashing it  /                                                                       -> rename

The db is copied in a thread. Meanwhile `new_member`, which does the rest, is imported: that takes as long for a db of
50 MB.

Source: etcd etcdutl/snapshot/v3_snapshot.go Restore.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from threading import Event
from typing import TYPE_CHECKING, Final

from balsad.base.go.quote import quote_go
from balsad.server.env.real import real_env
from balsad.server.offline.db_copy import copy_pages
from balsad.server.offline.errors import OpsError, go_error
from balsad.server.offline.scan_disk import CopyOnWriteDisk
from balsad.server.offline.unpublished_dir import UnpublishedDir, unpublished_dir
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk

log = logging.getLogger(__name__)

_PEER_URL: Final = "http://localhost:2380"
_HASH_BYTES: Final = 32
# A db is a whole number of pages, each a multiple of 512 bytes, so any remainder is the hash.
_SECTOR_BYTES: Final = 512
_CHUNK_BYTES: Final = 4 << 20
"""Large, as the thread may have to wait for the interpreter after each system call."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """The flags of `snapshot restore`; empty directories have etcd's defaults."""

    snapshot_path: str
    v2_tree: bytes = b""
    """The saved keys of the v2 API, which no snapshot contains. It has no flag."""
    name: str = "default"
    data_dir: str = ""
    wal_dir: str = ""
    initial_advertise_peer_urls: str = _PEER_URL
    initial_cluster: str = f"default={_PEER_URL}"
    initial_cluster_token: str = "etcd-cluster"
    skip_hash_check: bool = False
    bump_revision: int = 0
    mark_compacted: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Restored:
    """The new data directory and its member."""

    data_dir: str
    wal_dir: str
    snap_dir: str
    member_id: int
    cluster_id: int
    revision: int


def snapshot_restore(
    options: RestoreOptions, *, disk: Disk | None = None, resolve: Callable[[str], str] | None = None
) -> Restored:
    """Make a member's data directory from a snapshot file.

    `resolve` turns `host:port` into `ip:port`, or raises OSError; by default it asks the system, retrying for half a
    minute, as etcd does. Raises: OpsError.
    """
    if (options.bump_revision > 0) != options.mark_compacted:
        raise OpsError("--mark-compacted required if --revision-bump > 0")
    disk = real_env().disk if disk is None else disk
    target = DataDir(options.data_dir or f"{options.name}.etcd", options.wal_dir or None)
    os.path.abspath(target.path)  # raises OSError where the working directory was deleted
    places = {"path": options.snapshot_path, "wal-dir": target.wal, "data-dir": target.path, "snap-dir": target.snap}
    stop = Event()
    try:
        with ExitStack() as published, ThreadPoolExecutor(1) as thread:
            # The thread's errors are held in its futures: like etcd, report errors in the flags first.
            dir_future = thread.submit(lambda: published.enter_context(_new_dir(disk, target, options.wal_dir)))
            was_hashed = thread.submit(lambda: _copy(disk, options, dir_future.result().db, stop))
            try:
                from balsad.server.offline.new_member import found_cluster, write_member

                cluster = found_cluster(options, resolve)
                staging = dir_future.result()
                log.info("restoring snapshot", extra=places)
                check_it = not was_hashed.result()
                revision = write_member(
                    disk, cluster, staging, options.bump_revision, check_it=check_it, v2_tree=options.v2_tree
                )
            finally:
                stop.set()
    except StorageError as error:
        raise OpsError(str(error)) from error
    except OSError as error:
        raise OpsError(f"restore: {error.strerror or error}".lower()) from error
    log.info("restored snapshot", extra=places)
    return Restored(
        data_dir=target.path,
        wal_dir=target.wal,
        snap_dir=target.snap,
        member_id=cluster.local_id,
        cluster_id=cluster.cluster_id,
        revision=revision,
    )


@contextmanager
def trial_member(
    source: str, data_dir: str, *, check_it: bool | None, head: bytes = b"", advance: Callable[[int], object] = int
) -> Iterator[CopyOnWriteDisk]:
    """Restore a single member without copying its db. The data dir is valid only through the disk, and in the block.

    `check_it`: see `rewrite_db`. `advance` gets the progress of that check. `head` replaces the first pages.
    Raises: OpsError.
    """
    from balsad.server.offline.new_member import found_cluster, write_member

    target = DataDir(data_dir)
    with ExitStack() as files:
        try:
            os.makedirs(target.snap, mode=0o700)
            if os.path.getsize(source) < _SECTOR_BYTES:
                raise OpsError("invalid database")
            disk = files.enter_context(CopyOnWriteDisk(source, target.db))
            disk.replace_head(head)
            disk.reads.restart(advance)
            cluster = found_cluster(RestoreOptions(snapshot_path=source), None)
            write_member(disk, cluster, UnpublishedDir(target.snap, target.db, target.wal), 0, check_it=check_it)
        except StorageError as error:
            raise OpsError(str(error)) from error
        except OSError as error:
            raise OpsError(f"restore: {error.strerror or error}".lower()) from error
        disk.reads.restart(int)
        yield disk


def _new_dir(disk: Disk, target: DataDir, wal_dir: str) -> AbstractContextManager[UnpublishedDir]:
    """Raises: OpsError for directories that are in use."""
    if disk.exists(target.path) and (not disk.is_dir(target.path) or disk.listdir(target.path)):
        raise OpsError(f"data-dir {quote_go(target.path)} not empty or could not be read")
    if wal_dir and disk.exists(wal_dir):
        raise OpsError(f"wal-dir {quote_go(wal_dir)} exists")
    return unpublished_dir(disk, target)


def _copy(disk: Disk, options: RestoreOptions, db_path: str, stop: Event) -> bool:
    """Copy the db without its trailing hash; returns whether the hash was present and verified."""
    path = options.snapshot_path
    try:
        source = disk.open(path, os.O_RDONLY)
    except OSError as error:
        raise go_error("open", path, error) from error
    try:
        size = disk.size(source)
        if size < _HASH_BYTES:
            raise OpsError(f"seek {path}: invalid argument")
        has_hash = size % _SECTOR_BYTES == _HASH_BYTES
        if not has_hash and not options.skip_hash_check:
            raise OpsError("snapshot missing hash but --skip-hash-check=false")
        db_size = size - _HASH_BYTES if has_hash else size

        def read(offset: int, count: int) -> bytes:
            return b"" if stop.is_set() else disk.pread(source, count, offset)

        digest = copy_pages(disk, read, db_size, db_path, _CHUNK_BYTES)
        if not has_hash or options.skip_hash_check:
            return False
        expected = disk.pread(source, _HASH_BYTES, db_size)
        if expected != digest:
            raise OpsError(f"expected sha256 {_go_bytes(expected)}, got {_go_bytes(digest)}")
        return True
    except IsADirectoryError as error:
        raise go_error("read", path, error) from error
    finally:
        disk.close(source)


def _go_bytes(data: bytes) -> str:
    """A slice of bytes as Go's %v writes it."""
    return "[" + " ".join(map(str, data)) + "]"
