"""Finds where the zeros at the end of a preallocated file begin."""

from __future__ import annotations

import errno
import os
from typing import Final

_BLOCK_BYTES: Final = 1 << 18


def size_without_zeros(fd: int) -> int:
    """The offset after the file's last byte that is not zero. Moves the file position. Raises OSError."""
    end = _start_of_final_hole(fd)
    while end:
        start = max(0, end - _BLOCK_BYTES)
        block = os.pread(fd, end - start, start)
        if block != bytes(len(block)):
            return start + len(block.rstrip(b"\0"))
        end = start
    return 0


def _start_of_final_hole(fd: int) -> int:
    """The file's size unless it is known to end with a hole. Reading a hole would fill the page cache with zeros."""
    size_bytes, offset = os.fstat(fd).st_size, 0
    try:
        while offset < size_bytes:
            offset = os.lseek(fd, os.lseek(fd, offset, os.SEEK_DATA), os.SEEK_HOLE)
    except OSError as error:
        # ENXIO: no data follows. Some releases of ZFS also say that of data that was only just written.
        if error.errno == errno.ENXIO and not any(os.pread(fd, 4096, offset)):
            return offset
    return size_bytes
