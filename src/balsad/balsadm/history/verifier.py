"""The checks that every source of a restore or rollback passes before a member is stopped or a key is written.

    verify_source    checksum -> page structure -> an embedded member starts on a copy
    prepared_source  the same, then a compacted and defragmented copy that must fit the quota

Both take a plain db file: `snapshot_file.opened_snapshot` unpacks, and `history.sources` assembles backups.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.snapshot_file import check_hash
from balsad.errors import RequestError
from balsad.server.config import StartError
from balsad.server.env.real import UnsyncedDisk
from balsad.server.offline.errors import OpsError
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import StorageError

MEMBER_ERRORS: Final = (OpsError, StorageError, StartError, RequestError, ValueError)
"""How restoring or starting an embedded member fails on invalid data."""
_SECTOR_BYTES: Final = 512


def verify_source(path: str, name: str) -> None:
    """Check a db file; `name` is what the user called it. Raises Problem."""
    with _refusing(name), scratch_dir(os.environ, "restores") as scratch:
        check_hash(path, name)
        require_space(scratch, os.path.getsize(path))
        data_dir = os.path.join(scratch, "data")
        restore_single_member(path, data_dir)
        run_member(data_dir)


@contextmanager
def prepared_source(path: str, name: str, quota_bytes: int = 0) -> Iterator[str]:
    """A verified copy without history or free pages, for a new cluster. `quota_bytes` is 0 if unknown.

    A new cluster marks all old revisions as compacted, so the history would only take up its quota. Raises Problem.
    """
    from balsad.server.offline.shrink import shrink

    verify_source(path, name)
    with scratch_dir(os.environ, "restores") as scratch:
        copy, size = os.path.join(scratch, "source.db"), os.path.getsize(path)
        require_space(scratch, 2 * size)
        shutil.copyfile(path, copy)
        os.truncate(copy, size - size % _SECTOR_BYTES)  # without the checksum
        with _refusing(name):
            shrink(copy)
        if 0 < quota_bytes <= os.path.getsize(copy):
            sizes = {"size": humanize_bytes(os.path.getsize(copy)), "quota": humanize_bytes(quota_bytes)}
            raise Problem("source-over-quota", code=REFUSED, name=name, **sizes)
        yield copy


def restore_single_member(path: str, data_dir: str) -> None:
    """Check all pages of a db file and make a scratch data dir of it. Raises OpsError."""
    options = RestoreOptions(snapshot_path=path, data_dir=data_dir, skip_hash_check=True)
    snapshot_restore(options, disk=UnsyncedDisk())


def run_member(data_dir: str) -> None:
    """Start an embedded member, let it apply its whole log, and stop it. Raises one of MEMBER_ERRORS."""
    from balsad.server.embed import open_member

    async def start_and_stop() -> None:
        # It is ready once an entry of its own is applied, which follows all others.
        async with open_member(data_dir):
            pass

    logging.getLogger("balsad").addHandler(logging.NullHandler())
    asyncio.run(start_and_stop())


@contextmanager
def _refusing(name: str) -> Iterator[None]:
    try:
        yield
    except MEMBER_ERRORS as error:
        reason = " ".join(str(error).splitlines()[:2])
        raise Problem("does-not-restore", code=REFUSED, member=name, reason=reason) from error
    except Problem as problem:
        problem.code = REFUSED
        raise
