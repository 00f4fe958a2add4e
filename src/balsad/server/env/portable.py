"""Portable wrappers for system calls that are not available on every system.

                       Linux                macOS
    sync_data, sync    fdatasync, fsync     F_FULLFSYNC: there fsync leaves the data in the drive's cache
    reserve            fallocate            zeros, written past the end of the file
    usable_cpus        sched_getaffinity    all processors
    keep_alive         TCP_KEEPIDLE         TCP_KEEPALIVE

The implementations are selected at import time.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable
from functools import cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import socket

_FULL_SYNC: Final = getattr(fcntl, "F_FULLFSYNC", None)
_ZEROS: Final = bytes(1 << 20)


def _sync_fully(fd: int) -> None:
    assert _FULL_SYNC is not None
    try:
        fcntl.fcntl(fd, _FULL_SYNC)
    except OSError:
        # Directories and some file systems do not support this. The fsync that follows reports any disk error.
        os.fsync(fd)


def write_zeros(fd: int, offset: int, length: int) -> None:
    """Extend the file with zeros up to `offset` + `length`; its content stays."""
    at, end = os.fstat(fd).st_size, offset + length
    while at < end:
        at += os.pwrite(fd, _ZEROS[: end - at], at)


sync: Final = os.fsync if _FULL_SYNC is None else _sync_fully
"""Sync a file with its metadata."""
sync_data: Final = getattr(os, "fdatasync", sync) if _FULL_SYNC is None else _sync_fully
"""Sync a file without metadata that reading does not need, such as times."""


@cache
def _fallocate() -> Callable[[int, int, int, int], int] | None:
    """The fallocate system call, or None if it is unavailable. Python provides only posix_fallocate.

    On file systems that cannot preallocate, such as FUSE and some NFS, glibc's posix_fallocate writes a byte into each
    block, which takes a minute for a WAL segment.
    """
    import ctypes  # imported only by WAL writers: the import takes longer than a short command of a tool

    libc = ctypes.CDLL(None, use_errno=True)
    function = getattr(libc, "fallocate64", None) or getattr(libc, "fallocate", None)
    if function is None:
        return None
    function.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)

    def call(fd: int, mode: int, offset: int, length: int) -> int:
        return 0 if function(fd, mode, offset, length) == 0 else ctypes.get_errno()

    return call


def reserve(fd: int, offset: int, length: int) -> None:
    """Reserve space on the disk for later writes. Raises: OSError."""
    call = _fallocate()
    if call is None:
        write_zeros(fd, offset, length)
        return
    error = call(fd, 0, offset, length)
    while error == errno.EINTR:
        error = call(fd, 0, offset, length)
    if error in (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL):
        write_zeros(fd, offset, length)
    elif error:
        raise OSError(error, os.strerror(error))


def usable_cpus() -> int:
    """Number of processors that this process may use."""
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def keep_alive(sock: socket.socket, seconds: int) -> None:
    """Switch on the kernel's probes, which detect that the other machine is down. Raises OSError."""
    import socket  # not for tools that have no connections

    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = getattr(socket, "TCP_KEEPIDLE", getattr(socket, "TCP_KEEPALIVE", None))
    for option in (idle, getattr(socket, "TCP_KEEPINTVL", None)):
        if option is not None:
            sock.setsockopt(socket.IPPROTO_TCP, option, seconds)
