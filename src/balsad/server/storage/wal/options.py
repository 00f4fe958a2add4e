"""Options of the write-ahead log."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.segments import SEGMENT_BYTES
from balsad.server.storage.wal.waiter import HelperProcess, Waiter, cpu_wait_s

# How to wait for the disk.
AUTO: Final = "auto"  # inline or by a helper process, depending on the disk's speed
INLINE: Final = "inline"
HELPER: Final = "helper"
NO_SYNC: Final = "no-sync"  # not at all: --unsafe-no-fsync


def _ignore(size: int, seconds: float) -> None:
    """Do not measure."""


class WalOptions:
    """Options for writing a log, the same for all its segments."""

    __slots__ = ("clock", "cpu_wait_s", "failed", "make_waiter", "on_sync", "on_write", "segment_bytes", "sync")

    def __init__(
        self,
        *,
        sync: str = AUTO,
        segment_bytes: int = SEGMENT_BYTES,
        on_sync: Callable[[float], None] | None = None,
        on_write: Callable[[int, float], None] = _ignore,
        clock: Callable[[], float] = time.perf_counter,
        make_waiter: Callable[[], Waiter] = HelperProcess,
        failed: Callable[[StorageError], None] | None = None,
        cpu_wait_s: Callable[[int], float] = cpu_wait_s,
    ) -> None:
        """All arguments are stored under their own names:

        sync            how to wait for the disk: one of the four constants above
        segment_bytes   the size of a segment file
        on_sync         gets the seconds of each fdatasync
        on_write        gets the bytes and seconds of each write
        clock           measures those durations
        make_waiter     creates what waits for a sync outside the event loop, by default a helper process
        failed          gets the error of a write or sync that fails after the writer's `save` has returned
        cpu_wait_s      returns the total seconds that a process, by its ID, has waited for a CPU; 0 is this thread
        """
        self.sync = sync
        self.segment_bytes = segment_bytes
        self.on_sync = on_sync
        self.on_write = on_write
        self.clock = clock
        self.make_waiter = make_waiter
        self.failed = failed
        self.cpu_wait_s = cpu_wait_s
