"""Offline backup of a member's data directory: `etcdutl backup`, and `backup` of etcdctl's v2 mode.

    newest .snap, its v2 tree without the members -> the log after it, entries about members emptied
        -> the db without the members (or an empty one) -> rename

The result belongs to no cluster and is started with --force-new-cluster. Entries keep their indexes, so everything that
refers to an index remains valid. The log is read without its lock, so a member may be writing it; the member must be
stopped only if the db is copied.

Source: etcd etcdutl/etcdutl/backup_command.go of 3.5.1.
"""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from balsad.base.go.quote import quote_go
from balsad.server.config.versions import ETCD_VERSION
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.member import Member
from balsad.server.membership.versions import Version
from balsad.server.offline.db_copy import copy_pages
from balsad.server.offline.db_file import open_db
from balsad.server.offline.errors import OpsError, go_error
from balsad.server.offline.seed import write_first_log
from balsad.server.offline.unpublished_dir import UnpublishedDir, unpublished_dir
from balsad.server.proto.entries import decode_entry
from balsad.server.raft.messages import ConfState, Entry, EntryType, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.snapshot import BackendSnapshot
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import Snapshotter
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import read_log, valid_snapshot_entries
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.requests import decode_request, is_request
from balsad.server.v2store.saved import save as save_tree
from balsad.server.v2store.store import Store as V2Store

log = logging.getLogger(__name__)

_LOCK_WAIT_S: Final = 1.0
_ATTRIBUTES: Final = re.compile("/0/members/[0-9a-fA-F]{1,16}/attributes")
_PLACEHOLDER_NAME: Final = "etcdctl-v2-backup"
_PLACEHOLDER_URL: Final = "http://use-flag--force-new-cluster:2080"


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupOptions:
    """The flags of `backup`; empty log directories are those of the data directories."""

    data_dir: str
    backup_dir: str
    wal_dir: str = ""
    backup_wal_dir: str = ""
    with_v3: bool = True


def backup(options: BackupOptions, *, disk: Disk | None = None, unix_s: Callable[[], float] = time.time) -> None:
    """Write the backup. A failure leaves no files behind. Raises: OpsError."""
    disk = real_env().disk if disk is None else disk
    source = DataDir(options.data_dir, options.wal_dir or None)
    target = DataDir(options.backup_dir, options.backup_wal_dir or None)
    if disk.exists(target.member):
        names = disk.listdir(target.member) if disk.is_dir(target.member) else [os.path.basename(target.member)]
        if names:
            raise OpsError(f"expected {quote_go(target.member)} to be empty, got {quote_go(' '.join(names))}")
    if options.backup_wal_dir and disk.exists(target.wal):
        raise OpsError(f"backup-wal-dir {quote_go(target.wal)} exists")
    if not disk.is_dir(source.snap):
        raise OpsError(f"{source.snap}: no such directory; --data-dir must be a member's data directory")
    try:
        with unpublished_dir(disk, target) as staging:
            _write(disk, source, staging, options.with_v3, int(unix_s() * 1000))
    except (StorageError, OSError) as error:
        raise OpsError(str(error)) from error


def _write(disk: Disk, source: DataDir, staging: UnpublishedDir, with_v3: bool, unix_ms: int) -> None:
    placeholder = _placeholder(unix_ms)
    conf_state = ConfState(voters=tuple(placeholder.member_ids()))
    snapshot = newest_snapshot(disk, source)
    start = WalSnapshot(0, 0)
    if snapshot is not None:
        start = WalSnapshot(snapshot.index, snapshot.term, conf_state)
        tree = V2Store()
        recover(tree, snapshot.data)
        placeholder.use_tree(tree)
        placeholder.push()
        snapshot = Snapshot(snapshot.index, snapshot.term, conf_state, save_tree(tree))
    replay = read_log(disk, source.wal, start)
    entries = [_translated(entry, with_v3) for entry in replay.entries]
    if with_v3:
        _copy_db(disk, source.db, staging.db)
    with closing(Backend.open(disk, staging.db)) as backend:
        members = _placeholder(unix_ms)
        members.use_buckets(backend)
        members.push()
        if not with_v3:
            backend.create_bucket(schema.META)
            schema.write_consistent_index(backend, replay.hard_state.commit, replay.hard_state.term)
    write_first_log(disk, staging, replay.metadata, replay.hard_state, snapshot, entries)


def _placeholder(unix_ms: int) -> Cluster:
    """A placeholder cluster. A member started on it without --force-new-cluster finds no peers."""
    # Member and cluster get consecutive IDs in etcd's format: five bytes of milliseconds, and a counter.
    first = (unix_ms & ((1 << 40) - 1)) << 8
    member = Member(id=first + 1, name=_PLACEHOLDER_NAME, peer_urls=(_PLACEHOLDER_URL,))
    return Cluster.from_members(first + 2, [member], server_version=Version.parse(ETCD_VERSION))


def newest_snapshot(disk: Disk, source: DataDir) -> Snapshot | None:
    """The newest .snap that a starting member would use. Broken files are skipped and left in place."""
    known = {(entry.term, entry.index) for entry in valid_snapshot_entries(disk, source.wal)}
    snapshotter = Snapshotter(disk, source.snap)
    for name in sorted((name for name in disk.listdir(source.snap) if name.endswith(".snap")), reverse=True):
        try:
            snapshot = snapshotter.read(os.path.join(source.snap, name))
        except StorageError as error:
            log.warning("failed to read a snap file", extra={"path": name, "error": str(error)})
            continue
        if (snapshot.term, snapshot.index) in known:
            return snapshot
    return None


def _translated(entry: Entry, with_v3: bool) -> Entry:
    """The entry, or an empty replacement if it is a membership entry or an unwanted v3 entry."""
    empty = Entry(EntryType.NORMAL, entry.term, entry.index, b"")
    if entry.type != EntryType.NORMAL:
        log.info("ignoring EntryConfChange raft entry")
        return empty
    if not entry.data:
        return entry
    if is_request(entry.data):
        return _translated_v2(entry, entry.data, empty)
    try:
        request = decode_entry(entry.data)
    except DecodeError as error:
        raise OpsError(f"entry {entry.index} of the log is not a valid request: {error}") from error
    if request.HasField("v2"):
        return _translated_v2(entry, request.v2.SerializeToString(), empty)
    if request.HasField("cluster_member_attr_set"):
        log.info("ignoring cluster_member_attr_set")
        return empty
    is_v3_request = request.HasField("header")
    return empty if is_v3_request and not with_v3 else entry


def _translated_v2(entry: Entry, data: bytes, empty: Entry) -> Entry:
    request = decode_request(data)
    if request.method == "PUT" and _ATTRIBUTES.search(request.path):
        log.info("ignoring member attribute update", extra={"v2Req.Path": request.path})
        return empty
    return entry


def _copy_db(disk: Disk, source: str, target: str) -> None:
    lock = _lock_db(disk, source)
    try:
        with closing(open_db(disk, source)) as database, closing(BackendSnapshot(database)) as pinned:
            copy_pages(disk, pinned.read, pinned.size, target)
    finally:
        disk.close(lock)


def _lock_db(disk: Disk, path: str) -> int:
    """Lock the db against members while it is copied; returns the descriptor that holds the lock. Raises OpsError."""
    try:
        fd = disk.open(path, os.O_RDONLY)
    except OSError as error:
        raise go_error("open", path, error) from error
    deadline = time.monotonic() + _LOCK_WAIT_S
    while True:
        try:
            disk.lock(fd)
            return fd
        except BlockingIOError as error:
            if time.monotonic() > deadline:
                disk.close(fd)
                raise OpsError(
                    f"timed out waiting to acquire lock on {path}: stop the member, "
                    "or leave v3 data out (--with-v3=false) and save it with `etcdctl snapshot save`"
                ) from error
            time.sleep(0.05)
