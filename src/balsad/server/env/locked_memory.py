"""Memory that is never swapped out, for `--memory-mlock`."""

from __future__ import annotations

import ctypes
import errno
import os
import resource
from pathlib import Path
from typing import Final

_MCL_CURRENT: Final = 1
_MCL_FUTURE: Final = 2
_MCL_ONFAULT: Final = 4
"""Lock pages when they are used: most of a thread's stack never is."""
_CAP_IPC_LOCK: Final = 1 << 14


def lock_memory() -> None:
    """Keep all memory of this process in RAM, now and later. Raises: OSError.

    Fails if the process has a locked-memory limit, even if it has not reached it: later allocations would fail.
    """
    _, hard_limit = resource.getrlimit(resource.RLIMIT_MEMLOCK)
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (hard_limit, hard_limit))
    if hard_limit != resource.RLIM_INFINITY and not _may_exceed_limit():
        raise OSError(errno.ENOMEM, os.strerror(errno.ENOMEM))
    lock = getattr(ctypes.CDLL(None, use_errno=True), "mlockall", None)
    if lock is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    if lock(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def _may_exceed_limit() -> bool:
    """Whether the process has the capability to exceed the limit, as root usually does."""
    try:
        status = Path("/proc/self/status").read_text("ascii", "replace")
    except OSError:
        return False
    capabilities = [line.split()[1] for line in status.splitlines() if line.startswith("CapEff:")]
    return bool(capabilities) and bool(int(capabilities[0], 16) & _CAP_IPC_LOCK)
