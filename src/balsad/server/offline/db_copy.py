"""Copies a db file while hashing it. It has few imports, so that `restore` can copy while it imports the rest."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable
from queue import Queue
from threading import Thread
from typing import TYPE_CHECKING, Final

from balsad.server.offline.errors import OpsError

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk

_CHUNKS_MAX: Final = 4
"""Chunks that may wait to be hashed."""


def copy_pages(
    disk: Disk, read: Callable[[int, int], bytes], size: int, path: str, chunk_bytes: int = 1 << 20
) -> bytes:
    """Write `size` bytes to `path`, a new file, synced; returns their SHA-256. `read` takes an offset and a count.

    Raises: OSError; OpsError if there are fewer bytes.
    """
    digest = hashlib.sha256()
    chunks: Queue[bytes] = Queue(_CHUNKS_MAX)
    target = disk.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)

    def hash_all() -> None:
        for chunk in iter(chunks.get, b""):
            digest.update(chunk)

    # Hash in a thread: it takes as long as copying, and both release the GIL.
    hasher = Thread(target=hash_all, daemon=True)
    hasher.start()
    try:
        offset = 0
        while offset < size:
            chunk = read(offset, min(chunk_bytes, size - offset))
            if not chunk:
                raise OpsError("read snapshot: the file became shorter while it was read")
            chunks.put(chunk)
            written = disk.pwrite(target, chunk, offset)
            while written < len(chunk):
                written += disk.pwrite(target, chunk[written:], offset + written)
            # The disk writes this while the next bytes are read and hashed.
            disk.begin_write(target, offset, written)
            offset += written
        disk.fsync(target)
    finally:
        chunks.put(b"")
        hasher.join()
        disk.close(target)
    return digest.digest()
