"""This machine's record of the repairs that `recover` has run in vain, so that none is advised as if it were new.

    STATE_DIR/failed/KEY    an empty file, whose modification time is that of the failure

KEY is a digest of the cluster's title and the action. A record counts only for an hour: the operator may have
corrected a cause that no survey can see.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.files import remove_file, replace_file
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir, state_root

_DIRECTORY: Final = "failed"
_COUNTS_FOR_S: Final = 3600


def read_failures() -> dict[str, float]:
    """Return the time of each recent failure, by its key."""
    times: dict[str, float] = {}
    with suppress(OSError), os.scandir(os.path.join(state_root(os.environ), _DIRECTORY)) as entries:
        times = {entry.name: entry.stat().st_mtime for entry in entries}
    return {key: at for key, at in times.items() if time.time() - at < _COUNTS_FOR_S}


def record_failure(key: str) -> None:
    with suppress(Problem, OSError):  # the repair's own failure is what must be reported
        replace_file(os.path.join(state_dir(os.environ, _DIRECTORY), key), b"")


def forget_failures(keys: Iterable[str]) -> None:
    for key in keys:
        with suppress(OSError):
            remove_file(os.path.join(state_root(os.environ), _DIRECTORY, key))
