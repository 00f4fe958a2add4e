"""Repair of a log whose last record was not completely written because of a crash.

Source: etcd server/wal/repair.go.
"""

from __future__ import annotations

import logging
import os
from typing import Final

from balsad.server.env.protocols import Disk
from balsad.server.storage.errors import os_error
from balsad.server.storage.wal.replay import END, Decoder, WalTornError
from balsad.server.storage.wal.segments import list_segments, open_locked, write_all

_CHUNK_BYTES: Final = 1 << 20

log = logging.getLogger(__name__)


def repair(disk: Disk, path: str) -> str | None:
    """Remove a torn last record, after copying the segment to `.broken`.

    Returns the path of the changed segment, None if the log was complete.
    Raises: WalLockedError while another process uses the log, WalError for other errors in it.
    """
    # Like etcd, read only the last segment: its first record has the running checksum.
    segment = list_segments(disk, path)[-1]
    segment.fd = open_locked(disk, segment.path, os.O_RDWR)
    try:
        decoder = Decoder(disk, [segment])
        try:
            while decoder.next() != END:
                pass
        except WalTornError:
            _copy(disk, segment.fd, f"{segment.path}.broken")
            try:
                disk.ftruncate(segment.fd, decoder.offset)
                disk.fsync(segment.fd)
            except OSError as error:
                raise os_error(segment.path, "truncate", error, offset=decoder.offset) from error
            disk.sync_dir(path)
            log.warning(
                "truncated the WAL at an incomplete record",
                extra={"path": segment.path, "offset": decoder.offset, "copy": f"{segment.path}.broken"},
            )
            return segment.path
        return None
    finally:
        disk.close(segment.fd)


def _copy(disk: Disk, source: int, path: str) -> None:
    try:
        target = disk.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            offset = 0
            while chunk := disk.pread(source, _CHUNK_BYTES, offset):
                if chunk.count(0) < len(chunk):  # most of a segment is zeros, which need no space
                    write_all(disk, target, chunk, offset)
                offset += len(chunk)
            disk.ftruncate(target, offset)
            disk.fsync(target)
        finally:
            disk.close(target)
    except OSError as error:
        raise os_error(path, "write", error) from error
