"""Real memory limits and CPU quotas for servers under test. Each is a new cgroup below this process's own."""

from __future__ import annotations

import contextlib
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.processes.servers import Program
from tests.kit.waiting import wait_for_success

MOUNT = Path("/sys/fs/cgroup")


class MemoryGroup:
    """A cgroup, v1 or v2. Its limit includes the page cache."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._is_v1 = (path / "memory.limit_in_bytes").exists()

    def set_limit(self, limit_bytes: int) -> None:
        (self.path / ("memory.limit_in_bytes" if self._is_v1 else "memory.max")).write_text(str(limit_bytes))

    def confine(self, program: Program) -> Program:
        """The same program, started inside this group."""
        enter = 'echo $$ > "$0" && exec "$@"'
        return Program(program.name, ("sh", "-c", enter, str(self.path / "cgroup.procs"), *program.command))

    @property
    def anonymous_mib(self) -> float:
        return self._counter("memory.stat", "rss" if self._is_v1 else "anon") / (1 << 20)

    @property
    def oom_kills(self) -> int:
        return self._counter("memory.oom_control" if self._is_v1 else "memory.events", "oom_kill")

    def _counter(self, file: str, name: str) -> int:
        return int(dict(line.split() for line in (self.path / file).read_text().splitlines())[name])


def _own_group(controller: str = "memory") -> Path:
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    for _, controllers, group in entries:
        if controller in controllers.split(","):
            return MOUNT / controller / group.lstrip("/")
    return MOUNT / entries[-1][2].lstrip("/")


@contextlib.contextmanager
def memory_group(limit_bytes: int) -> Iterator[MemoryGroup]:
    """Create a group, or skip the test. Its processes must have ended when the block does."""
    with contextlib.ExitStack() as stack:
        try:
            path = Path(tempfile.mkdtemp(prefix="balsad-test-", dir=_own_group()))
            stack.callback(wait_for_success, path.rmdir, (OSError,), f"{path} has no processes")
            group = MemoryGroup(path)
            group.set_limit(limit_bytes)
        except OSError as error:
            pytest.skip(f"cannot create a cgroup with a memory limit: {error}")
        yield group


@contextlib.contextmanager
def cpu_quota(pid: int, cores: float) -> Iterator[None]:
    """Limit a running process during the block, or skip the test."""
    parent = _own_group("cpu")
    with contextlib.ExitStack() as stack:
        try:
            path = Path(tempfile.mkdtemp(prefix="balsad-test-", dir=parent))
            stack.callback(wait_for_success, path.rmdir, (OSError,), f"{path} has no processes")
            quota = path / ("cpu.max" if (path / "cpu.max").exists() else "cpu.cfs_quota_us")
            quota.write_text(str(round(100_000 * cores)))
            (path / "cgroup.procs").write_text(str(pid))
        except OSError as error:
            pytest.skip(f"cannot create a cgroup with a CPU quota: {error}")
        try:
            yield
        finally:
            for process in (path / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (parent / "cgroup.procs").write_text(process)


@contextlib.contextmanager
def peak_memory(groups: list[MemoryGroup]) -> Iterator[list[float]]:
    """Sample and print each group's peak anonymous memory in MiB, and assert that no process is killed for memory."""
    peaks = [0.0] * len(groups)
    finished = threading.Event()

    def sample() -> None:
        while not finished.wait(0.1):
            peaks[:] = [max(peak, group.anonymous_mib) for peak, group in zip(peaks, groups, strict=True)]

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield peaks
    finally:
        finished.set()
        sampler.join()
        print("peak anonymous memory in MiB:", list(map(round, peaks)), flush=True)
        assert [group.oom_kills for group in groups] == [0] * len(groups)
