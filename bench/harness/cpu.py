"""CPU time and memory of a process and its descendants, from /proc."""

from __future__ import annotations

import contextlib
import os
import resource
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import TracebackType

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_MEMORY_INTERVAL_S = 0.1


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat after the name: state, parent, ..."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def process_tree(pid: int) -> list[int]:
    """The process and its running descendants."""
    parents: dict[int, int] = {}
    for name in os.listdir("/proc"):
        if name.isdigit():
            try:
                parents[int(name)] = int(_stat(int(name))[1])
            except OSError:
                continue
    pids = [pid]
    for ancestor in pids:
        pids += [child for child, parent in parents.items() if parent == ancestor]
    return pids


def cpu_seconds(pids: Sequence[int]) -> float:
    """User and system time of these processes and their descendants, including children that have been reaped."""
    seconds = 0.0
    for pid in pids:
        for process_id in process_tree(pid):
            try:
                # The id of the process's CPU clock, as clock_getcpuclockid(3) makes it; /proc counts only hundredths.
                seconds += (
                    time.clock_gettime(~process_id << 3 | 2) + sum(map(int, _stat(process_id)[13:15])) / _TICKS_PER_S
                )
            except OSError:
                continue
    return seconds


def memory_mib(pids: Sequence[int]) -> tuple[float, float]:
    """Memory of the processes and their descendants in MiB: total (RSS) and anonymous."""
    return _summed_memory_mib([process_id for pid in pids for process_id in process_tree(pid)])


def _summed_memory_mib(pids: Sequence[int]) -> tuple[float, float]:
    rss = anonymous = 0
    for pid in pids:
        try:
            lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        except OSError:
            continue
        fields = dict(line.split(":", 1) for line in lines)
        rss += int(fields.get("VmRSS", "0").split()[0])
        anonymous += int(fields.get("RssAnon", "0").split()[0])
    return rss / 1024, anonymous / 1024


@contextlib.contextmanager
def peak_memory(pids: Sequence[int]) -> Iterator[list[float]]:
    """Sample the anonymous memory of the largest member, in MiB; the list holds the maximum."""
    peak = [0.0]
    trees = [process_tree(pid) for pid in pids]  # listed once: reading all of /proc would disturb the measurement
    finished = threading.Event()

    def sample() -> None:
        while not finished.wait(_MEMORY_INTERVAL_S):
            peak[0] = max(peak[0], *(_summed_memory_mib(tree)[1] for tree in trees))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peak
    finally:
        finished.set()
        thread.join()


def machine_busy_seconds() -> float:
    """CPU seconds used by all processes on this machine since boot."""
    fields = [int(field) for field in Path("/proc/stat").read_text().splitlines()[0].split()[1:]]
    return (sum(fields[:3]) + sum(fields[5:8])) / _TICKS_PER_S


def own_cpu_seconds() -> float:
    """CPU time of this process and of the load generators that it ran and that have ended."""
    return sum(
        usage.ru_utime + usage.ru_stime
        for usage in map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    )


class Meter:
    """CPU time that was used while the meter was open (`with Meter(pids) as meter`), known once it is closed.

    `servers_s` is the CPU time of the given processes, `others_s` that of all processes except those and the benchmark
    itself, and `seconds` the elapsed time.
    """

    def __init__(self, pids: Sequence[int]) -> None:
        self._pids = pids
        self.servers_s = self.others_s = self.seconds = 0.0
        self._before = (0.0, 0.0, 0.0, 0.0)

    def _read(self) -> tuple[float, float, float, float]:
        return cpu_seconds(self._pids), machine_busy_seconds(), own_cpu_seconds(), time.perf_counter()

    def __enter__(self) -> Meter:
        self._before = self._read()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.servers_s, busy, own, self.seconds = (
            after - before for after, before in zip(self._read(), self._before, strict=True)
        )
        self.others_s = max(busy - self.servers_s - own, 0.0)

    @property
    def others(self) -> float:
        """Average number of cores that other processes used."""
        return self.others_s / self.seconds if self.seconds else 0.0
