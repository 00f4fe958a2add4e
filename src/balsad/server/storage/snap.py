"""Files of raft's snapshots (.snap), written atomically.

    snappb.snapshot{crc=1: CRC-32C of data, data=2: raftpb.Snapshot}

named `%016x-%016x.snap` after term and index, so that names sort like
snapshots. `data` of the raftpb.Snapshot is the v2 store's JSON, which holds the
membership; the keys of v3 are in the db. A file counts only if the log has
a record of it, since the record is written after the file.

Source: etcd server/etcdserver/api/snap/snapshotter.go, db.go.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from typing import Final

from balsad.base.checksum import crc32c
from balsad.base.wire import WireError, read_uvarint, skip_field, uvarint
from balsad.server.env.protocols import Disk
from balsad.server.raft.codec import decode_snapshot, encode_snapshot
from balsad.server.raft.messages import Snapshot
from balsad.server.storage.errors import StorageError, os_error
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.segments import purge_files, write_all

_CHUNK_BYTES: Final = 1 << 20


class SnapError(StorageError):
    """A .snap file is corrupt."""


def snap_name(term: int, index: int) -> str:
    return f"{term:016x}-{index:016x}.snap"


def encode_snap_file(snapshot: Snapshot) -> bytes:
    """The bytes of a .snap file."""
    data = encode_snapshot(snapshot)
    return b"\x08%b\x12%b%b" % (uvarint(crc32c(data)), uvarint(len(data)), data)


def decode_snap_file(path: str, content: bytes) -> Snapshot:
    """Decode a .snap file; `path` is for the text of a SnapError."""
    if not content:
        raise SnapError(path, "snap: empty snapshot")
    crc = 0
    data = b""
    pos = 0
    try:
        while pos < len(content):
            tag, pos = read_uvarint(content, pos)
            if tag == 0x08:
                crc, pos = read_uvarint(content, pos)
            elif tag == 0x12:
                size, pos = read_uvarint(content, pos)
                if pos + size > len(content):
                    raise WireError(f"{size} bytes of data expected, {len(content) - pos} found")
                data = content[pos : pos + size]
                pos += size
            else:
                pos = skip_field(content, pos, tag)
    except WireError as error:
        raise SnapError(path, f"snap: no snapshot: {error}", offset=pos) from error
    if not data or not crc:
        raise SnapError(path, "snap: empty snapshot")
    actual_crc = crc32c(data)
    if crc != actual_crc:
        raise SnapError(path, f"snap: crc mismatch: expected {crc:08x}, found {actual_crc:08x}")
    try:
        return decode_snapshot(data)
    except WireError as error:
        raise SnapError(path, f"snap: no snapshot: {error}") from error


FSYNC: Final = "fsync"
DB_FSYNC: Final = "db fsync"
DB_SAVE: Final = "db save"
MARSHALLING: Final = "marshalling"
"""Names of measured times: sync of a file, sync of a received db, receiving a db, encoding."""


def ignore_times(what: str, seconds: float) -> None:
    """Do not measure."""


class Snapshotter:
    """The .snap and .snap.db files of one directory."""

    def __init__(self, disk: Disk, path: str, observe: Callable[[str, float], None] = ignore_times) -> None:
        """`observe` gets the name and the seconds of each measured time."""
        self._disk = disk
        self.path = path
        self.observe = observe

    def save(self, snapshot: Snapshot) -> None:
        """Write a snapshot; it is durable when this returns. An empty one is not written. Raises StorageError."""
        if snapshot.is_empty():
            return
        name = snap_name(snapshot.term, snapshot.index)
        temporary = os.path.join(self.path, f"tmp-{name[:-5]}")
        began = time.perf_counter()
        content = encode_snap_file(snapshot)
        self.observe(MARSHALLING, time.perf_counter() - began)
        self._write(temporary, content)
        path = os.path.join(self.path, name)
        try:
            self._disk.rename(temporary, path)
            self._disk.sync_dir(self.path)
        except OSError as error:
            raise os_error(path, "rename", error) from error

    def has_files(self) -> bool:
        """Whether there are .snap files. Raises: StorageError."""
        return bool(self._names(".snap"))

    def load_newest(
        self,
        wal_snapshots: list[WalSnapshot] | None = None,
        on_broken: Callable[[SnapError], None] | None = None,
    ) -> Snapshot | None:
        """The newest readable snapshot with a record in the log; None if there is none.

        With `wal_snapshots` None the log is ignored. Unreadable files are renamed to `.broken`, and reported to
        `on_broken`.
        Raises: StorageError.
        """
        known = None if wal_snapshots is None else {(known.term, known.index) for known in wal_snapshots}
        for name in reversed(self._names(".snap")):
            path = os.path.join(self.path, name)
            try:
                snapshot = self.read(path)
            except SnapError as error:
                try:
                    self._disk.rename(path, f"{path}.broken")
                except OSError as failure:
                    raise os_error(path, "rename", failure) from failure
                if on_broken is not None:
                    on_broken(error)
                continue
            if known is None or (snapshot.term, snapshot.index) in known:
                return snapshot
        return None

    def peek_newest(self) -> Snapshot | None:
        """The snapshot in the newest file; None if there is none, or if `load_newest` would have to report it."""
        names = self._names(".snap")
        try:
            return self.read(os.path.join(self.path, names[-1])) if names else None
        except StorageError:
            return None

    def read(self, path: str) -> Snapshot:
        """Read one file. Raises SnapError for a corrupt one, StorageError for an unreadable one."""
        try:
            fd = self._disk.open(path, os.O_RDONLY)
            try:
                parts: list[bytes] = []
                while chunk := self._disk.read(fd, _CHUNK_BYTES):
                    parts.append(chunk)
            finally:
                self._disk.close(fd)
        except OSError as error:
            raise os_error(path, "read", error) from error
        return decode_snap_file(path, b"".join(parts))

    def db_path(self, index: int) -> str:
        """The path of the db received with the snapshot at `index`."""
        return os.path.join(self.path, f"{index:016x}.snap.db")

    def clean_up(self) -> list[str]:
        """Remove incomplete files after a crash: db.tmp* of a defragmentation, tmp* of other writes."""
        return self._remove([name for name in self._names("") if name.startswith(("db.tmp", "tmp"))])

    def release_dbs(self, index: int) -> list[str]:
        """Remove received dbs that are older than the snapshot at `index`; returns their paths."""
        names: list[str] = []
        for name in self._names(".snap.db"):
            try:
                if int(name[: -len(".snap.db")], 16) < index:
                    names.append(name)
            except ValueError:
                continue
        return self._remove(names)

    def purge(self, keep: int) -> list[str]:
        """Remove the oldest files of each kind until `keep` are left; returns their paths."""
        return purge_files(self._disk, self.path, ".snap.db", keep) + purge_files(self._disk, self.path, ".snap", keep)

    def _names(self, suffix: str) -> list[str]:
        try:
            return [name for name in self._disk.listdir(self.path) if name.endswith(suffix)]
        except OSError as error:
            raise os_error(self.path, "open", error) from error

    def _remove(self, names: list[str]) -> list[str]:
        removed: list[str] = []
        for name in names:
            path = os.path.join(self.path, name)
            try:
                self._disk.unlink(path)
            except FileNotFoundError:
                continue
            except OSError as error:
                raise os_error(path, "unlink", error) from error
            removed.append(path)
        return removed

    def _write(self, temporary: str, content: bytes) -> None:
        try:
            fd = self._disk.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            try:
                write_all(self._disk, fd, content, 0)
                began = time.perf_counter()
                self._disk.fsync(fd)
                self.observe(FSYNC, time.perf_counter() - began)
            finally:
                self._disk.close(fd)
        except OSError as error:
            with contextlib.suppress(OSError):
                self._disk.unlink(temporary)
            raise os_error(temporary, "write", error) from error
