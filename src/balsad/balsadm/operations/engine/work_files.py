"""Checks the files beside a journal. They are synced, but disks fail, and earlier releases did not sync them."""

from __future__ import annotations

import gzip
import os
import tarfile
import zlib
from typing import Any, Final

from balsad.balsadm.hosts.staging import LocalCopyDamaged
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.output.reporter import Reporter

_SECTOR_BYTES: Final = 512
_SNAPSHOT_HASH_BYTES: Final = 32
_TAR_END: Final = bytes(2 * tarfile.BLOCKSIZE)
"""The two blocks of zeros that end a tar archive."""


def is_whole_archive(path: str) -> bool:
    """Whether a .tar or a .tar.gz file can be read to its end."""
    try:
        with tarfile.open(path, "r:gz" if path.endswith(".gz") else "r:") as archive:
            file = archive.fileobj
            if not archive.getmembers():
                return False
            # `offset` is now behind the last member. An archive that is cut between two members lacks only the end
            # mark.
            file.seek(archive.offset)
            return file.read(-1).startswith(_TAR_END)
    except (FileNotFoundError, EOFError, tarfile.TarError, gzip.BadGzipFile, zlib.error):
        return False


def require_whole_archive(path: str) -> str:
    """Return the path. Raises LocalCopyDamaged."""
    if not is_whole_archive(path):
        raise LocalCopyDamaged("local-copy-damaged", path=path)
    return path


def check_backups(output: Reporter, operation: Operation[Any]) -> None:
    """Refuse to begin the changes for which a lost backup was saved. Once they have begun, they must be finished."""
    journal, steps = operation.journal, operation.steps()
    for number, step in enumerate(steps, 1):
        # `saves` is the path of the snapshot that a step saves, if any. `steps[number:]` are the steps after it.
        is_saved = step.saves and (step.id in journal.done or os.path.exists(step.saves))
        if is_saved and not _is_whole_snapshot(step.saves):
            if not any(later.id in journal.begun for later in steps[number:]):
                raise LocalCopyDamaged("local-copy-damaged", path=step.saves)
            output.add_note("recover.backup-lost", path=step.saves)


def _is_whole_snapshot(path: str) -> bool:
    """Whether a snapshot has its last part, the hash that follows its pages."""
    return os.path.exists(path) and os.path.getsize(path) % _SECTOR_BYTES == _SNAPSHOT_HASH_BYTES
