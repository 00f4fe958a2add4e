"""The sync latency of a directory under the WAL's pattern: small appends to a preallocated file, each with fdatasync.

The sizes and the limit are those of the fio test that etcd's documentation links to. The file is unlinked before it
is written, so that an interruption leaves nothing behind.
"""

from __future__ import annotations

import math
import os
import re
import shlex
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.server.env.portable import reserve, sync_data

BLOCK_BYTES: Final = 2300
FILE_BYTES: Final = 22 << 20
P99_S_MAX: Final = 0.01
DURATION_S_MIN: Final = 100 * P99_S_MAX
"""A 99th percentile needs 100 syncs."""
_BLOCKS: Final = FILE_BYTES // BLOCK_BYTES
_FREE_BYTES_MIN: Final = FILE_BYTES + (64 << 20)
"""A running member must still be able to allocate its next WAL segment."""
# Hosts need neither Python nor fio. The time that GNU dd reports includes its fdatasync, but not its own start.
_DD: Final = """set -e
export LC_ALL=C
file=$(mktemp {directory}/.check-disk.XXXXXX)
exec 3> "$file"
rm "$file"
fallocate -l {file_bytes} /proc/self/fd/3 || truncate -s {file_bytes} /proc/self/fd/3
dd if=/dev/null conv=fsync >&3
IFS=. read -r started _ < /proc/uptime
now=$started count=0
while [ $count -lt {blocks} ] && [ $((now - started)) -le {seconds} ]; do
    dd if=/dev/urandom bs={block_bytes} count=1 conv=fdatasync 2>&1 >&3 || {{ echo 'dd failed' >&2; exit 1; }}
    count=$((count + 1))
    IFS=. read -r now _ < /proc/uptime
done
"""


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
    exists = Probe(machine).ask(f"section wal; [ -d {shlex.quote(path)} ] && echo yes").text("wal")
    return path if exists else data_dir


def is_in_memory(machine: Machine, directory: str) -> bool:
    """Raises Problem."""
    return Probe(machine).ask(f"section type; stat -f -c %T {shlex.quote(directory)}").text("type") in (
        "tmpfs",
        "ramfs",
    )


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
    quoted = shlex.quote(directory)
    probe = Probe(machine).ask(
        f"section dd; dd --version; section free; df -Pk {quoted} | awk 'NR == 2 {{ print $4 }}'"
    )
    unsupported = Problem("check-disk-dd", code=REFUSED, host=machine.place, quoted=quoted)
    if "coreutils" not in probe.text("dd"):
        raise unsupported
    if probe.text("free").isdigit():  # otherwise the directory is missing, which the script reports
        _require_space(machine, directory, int(probe.text("free")) << 10)
    sizes = {"file_bytes": FILE_BYTES, "block_bytes": BLOCK_BYTES, "blocks": _BLOCKS}
    output = machine.run(_DD.format(directory=quoted, seconds=int(duration_s), **sizes))
    seconds = sorted(map(float, re.findall(r"copied, ([0-9.e-]+) s", output)))
    if not seconds:
        raise unsupported
    return SyncTimes(seconds)


def _require_space(machine: Machine, directory: str, free_bytes: int) -> None:
    if free_bytes < _FREE_BYTES_MIN:
        sizes = {"free": humanize_bytes(free_bytes), "needed": humanize_bytes(_FREE_BYTES_MIN)}
        raise Problem("check-disk-space", code=REFUSED, host=machine.place, path=directory, **sizes)
