"""Simulated disks, in memory: they can be slow, full or broken, and lose power.

    Volume   directories and files that survive a member's restart, each with
             its cached state and its durable state
    SimDisk  env.Disk over it, for one run of a member

A write is durable once its file is synced, and a name once its directory is synced. After a power loss, any part of the
unsynced data may remain: nothing, everything, a prefix, or any subset of its sectors. If only the process exits, the
operating system keeps all of it.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from sim.loop import Dead

if TYPE_CHECKING:
    import random

    from sim.loop import Process

SECTOR: Final = 512


# Kinds of unsynced changes.
WRITE: Final = 0
TRUNCATE: Final = 1
ALLOCATE: Final = 2


class File:
    """A file's cached content, its durable content, and the unsynced changes between them."""

    __slots__ = ("allocated", "content", "length", "lock_owner", "platter", "platter_length", "unsynced")

    def __init__(self) -> None:
        self.content = bytearray()  # zeros follow its end, up to `length`
        self.length = 0
        self.allocated = 0  # a full disk accepts writes up to here
        self.platter = bytearray()  # the durable content
        self.platter_length = 0
        self.unsynced: list[tuple[int, int, bytes]] = []  # kind, offset of a write or new length, data
        self.lock_owner: object = None

    def read(self, offset: int, count: int) -> bytes:
        count = max(0, min(count, self.length - offset))
        data = bytes(self.content[offset : offset + count])
        return data if len(data) == count else data + bytes(count - len(data))

    def write(self, offset: int, data: bytes) -> None:
        _patch(self.content, offset, data)
        self.length = max(self.length, offset + len(data))
        self.allocated = max(self.allocated, offset + len(data))
        self.unsynced.append((WRITE, offset, data))

    def truncate(self, length: int) -> None:
        del self.content[length:]
        self.length = length
        self.allocated = min(self.allocated, length)
        self.unsynced.append((TRUNCATE, length, b""))

    def allocate(self, length: int) -> None:
        self.allocated = max(self.allocated, length)
        if length > self.length:
            self.length = length
            self.unsynced.append((ALLOCATE, length, b""))

    def sync(self, count: int | None = None) -> None:
        """Persist the first `count` unsynced changes, or all of them."""
        done = self.unsynced if count is None else self.unsynced[:count]
        for change in done:
            self._settle(change)
        self.unsynced = [] if count is None else self.unsynced[count:]

    def _settle(self, change: tuple[int, int, bytes]) -> None:
        kind, offset, data = change
        if kind == WRITE:
            _patch(self.platter, offset, data)
            self.platter_length = max(self.platter_length, offset + len(data))
        elif kind == TRUNCATE:
            del self.platter[offset:]
            self.platter_length = offset
        else:
            self.platter_length = max(self.platter_length, offset)

    def after_cut(self, rnd: random.Random) -> File:
        """The file as it is found after a power cut."""
        survivors = self.unsynced
        surviving = ("nothing", "everything", "prefix", "any sectors")[rnd.randrange(4)]
        if surviving == "nothing":
            survivors = []
        elif surviving != "everything" and survivors:
            if surviving == "prefix":
                # All changes up to some point, and a part of the one that was then in progress.
                at = rnd.randrange(len(survivors) + 1)
                whole, torn = survivors[:at], survivors[at : at + 1]
                chance = rnd.random()
            else:
                whole, torn = [], survivors
                chance = rnd.choice((0.2, 0.5, 0.9))
            survivors = whole + [part for change in torn for part in _sample_sectors(change, chance, rnd)]
        for change in survivors:
            self._settle(change)
        file = File()
        file.content = bytearray(self.platter)
        file.platter = self.platter
        file.length = file.platter_length = file.allocated = self.platter_length
        return file


def _patch(content: bytearray, offset: int, data: bytes) -> None:
    if offset > len(content):
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


def _sample_sectors(change: tuple[int, int, bytes], chance: float, rnd: random.Random) -> list[tuple[int, int, bytes]]:
    """Select each sector of a write with the given probability."""
    kind, offset, data = change
    if kind != WRITE:
        return [change] if rnd.random() < chance else []
    parts: list[tuple[int, int, bytes]] = []
    at = 0
    while at < len(data):
        end = min(len(data), at + SECTOR - (offset + at) % SECTOR)
        if rnd.random() < chance:
            parts.append((WRITE, offset + at, data[at:end]))
        at = end
    return parts


class Directory:
    """A directory's entries, and each of their states since the last sync."""

    __slots__ = ("history", "names")

    def __init__(self) -> None:
        self.names: dict[str, File | Directory] = {}
        self.history: list[dict[str, File | Directory]] = [{}]

    def changed(self) -> None:
        self.history.append(dict(self.names))

    def sync(self) -> None:
        self.history = [dict(self.names)]

    def after_cut(self, rnd: random.Random, found: dict[int, File]) -> Directory:
        """The directory after a power cut: any of its states since the last sync. `found` collects the new files."""
        directory = Directory()
        for name, node in rnd.choice(self.history).items():
            if isinstance(node, Directory):
                directory.names[name] = node.after_cut(rnd, found)
            else:
                # A file may be found under two names, its old one and its new one.
                if id(node) not in found:
                    found[id(node)] = node.after_cut(rnd)
                directory.names[name] = found[id(node)]
        directory.sync()
        return directory


class Volume:
    """A member's disk and its faults. Times are averages in seconds."""

    def __init__(self) -> None:
        self.root = Directory()
        self.write_s = 0.000_02
        self.sync_s = 0.000_2
        self.stalled_until = 0.0  # no sync ends before this time
        self.is_full = False
        self.lies = False  # acknowledges syncs that it has not performed
        self.short_writes = 0.0  # the probability of a short write
        # The next operation of this kind, on a path that holds this text, fails with this error.
        self.failure: tuple[str, str, int] | None = None
        self.failed = False  # an injected error was raised, so the member may exit
        self.cut_in = 0  # operations until the power fails; 0: never

    def cut(self, rnd: random.Random) -> None:
        """Cut the power: any part of the unsynced data may survive."""
        self.root = self.root.after_cut(rnd, {})
        self.cut_in = 0

    def unlock(self) -> None:
        """Release all locks."""
        pending = [self.root]
        while pending:
            for node in pending.pop().names.values():
                if isinstance(node, Directory):
                    pending.append(node)
                else:
                    node.lock_owner = None

    def stall_s(self, now: float) -> float:
        """How much longer a sync that begins now takes."""
        return max(0.0, self.stalled_until - now)

    def heal(self) -> None:
        """End the disk's faults. `failed` lasts until the next start: a stalled sync reports its error late."""
        self.write_s, self.sync_s = 0.000_02, 0.000_2
        self.stalled_until = 0.0
        self.is_full = False
        self.failure = None
        self.cut_in = 0


class SimMapping:
    """A mapped file, as by mmap: it shows later writes too."""

    def __init__(self, file: File, length: int) -> None:
        self._file = file
        self._length = length or file.length

    def __getitem__(self, index: slice, /) -> bytes:
        start, stop, step = index.indices(self._length)
        return self._file.read(start, stop - start)[::step]

    def __len__(self) -> int:
        return self._length

    def close(self) -> None:
        self._length = 0


class SimDisk:
    """env.Disk over a volume."""

    def __init__(
        self, volume: Volume, process: Process, rnd: random.Random, on_power_cut: Callable[[], None] | None = None
    ) -> None:
        """`on_power_cut` is called when the power fails during an operation."""
        self.volume = volume
        self._process = process
        self._random = rnd
        self._on_power_cut = on_power_cut
        self._open: dict[int, tuple[File | Directory, str]] = {}
        self._positions: dict[int, int] = {}
        self._next_fd = 100

    # Common handling of every operation.

    def _step(self, operation: str, path: str, seconds: float) -> None:
        """Begin a change, which takes `seconds` on average. Raises: Dead at a crash; OSError for an injected error."""
        if self._process.is_dead:
            raise Dead
        volume = self.volume
        if operation == "sync":
            self._process.spend(volume.stall_s(self._process.now))
        if seconds:
            self._process.spend(seconds * self._random.expovariate(1.0))
        if volume.cut_in:
            volume.cut_in -= 1
            if not volume.cut_in:
                if self._on_power_cut is not None:
                    self._on_power_cut()
                raise Dead
        failure = volume.failure
        if failure is None:
            return
        failing_operation, path_part, code = failure
        if failing_operation == operation and path_part in path:
            volume.failure = None
            volume.failed = True
            raise OSError(code, os.strerror(code), path)

    def _require_space(self, file: File, end: int, path: str) -> None:
        if self.volume.is_full and end > file.allocated:
            self.volume.failed = True
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)

    def _parent_and_name(self, path: str) -> tuple[Directory, str]:
        """The directory that `path` is in, and its name there."""
        *parents, name = [part for part in path.split("/") if part]
        directory = self.volume.root
        for parent in parents:
            node = directory.names.get(parent)
            if not isinstance(node, Directory):
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            directory = node
        return directory, name

    def _node(self, path: str) -> File | Directory | None:
        node: File | Directory | None = self.volume.root
        for part in path.split("/"):
            if part:
                node = node.names.get(part) if isinstance(node, Directory) else None
        return node

    def _file(self, fd: int) -> tuple[File, str]:
        if self._process.is_dead:
            raise Dead
        try:
            node, path = self._open[fd]
        except KeyError:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF)) from None
        if isinstance(node, Directory):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
        return node, path

    # Files.

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if self._process.is_dead:
            raise Dead
        node = self._node(path)
        if node is None:
            if not flags & os.O_CREAT:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
            directory, name = self._parent_and_name(path)
            self._step("create", path, 0.0)
            node = directory.names[name] = File()
            directory.changed()
        elif flags & os.O_CREAT and flags & os.O_EXCL:
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)
        elif flags & os.O_TRUNC and isinstance(node, File):
            node.truncate(0)
        self._next_fd += 1
        self._open[self._next_fd] = (node, path)
        self._positions[self._next_fd] = 0
        return self._next_fd

    def close(self, fd: int) -> None:
        if fd not in self._open:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        node, _ = self._open.pop(fd)
        if isinstance(node, File) and node.lock_owner == (self, fd):
            node.lock_owner = None

    def read(self, fd: int, count: int) -> bytes:
        chunk = self.pread(fd, count, self._positions[fd])
        self._positions[fd] += len(chunk)
        return chunk

    def pread(self, fd: int, count: int, offset: int) -> bytes:
        return self._file(fd)[0].read(offset, count)

    def write(self, fd: int, data: bytes) -> int:
        count = self.pwrite(fd, data, self._positions[fd])
        self._positions[fd] += count
        return count

    def pwrite(self, fd: int, data: bytes, offset: int) -> int:
        file, path = self._file(fd)
        self._step("write", path, self.volume.write_s)
        if self.volume.short_writes and self._random.random() < self.volume.short_writes:
            # Cut at a sector boundary: a process that is killed during a write leaves whole sectors.
            sectors = (offset + len(data) - 1) // SECTOR - offset // SECTOR
            if sectors:
                data = data[: (offset // SECTOR + self._random.randint(1, sectors)) * SECTOR - offset]
        self._require_space(file, offset + len(data), path)
        file.write(offset, bytes(data))
        return len(data)

    def pwritev(self, fd: int, buffers: Sequence[bytes], offset: int) -> int:
        return self.pwrite(fd, b"".join(buffers), offset)

    def fsync(self, fd: int) -> None:
        node, path = self._open[fd]
        if isinstance(node, Directory):
            self._step("sync", path, self.volume.sync_s)
            node.sync()
            return
        file, path = self._file(fd)
        try:
            self._step("sync", path, self.volume.sync_s)
        except OSError:
            # The system counts the pages as clean now, so that no later sync persists them.
            file.unsynced = []
            raise
        if not self.volume.lies:
            file.sync()

    fdatasync = fsync

    def begin_write(self, fd: int, offset: int, count: int) -> None:
        """Do nothing: unsynced writes may survive a power cut anyway."""

    def ftruncate(self, fd: int, length: int) -> None:
        file, path = self._file(fd)
        self._step("truncate", path, self.volume.write_s)
        if length > file.length:
            file.length = length
            file.unsynced.append((ALLOCATE, length, b""))
        else:
            file.truncate(length)

    def fallocate(self, fd: int, offset: int, length: int) -> None:
        file, path = self._file(fd)
        self._step("allocate", path, self.volume.write_s)
        self._require_space(file, offset + length, path)
        file.allocate(offset + length)

    def size(self, fd: int) -> int:
        return self._file(fd)[0].length

    def lock(self, fd: int) -> None:
        file, _ = self._file(fd)
        if file.lock_owner is not None:
            raise BlockingIOError(errno.EWOULDBLOCK, os.strerror(errno.EWOULDBLOCK))
        file.lock_owner = (self, fd)

    def map(self, fd: int, length: int) -> SimMapping:
        return SimMapping(self._file(fd)[0], length)

    # Names.

    def exists(self, path: str) -> bool:
        return self._node(path) is not None

    def is_dir(self, path: str) -> bool:
        return isinstance(self._node(path), Directory)

    def listdir(self, path: str) -> list[str]:
        node = self._node(path)
        if not isinstance(node, Directory):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return sorted(node.names)

    def makedirs(self, path: str, mode: int = 0o700) -> None:
        directory = self.volume.root
        for part in path.split("/"):
            if not part:
                continue
            node = directory.names.get(part)
            if node is None:
                self._step("create", path, 0.0)
                node = directory.names[part] = Directory()
                directory.changed()
            elif isinstance(node, File):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), path)
            directory = node

    def rename(self, old: str, new: str) -> None:
        source, source_name = self._parent_and_name(old)
        target, target_name = self._parent_and_name(new)
        node = source.names.get(source_name)
        if node is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), old)
        existing = target.names.get(target_name)
        if isinstance(existing, Directory) and (isinstance(node, File) or existing.names):
            raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY), new)
        self._step("rename", new, self.volume.write_s)
        del source.names[source_name]
        target.names[target_name] = node
        target.changed()
        if source is not target:
            source.changed()

    def unlink(self, path: str) -> None:
        directory, name = self._parent_and_name(path)
        if name not in directory.names:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        self._step("unlink", path, self.volume.write_s)
        del directory.names[name]
        directory.changed()

    def sync_dir(self, path: str) -> None:
        node = self._node(path)
        if not isinstance(node, Directory):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        self._step("sync", path, self.volume.sync_s)
        if not self.volume.lies:
            node.sync()

    # For the helper that syncs the log.

    def file_of(self, fd: int) -> File:
        return self._file(fd)[0]

    def directory_of(self, fd: int) -> Directory:
        node = self._open[fd][0]
        assert isinstance(node, Directory)
        return node
