"""Paths of a data directory.

    <data-dir>/
      member/                                  directories 0700, files 0600
        wal/%016x-%016x.wal                    sequence, index of the first entry; or all of it in --wal-dir
            0.tmp, 1.tmp                       the next segment, or the first one of a new log
            *.wal.broken                       copy of a segment that was repaired
        snap/db                              the bbolt file
             %016x-%016x.snap                term, index
             %016x.snap.db                   index; a db received from the leader
             *.snap.broken                   unreadable
             db.tmp*, tmp*                     incomplete, removed at start

Source: etcd server/datadir, server/etcdmain/etcd.go.
"""

from __future__ import annotations

import contextlib
import os
from enum import Enum

from balsad.server.env.protocols import Disk
from balsad.server.storage.errors import StorageError, os_error


class DataDirKind(Enum):
    """The kind of a data directory."""

    EMPTY = "empty"
    MEMBER = "member"
    PROXY = "proxy"


class DataDir:
    """The paths of one data directory; `wal_dir` is the --wal-dir, if one was given."""

    __slots__ = ("db", "member", "path", "proxy", "snap", "wal")

    def __init__(self, path: str, wal_dir: str | None = None) -> None:
        self.path = path
        self.member = os.path.join(path, "member")
        self.proxy = os.path.join(path, "proxy")
        self.wal = wal_dir or os.path.join(self.member, "wal")
        self.snap = os.path.join(self.member, "snap")
        self.db = os.path.join(self.snap, "db")

    def identify(self, disk: Disk) -> tuple[DataDirKind, list[str]]:
        """The kind of this directory, and unknown names in it.

        Raises: StorageError if it has data of both a member and a proxy, or cannot be read.
        """
        if not disk.exists(self.path):
            return DataDirKind.EMPTY, []
        try:
            names = disk.listdir(self.path)
        except OSError as error:
            raise os_error(self.path, "failed to list data directory", error) from error
        unknown = [name for name in names if name not in ("member", "proxy")]
        if "member" in names and "proxy" in names:
            raise StorageError(self.path, "invalid datadir; both member and proxy directories exist")
        if "member" in names:
            return DataDirKind.MEMBER, unknown
        if "proxy" in names:
            return DataDirKind.PROXY, unknown
        return DataDirKind.EMPTY, unknown

    def prepare(self, disk: Disk) -> None:
        """Create missing directories, and check that they can be written. Raises StorageError.

        They are synced, too: a process that was killed may have renamed a file there and not synced the directory, and
        what is written to that file from now on must outlive a power cut.
        """
        _touch_dir(disk, self.path, "cannot access data directory")
        _touch_dir(disk, self.member, "cannot access member directory")
        _touch_dir(disk, self.snap, "failed to create snapshot directory")

    def prepare_wal_dir(self, disk: Disk) -> None:
        """Like `prepare`, for a separate --wal-dir. Raises StorageError."""
        if not self.wal.startswith(self.member + os.sep):
            _touch_dir(disk, self.wal, "cannot access WAL directory")
        elif disk.exists(self.wal):
            try:
                disk.sync_dir(self.wal)
            except OSError as error:
                raise os_error(self.wal, "cannot access WAL directory", error) from error


def _touch_dir(disk: Disk, path: str, reason: str) -> None:
    missing: list[str] = []
    directory = path.rstrip("/")
    while directory and not disk.exists(directory):
        missing.append(directory)
        directory = os.path.dirname(directory)
    try:
        disk.makedirs(path)
        for created in missing:
            # Sync the parent, too: without the directory's own name its files are lost. Not possible without
            # permission.
            with contextlib.suppress(PermissionError):
                disk.sync_dir(os.path.dirname(created) or ".")
        probe = os.path.join(path, ".touch")
        disk.close(disk.open(probe, os.O_WRONLY | os.O_CREAT | os.O_TRUNC))
        disk.unlink(probe)
        disk.sync_dir(path)
    except OSError as error:
        raise os_error(path, reason, error) from error
