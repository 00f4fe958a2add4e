"""The sync latency of a directory under the WAL's pattern: small appends to a preallocated file, each with fdatasync.

The sizes and the limit are those of the fio test that etcd's documentation links to. The file is unlinked before it
is written, so that an interruption leaves nothing behind.
"""

from __future__ import annotations

import math
import os
import shlex
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.hosts.diagnostics import file_system_type, has_gnu_dd, time_syncs
from balsad.balsadm.hosts.directories import free_bytes
from balsad.balsadm.hosts.files import is_directory
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.base.go.sizes import humanize_bytes
from balsad.server.env.portable import reserve, sync_data

BLOCK_BYTES: Final = 2300
FILE_BYTES: Final = 22 << 20
P99_S_MAX: Final = 0.01
DURATION_S_MIN: Final = 100 * P99_S_MAX
"""A 99th percentile needs 100 syncs."""
_BLOCKS: Final = FILE_BYTES // BLOCK_BYTES
_FREE_BYTES_MIN: Final = FILE_BYTES + (64 << 20)
"""A running member must still be able to allocate its next WAL segment."""


@dataclass(frozen=True, slots=True)
class SyncTimes:
    seconds: Sequence[float]
    """Of each write with its sync, in ascending order."""

    def percentile(self, percent: float) -> float:
        return self.seconds[math.ceil(len(self.seconds) * percent / 100) - 1]

    @property
    def is_fast_enough(self) -> bool:
        return self.percentile(99) <= P99_S_MAX


def wal_directory(machine: Machine, data_dir: str) -> str:
    """It may be a link or a mount point to another disk. `data_dir` if it does not exist yet. Raises Problem."""
    path = f"{data_dir}/member/wal"
    return path if is_directory(machine, path) else data_dir


def is_in_memory(machine: Machine, directory: str) -> bool:
    """Raises Problem."""
    return file_system_type(machine, directory) in ("tmpfs", "ramfs")


def measure(machine: Machine, directory: str, duration_s: float) -> SyncTimes:
    """Ends after `duration_s`, or when the file is full. Raises Problem."""
    if machine.ssh:
        return measure_with_dd(machine, directory, duration_s)
    seconds: list[float] = []
    with os_errors_as("system", code=USAGE, path=directory):
        _require_space(machine, directory, shutil.disk_usage(directory).free)
        with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
            reserve(file.fileno(), 0, FILE_BYTES)
            os.fsync(file.fileno())
            deadline = time.monotonic() + duration_s
            while not seconds or (len(seconds) < _BLOCKS and time.monotonic() < deadline):
                block, started = os.urandom(BLOCK_BYTES), time.perf_counter()
                file.write(block)
                sync_data(file.fileno())
                seconds.append(time.perf_counter() - started)
    return SyncTimes(sorted(seconds))


def measure_with_dd(machine: Machine, directory: str, duration_s: float) -> SyncTimes:
    """Raises Problem."""
    unsupported = Problem("check-disk-dd", code=REFUSED, host=machine.place, quoted=shlex.quote(directory))
    if not has_gnu_dd(machine):
        raise unsupported
    if (free := free_bytes(machine, directory)) is not None:
        _require_space(machine, directory, free)
    sizes = {"file_bytes": FILE_BYTES, "block_bytes": BLOCK_BYTES}
    seconds = sorted(time_syncs(machine, directory, seconds=int(duration_s), **sizes))
    if not seconds:
        raise unsupported
    return SyncTimes(seconds)


def _require_space(machine: Machine, directory: str, free_bytes: int) -> None:
    if free_bytes < _FREE_BYTES_MIN:
        sizes = {"free": humanize_bytes(free_bytes), "needed": humanize_bytes(_FREE_BYTES_MIN)}
        raise Problem("check-disk-space", code=REFUSED, host=machine.place, path=directory, **sizes)
