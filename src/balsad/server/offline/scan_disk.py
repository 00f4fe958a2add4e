"""Disks for tools that pass over a large db file, without keeping it in memory and without copying it.

ScanDisk          reads with pread: the pages of a memory map would count as the process's memory
ScratchDisk       the same without syncs
CopyOnWriteDisk   shows a db file at a second path, where it can be changed; only the changes take up space

    source   | 0 | 1 | 2 | 3 |           is never written
    path     | 0'|   |   | 3'| 4 |       a sparse file
    read     | 0'| 1 | 2 | 3'| 4 |
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from balsad.server.env.protocols import Mapping
from balsad.server.env.real import RealDisk, UnsyncedDisk

SECTOR_BYTES: Final = 512
"""A db is a whole number of them, so anything after the last one is a snapshot's checksum."""
_COPY_BYTES: Final = 1 << 20
_REGION_BITS: Final = 18
"""A region is 256 KiB of a file: the unit in which progress is counted and changes are noted."""


class FileSlices:
    """A Mapping that reads exactly the requested bytes. `read` takes a count and an offset."""

    __slots__ = ("_length", "_read")

    def __init__(self, read: Callable[[int, int], bytes], length: int) -> None:
        self._read = read
        self._length = length

    def __getitem__(self, index: slice, /) -> bytes:
        start, stop, step = index.indices(self._length)
        return self._read(stop - start, start)[::step] if stop > start else b""

    def __len__(self) -> int:
        return self._length

    def close(self) -> None:
        """The file belongs to the caller."""


class _SourceSlices(FileSlices):
    """The Mapping of a `CopyOnWriteDisk`. A start reads the head of every row, mostly from the source."""

    __slots__ = ("_changed_regions", "_fd", "_region")

    def __init__(self, read: Callable[[int, int], bytes], length: int, fd: int, changed_regions: set[int]) -> None:
        super().__init__(read, length)
        self._fd = fd
        self._changed_regions = changed_regions
        self._region = -1
        """The region of the last read, which `read` has counted as progress."""

    def __getitem__(self, index: slice, /) -> bytes:
        start, stop, step = index.indices(self._length)
        if stop <= start:
            return b""
        region = start >> _REGION_BITS
        # A read within the same, unchanged region needs neither a progress report nor a search for changes.
        is_in_last_region = region == self._region == stop >> _REGION_BITS
        if is_in_last_region and step == 1 and region not in self._changed_regions:
            return os.pread(self._fd, stop - start, start)
        self._region = region
        return self._read(stop - start, start)[::step]


class ReadCounter:
    """Reports each region of a file when it is first read, so that one pass adds up to the size of the file.

    `advance` gets the number of newly read bytes. Its default, `int`, ignores them.
    """

    def __init__(self, advance: Callable[[int], object] = int) -> None:
        self.restart(advance)

    def restart(self, advance: Callable[[int], object]) -> None:
        self._advance = advance
        self._seen: set[int] = set()

    def read(self, fd: int, count: int, offset: int) -> bytes:
        if (offset + count - 1) >> _REGION_BITS not in self._seen:
            regions = range(offset >> _REGION_BITS, ((offset + count - 1) >> _REGION_BITS) + 1)
            new = set(regions) - self._seen
            self._seen |= new
            self._advance(len(new) << _REGION_BITS)
        return os.pread(fd, count, offset)


class ScanDisk(RealDisk):
    def __init__(self, advance: Callable[[int], object] = int) -> None:
        self.reads = ReadCounter(advance)

    def pread(self, fd: int, count: int, offset: int, /) -> bytes:
        return self.reads.read(fd, count, offset)

    def map(self, fd: int, length: int) -> Mapping:
        return FileSlices(partial(self.reads.read, fd), length)


class ScratchDisk(ScanDisk, UnsyncedDisk):
    """For temporary files."""

    def fallocate(self, fd: int, offset: int, length: int) -> None:
        """Leave a hole. A temporary log gets only a few entries, so reserving its 64 MB would waste time."""
        os.ftruncate(fd, max(os.fstat(fd).st_size, offset + length))


class CopyOnWriteDisk(ScratchDisk):
    """`path` is created. All other files are ordinary ones. All methods raise OSError."""

    def __init__(self, source: str, path: str) -> None:
        super().__init__()
        self.source, self.path = source, path
        self._source_fd = os.open(source, os.O_RDONLY)
        try:
            self._changes_fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError:
            os.close(self._source_fd)
            raise
        self._written = bytearray(os.fstat(self._source_fd).st_size // SECTOR_BYTES)
        """1 for each sector of the source that has been replaced."""
        self._changed_regions = set[int]()
        """The regions that were written, or that reach beyond the source."""
        self._open_fds = {self._changes_fd}
        """The descriptors that refer to `path`. Reads and writes through any other are ordinary ones."""
        os.ftruncate(self._changes_fd, len(self._written) * SECTOR_BYTES)

    def __enter__(self) -> CopyOnWriteDisk:
        return self

    def __exit__(self, *_exc: object) -> None:
        os.close(self._source_fd)
        os.close(self._changes_fd)

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        fd = super().open(path, flags, mode)
        if os.path.sameopenfile(fd, self._changes_fd):
            self._open_fds.add(fd)
        return fd

    def close(self, fd: int, /) -> None:
        self._open_fds.discard(fd)
        os.close(fd)

    def pread(self, fd: int, count: int, offset: int, /) -> bytes:
        return self.read_changed(count, offset) if fd in self._open_fds else os.pread(fd, count, offset)

    def pwrite(self, fd: int, data: bytes, offset: int, /) -> int:  # type: ignore[override]
        return self.pwritev(fd, [data], offset)

    def pwritev(self, fd: int, buffers: Sequence[bytes], offset: int) -> int:
        count = os.pwritev(fd, buffers, offset)
        if fd in self._open_fds:
            assert not offset % SECTOR_BYTES, "a db is written in pages"
            sectors = range(offset // SECTOR_BYTES, min((offset + count) // SECTOR_BYTES, len(self._written)))
            self._changed_regions.update(range(offset >> _REGION_BITS, ((offset + count) >> _REGION_BITS) + 1))
            if sectors:
                self._written[sectors.start : sectors.stop] = b"\1" * len(sectors)
        return count

    def map(self, fd: int, length: int) -> Mapping:
        if fd not in self._open_fds:
            return super().map(fd, length)
        source_end = len(self._written) * SECTOR_BYTES
        self._changed_regions.update(range(source_end >> _REGION_BITS, (length >> _REGION_BITS) + 1))
        return _SourceSlices(self.read_changed, length, self._source_fd, self._changed_regions)

    def replace_head(self, data: bytes) -> None:
        """Overwrite the first bytes of `path`, which must be whole sectors."""
        self.pwrite(self._changes_fd, data, 0)

    def is_unchanged(self, offset: int) -> bool:
        """Whether the byte at this offset is still the source's."""
        return offset // SECTOR_BYTES < len(self._written) and not self._written[offset // SECTOR_BYTES]

    def save(self, target: str, *, moves_source: bool = False) -> None:
        """Make an ordinary file of `path`. `moves_source` saves the copy: the source becomes that file."""
        import shutil  # `etcdutl snapshot restore` imports this module, and does not need it

        if not os.path.samestat(os.stat(self.path), os.fstat(self._changes_fd)):
            shutil.move(self.path, target)  # a defragmentation has replaced it
            return
        size = os.fstat(self._changes_fd).st_size
        if moves_source:
            shutil.move(self.source, target)
        with open(os.open(target, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            for is_changed, start, end in self._extents(0, size):
                if is_changed or not moves_source:
                    file.seek(start)
                    for offset in range(start, end, _COPY_BYTES):
                        file.write(self.read_changed(min(_COPY_BYTES, end - offset), offset))
            file.truncate(size)

    def changed_extents(self, size: int) -> list[tuple[int, int]]:
        """The ranges of bytes, up to `size`, in which `path` may differ from the source."""
        return [(start, end) for is_changed, start, end in self._extents(0, size) if is_changed]

    def read_changed(self, count: int, offset: int) -> bytes:
        """Read from `path`: the source with the changes."""
        written, last = self._written, (offset + count - 1) // SECTOR_BYTES
        if last < len(written) and written.find(1, offset // SECTOR_BYTES, last + 1) < 0:
            return self.reads.read(self._source_fd, count, offset)
        return b"".join(
            os.pread(self._changes_fd, end - start, start)
            if is_changed
            else self.reads.read(self._source_fd, end - start, start)
            for is_changed, start, end in self._extents(offset, offset + count)
        )

    def _extents(self, start: int, end: int) -> Iterator[tuple[bool, int, int]]:
        """A range of bytes in parts, each with whether it is in the file of changes."""
        written, last = self._written, -(-end // SECTOR_BYTES)
        while start < end:
            is_changed = not self.is_unchanged(start)
            following = written.find(0 if is_changed else 1, start // SECTOR_BYTES, last)
            if following < 0:
                following = last if is_changed else len(written)
            stop = min(end, following * SECTOR_BYTES)
            yield is_changed, start, stop
            start = stop
