"""A data directory that is built under a temporary name and renamed last, so that a failure leaves nothing behind.

The log is renamed before the db: a member with a db and no log would bootstrap a new cluster on old data.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from balsad.server.env.protocols import Disk
from balsad.server.offline.errors import OpsError
from balsad.server.storage.datadir import DataDir


@dataclass(frozen=True, slots=True)
class UnpublishedDir:
    """The temporary paths of the parts, before they are renamed."""

    snap: str
    db: str
    wal: str


@contextmanager
def unpublished_dir(disk: Disk, target: DataDir) -> Iterator[UnpublishedDir]:
    """Directories to fill, which are published at the end of the block.

    Raises: OSError; OpsError if an earlier attempt left such directories behind.
    """
    member = f"{target.member}.tmp"
    has_own_wal = os.path.abspath(target.wal) != os.path.abspath(DataDir(target.path).wal)
    staging = UnpublishedDir(
        f"{member}/snap", f"{member}/snap/db", f"{target.wal}.aside" if has_own_wal else f"{member}/wal"
    )
    if disk.exists(member) or disk.exists(staging.wal):
        raise OpsError(f"{member} is left over from an earlier attempt: check its contents and move it elsewhere")
    above_wal = os.path.dirname(os.path.abspath(target.wal))
    starts = [target.path, above_wal] if has_own_wal else [target.path]
    created = {path for start in starts for path in _missing(disk, os.path.abspath(start))}
    try:
        for path in (staging.snap, *starts):
            disk.makedirs(path)
        yield staging
        disk.sync_dir(staging.snap)
        disk.sync_dir(member)
        if has_own_wal:
            disk.rename(staging.wal, target.wal)
            disk.sync_dir(above_wal)
        if disk.exists(target.member):
            os.rmdir(target.member)  # an empty one
        disk.rename(member, target.member)
        disk.sync_dir(target.path)
        disk.sync_dir(os.path.dirname(os.path.abspath(target.path)))
    except BaseException:
        import shutil  # off the critical path unless something fails

        # Remove only what was created here.
        for path in (member, staging.wal, f"{staging.wal}.tmp"):
            shutil.rmtree(path, ignore_errors=True)
        for path in sorted(created, key=len, reverse=True):
            with suppress(OSError):
                os.rmdir(path)  # only if it is empty
        raise


def _missing(disk: Disk, path: str) -> list[str]:
    """The directory and those of its ancestors that do not exist."""
    return [] if disk.exists(path) else [path, *_missing(disk, os.path.dirname(path))]
