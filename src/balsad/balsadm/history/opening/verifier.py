"""The checks that every source of a restore or rollback passes before a member is stopped or a key is written.

    verify_source    page structure -> an embedded member starts on it
    compact_source   no history, few free pages, and it must fit the quota

Both take a plain db file whose checksum has been verified: `sources.snapshot_file` provides one. Neither
copies it to work on it: see `CopyOnWriteDisk`.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.output.progress import stage
from balsad.base.go.sizes import humanize_bytes
from balsad.errors import RequestError
from balsad.server.config.server_config import StartError
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.mvcc.store import Store
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError
from balsad.server.offline.restore import trial_member
from balsad.server.offline.scan_disk import CopyOnWriteDisk
from balsad.server.storage.errors import StorageError

MEMBER_ERRORS: Final = (OpsError, StorageError, StartError, RequestError, ValueError)
"""How restoring or starting an embedded member fails on invalid data."""
_HARMLESS_QUOTA_SHARE: Final = 0.75
"""A file below this share of the quota is not rewritten if that would hardly shrink it."""


def verify_source(path: str, name: str) -> None:
    """Check a db file; `name` is what the user called it. Raises Problem."""
    _release(index_source(path, name))


def index_source(path: str, name: str) -> KeyIndex:
    """`verify_source` that returns the member's index, so that `compact_source` need not build another."""
    with _refusing(name), scratch_dir(os.environ, "restores") as scratch, ExitStack() as files:
        require_space(scratch, 0)
        data_dir = os.path.join(scratch, "data")
        with stage("progress.check-pages", os.path.getsize(path)) as advance:
            disk = files.enter_context(trial_member(path, data_dir, check_it=True, advance=advance))
        return _start_and_stop(data_dir, disk, None)


def compact_source(
    path: str, name: str, target: str, quota_bytes: int, *, moves_it: bool, index: KeyIndex | None = None
) -> None:
    """Write a verified db file to `target` without its history. `quota_bytes` is 0 if unknown. Raises Problem, OSError.

    A new cluster marks all old revisions as compacted, so the history would only take up its quota. With `moves_it`,
    `path` is no longer needed. `index` comes from `index_source`, and is used up.
    """
    from balsad.server.offline.shrink import shrink

    size = os.path.getsize(path)
    with (
        scratch_dir(os.environ, "restores") as scratch,
        CopyOnWriteDisk(path, os.path.join(scratch, "db")) as disk,
        ExitStack() as stages,
    ):

        def begin(text_id: str) -> None:
            """End the current progress stage, and count the disk's reads towards a new one."""
            stages.close()
            disk.reads.restart(stages.enter_context(stage(text_id, size)))

        def begin_copy() -> None:
            require_space(scratch, size)
            begin("progress.write")

        require_space(scratch, size)  # for the pages that the compaction changes
        begin("progress.compact")
        with _refusing(name):
            harmless_bytes = int(_HARMLESS_QUOTA_SHARE * quota_bytes)
            shrink(disk.path, disk, harmless_bytes=harmless_bytes, on_rewrite=begin_copy, index=index)
        gc.collect()
        begin("progress.write")
        disk.save(target, moves_source=moves_it)
    trim(target)


def require_quota(path: str, name: str, quota_bytes: int) -> None:
    """Raises Problem if a cluster would be full from its start. `quota_bytes` is 0 if unknown."""
    if 0 < quota_bytes <= os.path.getsize(path):
        sizes = {"size": humanize_bytes(os.path.getsize(path)), "quota": humanize_bytes(quota_bytes)}
        raise Problem("source-over-quota", code=REFUSED, name=name, **sizes)


def trim(path: str) -> None:
    """Remove the space that a db file has reserved after its last page."""
    with open_view(path) as view:
        size = view.high_water * view.page_size
    os.truncate(path, size)


def run_member(data_dir: str, disk: CopyOnWriteDisk, inspect: Callable[[Store], object] | None = None) -> None:
    """Start an embedded member, let it apply its whole log, and stop it. Raises one of MEMBER_ERRORS."""
    _release(_start_and_stop(data_dir, disk, inspect))


def _release(index: KeyIndex) -> None:
    """Free a stopped member before the next one is built. Its keys go first, because collecting them is slow."""
    index.clear()
    gc.collect()


def _start_and_stop(data_dir: str, disk: CopyOnWriteDisk, inspect: Callable[[Store], object] | None) -> KeyIndex:
    from balsad.server.embed import open_member

    indexes: list[KeyIndex] = []

    def keep_index(store: Store) -> None:
        indexes.append(store.index)
        if inspect is not None:
            inspect(store)

    async def run() -> None:
        # It is ready once an entry of its own is applied, which follows all others.
        async with open_member(data_dir, disk=disk, inspect=keep_index):
            pass

    logging.getLogger("balsad").addHandler(logging.NullHandler())
    with stage("progress.load", os.path.getsize(disk.path)) as advance:
        disk.reads.restart(advance)
        asyncio.run(run())
    disk.reads.restart(int)  # `int` serves as a progress callback that does nothing
    return indexes[0]


@contextmanager
def _refusing(name: str) -> Iterator[None]:
    """Make any failure in the block a refusal, because nothing has been changed yet. `name` names the source."""
    try:
        yield
    except MEMBER_ERRORS as error:
        reason = " ".join(str(error).splitlines()[:2])
        raise Problem("does-not-restore", code=REFUSED, member=name, reason=reason) from error
    except Problem as problem:
        problem.code = REFUSED
        raise
