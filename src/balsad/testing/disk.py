"""The disk of a member under test: it can be full, and slow."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Sequence
from typing import Any

from balsad.server.env.real import RealDisk

_LOG_ENDINGS = (".wal", ".tmp")  # a WAL segment is a .tmp file until it is used


class FaultyDisk(RealDisk):
    """A `balsad.server.env.protocols.Disk`. Its attributes may be set from any thread.

    is_full: every write fails.
    has_refused: whether a write has failed for that.
    delay_s: how much longer a write to the log takes.
    """

    def __init__(self) -> None:
        self.is_full = False
        self.has_refused = False
        self.delay_s = 0.0
        self._log_files: set[int] = set()

    def open(self, path: str, flags: int, mode: int = 0o600) -> int:
        if flags & os.O_CREAT and not os.path.exists(path):
            self._check(path)
        fd = super().open(path, flags, mode)
        if path.endswith(_LOG_ENDINGS):
            self._log_files.add(fd)
        else:
            self._log_files.discard(fd)  # file descriptors are reused
        return fd

    def write(self, fd: int, data: Any) -> int:
        self._begin_write(fd)
        return os.write(fd, data)

    def pwrite(self, fd: int, data: Any, offset: int) -> int:
        self._begin_write(fd)
        return os.pwrite(fd, data, offset)

    def pwritev(self, fd: int, buffers: Sequence[bytes], offset: int) -> int:
        self._begin_write(fd)
        return super().pwritev(fd, buffers, offset)

    def fallocate(self, fd: int, offset: int, length: int) -> None:
        self._check()
        super().fallocate(fd, offset, length)

    def makedirs(self, path: str, mode: int = 0o700) -> None:
        if not os.path.isdir(path):
            self._check(path)
        super().makedirs(path, mode)

    def _begin_write(self, fd: int) -> None:
        self._check()
        if self.delay_s and fd in self._log_files:
            time.sleep(self.delay_s)

    def _check(self, path: str | None = None) -> None:
        if self.is_full:
            self.has_refused = True
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), path)
