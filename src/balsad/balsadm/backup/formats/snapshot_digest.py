"""Both checksums of a snapshot in one pass: the SHA-256 with which it ends, and that of the whole file."""

from __future__ import annotations

import hashlib
from typing import Final

_TRAILER_BYTES: Final = 32
_SECTOR_BYTES: Final = 512


class SnapshotDigest:
    def __init__(self) -> None:
        self._pages = hashlib.sha256()
        self._tail = b""
        """The last bytes are held back until something follows."""
        self._size = 0

    def update(self, piece: bytes) -> None:
        self._size += len(piece)
        if len(piece) < _TRAILER_BYTES:
            piece, self._tail = self._tail + piece, b""
        self._pages.update(self._tail)
        self._pages.update(memoryview(piece)[:-_TRAILER_BYTES])
        self._tail = piece[-_TRAILER_BYTES:]

    @property
    def ends_with_checksum(self) -> bool:
        return self._pages.digest() == self._tail

    @property
    def has_wrong_checksum(self) -> bool:
        """False for a db file of whole pages, which has none."""
        return self._size % _SECTOR_BYTES == _TRAILER_BYTES and not self.ends_with_checksum

    def hexdigest(self) -> str:
        whole = self._pages.copy()
        whole.update(self._tail)
        return whole.hexdigest()
