"""The simulated counterpart of the WAL sync helper process.

The WAL starts one operation at a time (`sync`, `cut` or `nudge`), and later collects it with `result`:

    _begin --its simulated delay--> _at_end: takes effect --> _notify: FILENO is readable --> the WAL calls `result`

If the WAL calls `result` earlier, the process blocks for the rest of the delay. A volume that `lies` acknowledges syncs
without making anything durable.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.server.storage.errors import StorageError
from sim.loop import Dead

if TYPE_CHECKING:
    import random

    from sim.disk import File, SimDisk
    from sim.loop import Process

# A descriptor of no real file: the process only polls it.
FILENO = 7


class SimWaiter:
    """A simulated `storage.wal` Waiter. Each operation takes effect after its delay, unless the process exits first."""

    pid = 0

    def __init__(self, disk: SimDisk, process: Process, rnd: random.Random) -> None:
        self._disk = disk
        self._process = process
        self._random = rnd
        self._file: File | None = None  # the current WAL segment
        # The last operation: when it ends, how long it takes, its effect until that has happened, and its error.
        self._ends = 0.0
        self._seconds = 0.0
        self._work: Callable[[], None] | None = None
        self._failed = ""
        self._responded = False  # it has ended, and `result` was not called yet
        self._closed = False

    def fileno(self) -> int:
        return FILENO

    def is_gone(self) -> bool:
        return False

    def use(self, fd: int) -> None:
        """Make the file `fd` the segment that `sync` syncs."""
        self._file = self._disk.file_of(fd)

    def sync(self) -> None:
        """Start a sync. It covers only the writes made so far, not those that follow during its delay."""
        file = self._file
        assert file is not None
        count = len(file.unsynced)
        self._begin(lambda: self._sync(file, count), syncs=1)

    def cut(self, fd: int, directory_fd: int, old_path: str, new_path: str) -> None:
        """Switch to the segment `fd`: sync both segments, rename the new one, and sync the directory."""
        old, new = self._file, self._disk.file_of(fd)
        directory = self._disk.directory_of(directory_fd)
        assert old is not None
        old_count, new_count = len(old.unsynced), len(new.unsynced)

        def work() -> None:
            self._sync(old, old_count)
            self._sync(new, new_count)
            self._disk.rename(old_path, new_path)
            if not self._disk.volume.lies:
                directory.sync()
            self._file = new

        self._begin(work, syncs=3)

    def _sync(self, file: File, count: int) -> None:
        """Make the first `count` unsynced changes of a file durable."""
        if not self._disk.volume.lies:
            file.sync(count)

    def nudge(self) -> None:
        """Start an operation that does nothing, so that the descriptor becomes readable again."""
        self._begin(lambda: None, syncs=0)

    def _begin(self, work: Callable[[], None], syncs: int) -> None:
        """Schedule `work` after the time that `syncs` syncs take. It fails instead if the volume is to fail a sync."""
        volume, process = self._disk.volume, self._process
        self._seconds = sum(volume.sync_s * self._random.expovariate(1.0) for _ in range(syncs))
        if syncs:
            self._seconds += volume.stall_s(process.now)
        self._ends = process.now + self._seconds + 0.000_05  # even a nudge takes some time
        self._work = work
        self._failed = ""
        failure = volume.failure  # an injected fault, which strikes once; its first item is the kind of operation
        if failure is not None and failure[0] == "sync" and syncs:
            volume.failure = None
            volume.failed = True
            self._failed = "fdatasync: input/output error"
        process.timeline.at(self._ends, self._at_end, work)

    def _at_end(self, work: Callable[[], None]) -> None:
        """Complete the operation at its due time, unless the process has died or `result` has already completed it."""
        process = self._process
        if process.is_dead or self._closed or self._work is not work:
            return
        self._do()
        if process.is_dead:
            return
        self._responded = True
        # Notify in the process's own turn, as a callback of its event loop.
        process.timeline.put(self._ends, process, self._notify, (), None)

    def _notify(self) -> None:
        if self._responded:
            self._process.make_readable(FILENO)

    def _do(self) -> None:
        """Perform the pending work once, unless it is to fail."""
        work, self._work = self._work, None
        if work is not None and not self._failed:
            try:
                work()
            except OSError as error:
                self._failed = str(error.strerror).lower()
            except Dead:  # the simulated process was killed during the work
                pass

    def result(self, path: str) -> float:
        """Wait for the last operation; returns its duration in seconds. Raises: StorageError."""
        process = self._process
        if self._work is not None:
            process.spend(max(0.0, self._ends - process.now))
            self._do()
        self._responded = False
        if self._failed:
            raise StorageError(path, self._failed)
        return self._seconds

    def close(self) -> None:
        self._closed = True
