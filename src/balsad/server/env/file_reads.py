"""A file that does not fit into the page cache, read with pread instead of through a memory map.

For each page fault the kernel reads up to the device's whole read-ahead window, often hundreds of KiB, and evicts as
much. Random reads of a large database then spend their time on pages that are never used. With MADV_RANDOM, scans would
read one page at a time. pread reads ahead only where access is sequential.
"""

from __future__ import annotations

import contextlib
import functools
import mmap
import os
from typing import Final

from balsad.server.env import cgroup
from balsad.server.env.protocols import Mapping

READ_BYTES_MIN: Final = 16 << 10
"""A leaf's size is known only from its first page. Reading more at once saves the second disk access for most."""
_ALWAYS_FITS_BYTES: Final = 64 << 20


def fits_page_cache(size_bytes: int) -> bool:
    """Whether a file takes at most half of the memory that this process may use."""
    return size_bytes <= _ALWAYS_FITS_BYTES or size_bytes <= _usable_memory() // 2


@functools.cache
def _usable_memory() -> int:
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min(physical, cgroup.memory_limit() or physical)


def prefetch(mapping: Mapping, offset: int) -> None:
    """Begin to read a few bytes at `offset`. A later access to them then does not read a whole read-ahead window."""
    if offset >= len(mapping):
        return
    if isinstance(mapping, FileReads):
        mapping.prefetch(offset)
    elif isinstance(mapping, mmap.mmap):
        with contextlib.suppress(OSError):  # only a hint
            mapping.madvise(mmap.MADV_WILLNEED, offset - offset % mmap.PAGESIZE, 2 * mmap.PAGESIZE)


class FileReads:
    """The first `length` bytes of a file, as a Mapping. Like a map, it keeps the file open until it is closed."""

    __slots__ = ("_file", "_length")

    def __init__(self, fd: int, length: int) -> None:
        self._file = open(os.dup(fd), "rb", buffering=0)  # noqa: SIM115 - `close` closes it
        self._length = length

    def __getitem__(self, index: slice, /) -> bytes:
        """Raises: OSError where a map would cause SIGBUS."""
        start, stop, step = index.indices(self._length)
        count = stop - start
        if count <= 0:
            return b""
        fd = self._file.fileno()
        data = os.pread(fd, max(count, READ_BYTES_MIN), start)
        while len(data) < count:
            more = os.pread(fd, count - len(data), start + len(data))
            if not more:
                raise OSError(f"the file was truncated to {start + len(data)} of {self._length} bytes")
            data += more
        return data[:count:step]

    def prefetch(self, offset: int) -> None:
        """Let the kernel read at `offset` in the background, where the system supports that."""
        if hasattr(os, "posix_fadvise"):
            os.posix_fadvise(self._file.fileno(), offset, READ_BYTES_MIN, os.POSIX_FADV_WILLNEED)

    def __len__(self) -> int:
        return self._length

    def close(self) -> None:
        self._file.close()
