"""Defragmenting the db of a member that is not running: `etcdutl defrag --data-dir`.

Source: etcd etcdutl/etcdutl/defrag_command.go.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from typing import Final

from balsad.base.go.quote import quote_go
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.errors import OpsError
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.errors import DatabaseLockedError
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.defrag import defragment
from balsad.server.storage.errors import StorageError

_REPORT_WAIT_AFTER_S: Final = 1.0
_PAUSE_S: Final = 0.05


def defrag_data_dir(
    data_dir: str,
    *,
    waiting: Callable[[str], None] | None = None,
    lock_wait_s: float | None = None,
    disk: Disk | None = None,
) -> None:
    """Rewrite the db without its free pages; the old file is replaced once the new one is durable.

    If a server holds the lock, wait up to `lock_wait_s` (None: forever, like etcd), calling `waiting` after one second.
    Raises: OpsError.
    """
    disk = real_env().disk if disk is None else disk
    path = DataDir(data_dir).db
    if not disk.exists(path):
        # etcd would make an empty db here.
        raise OpsError(f"open {path}: no such file or directory")
    try:
        with closing(_open_when_unlocked(disk, path, waiting, lock_wait_s)) as backend:
            defragment(backend)
    except StorageError as error:
        raise OpsError(str(error)) from error


def _open_when_unlocked(
    disk: Disk, path: str, waiting: Callable[[str], None] | None, lock_wait_s: float | None
) -> Backend:
    began = time.monotonic()
    while True:
        try:
            return Backend.open(disk, path)
        except DatabaseLockedError:
            waited = time.monotonic() - began
            if lock_wait_s is not None and waited >= lock_wait_s:
                raise
            if waited >= _REPORT_WAIT_AFTER_S and waiting is not None:
                waiting(
                    f"waiting for etcd to close and release its lock on {quote_go(path)}. "
                    "To defrag a running etcd instance, omit --data-dir."
                )
                waiting = None
            time.sleep(_PAUSE_S)
