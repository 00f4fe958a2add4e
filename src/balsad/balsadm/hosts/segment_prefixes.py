"""The beginning of the WAL segment that was last fetched from each member, until the command ends.

A WAL only grows, so the next transfer can skip these bytes. It does so only if the host finds the same checksum.
The local file stays open, and so outlives the temporary directory into which it was fetched.
"""

from __future__ import annotations

import hashlib
import io
import os
import weakref
from typing import IO, Any, Final

from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.connection import BLOCK_BYTES

_ALIGNMENT_BYTES: Final = 8192
"""The block size in `print_used_part`."""


class SegmentPrefix:
    """It has whole blocks, and ends before the last one that is not zero, which the member may still extend."""

    def __init__(self, name: str, path: str, used_bytes: int) -> None:
        self.name = name
        self._descriptor = os.open(path, os.O_RDONLY)
        weakref.finalize(self, os.close, self._descriptor)
        written = 0
        for start in reversed(range(0, used_bytes, BLOCK_BYTES)):
            if block := os.pread(self._descriptor, BLOCK_BYTES, start).rstrip(b"\0"):
                written = start + len(block)
                break
        self.size_bytes = written - written % _ALIGNMENT_BYTES

    def read(self, count: int, offset: int) -> bytes:
        return os.pread(self._descriptor, min(count, self.size_bytes - offset), offset)

    @property
    def checksum(self) -> str:
        """MD5, which nearly every host can compute. It detects another file, not an attack."""
        digest = hashlib.md5(usedforsecurity=False)
        for offset in range(0, self.size_bytes, BLOCK_BYTES):
            digest.update(self.read(BLOCK_BYTES, offset))
        return digest.hexdigest()

    def followed_by(self, rest: IO[bytes]) -> IO[bytes]:
        return io.BufferedReader(_Joined(self, rest))


class _Joined(io.RawIOBase):
    def __init__(self, prefix: SegmentPrefix, rest: IO[bytes]) -> None:
        self._prefix, self._rest, self._offset = prefix, rest, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._prefix.read(len(buffer), self._offset)
        self._offset += len(data)
        data = data or self._rest.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)


_prefixes: Final[dict[tuple[str, str], SegmentPrefix]] = {}
"""By ssh destination and WAL directory."""


def keep_prefix(destination: str, wal_dir: str, name: str, path: str, used_bytes: int) -> None:
    """Keep the segment that was fetched to `path`, in place of an earlier one. Raises OSError."""
    if not _prefixes:
        ATTENDANCE.at_end(_prefixes.clear)
    _prefixes[destination, wal_dir] = SegmentPrefix(name, path, used_bytes)


def known_prefix(destination: str, wal_dir: str, name: str) -> SegmentPrefix | None:
    prefix = _prefixes.get((destination, wal_dir))
    return prefix if prefix is not None and prefix.name == name and prefix.size_bytes else None
