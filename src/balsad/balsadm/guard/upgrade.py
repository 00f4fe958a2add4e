"""Keeping a guard running while its package is upgraded in place.

A guard restarts itself, under the same process ID, once the new version is installed and starts: `UpgradeWatcher`.
"""

from __future__ import annotations

import os
from typing import Final

import balsad
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import CONNECTION, run_balsadm

_DRY_RUN_TIMEOUT_S: Final = 300.0


class UpgradeWatcher:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._running = _installed()

    def is_ready(self) -> bool:
        """Whether another installation has replaced the running one, and works."""
        if _installed() in (None, self._running):
            return False
        try:
            # The new version must accept the cluster file, and must not be half installed.
            arguments = ("guard", "--dry-run")
            result = run_balsadm(self._context, "guard-look", CONNECTION, *arguments, timeout_s=_DRY_RUN_TIMEOUT_S)
        except Problem:
            return False
        return bool(result["code"] == 0)


def _installed() -> tuple[int, int] | None:
    """The inode and modification time of the package's `__init__.py`, which identify an installation; None if gone."""
    try:
        status = os.stat(balsad.__file__)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns
