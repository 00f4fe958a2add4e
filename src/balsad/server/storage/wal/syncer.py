"""Syncs of a log, inline or by the helper process, which is started on demand.

A fast disk is synced *inline*, by the event loop's thread. For a slow one, the *helper* calls fdatasync while the event
loop continues. The helper is a `Waiter`, whose file descriptor becomes readable when it has a response.

    no helper   a slow disk needs one                        -> starting
    starting    it gives its first response                  -> running
    starting    it ends before that, or cannot be created    -> no helper, and all later syncs are inline
    running     it is found dead between two syncs           -> starting, with a new process

Syncs are inline until a helper is running. `fd` is always the file descriptor of the log's last segment.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.sync_choice import QUICK_S, SyncChoice
from balsad.server.storage.wal.waiter import Waiter

log: Final = logging.getLogger(__name__)


class Syncer:
    """Decides for each sync whether the WAL does it inline or the helper does, and manages the helper.

    `waiter` is the helper, or None. `choice` decides from the durations of recent syncs. Without a `choice`, the
    helper does all syncs if there is one, and none is started on demand.
    """

    def __init__(
        self, make_waiter: Callable[[], Waiter], clock: Callable[[], float], cpu_wait_s: Callable[[int], float]
    ) -> None:
        self._make_waiter = make_waiter
        self._clock = clock
        self._cpu_wait_s = cpu_wait_s
        self._cpu_waits: dict[int, float] = {}  # by PID: the total time that it had waited for a CPU when last read
        self.choice: SyncChoice | None = None
        self.waiter: Waiter | None = None
        self.is_starting = False
        # Tells the event loop to poll the helper's file descriptor (True), or to stop polling it (False).
        self.watch: Callable[[int, bool], None] | None = None

    def watch_by(self, watch: Callable[[int, bool], None]) -> None:
        """Set the `watch` callback, and call it for a helper that already exists."""
        self.watch = watch
        if self.waiter is not None:
            watch(self.waiter.fileno(), True)

    def start_now(self, fd: int, path: str) -> bool:
        """Start a helper for the segment `fd` before the first sync; returns whether it runs."""
        self._start(fd)
        if self.waiter is not None:
            self.started(path)
        return self.waiter is not None

    def helper(self, fd: int) -> Waiter | None:
        """The helper for the next sync; None for an inline one. Starts a helper if needed."""
        choice = self.choice
        # The disk has recently been fast.
        if choice is not None and not choice.by_helper:
            return None
        if self.waiter is None and choice is not None:
            self._start(fd)
        elif self.waiter is not None and not self.is_starting:
            self.replaces_helper(fd)
        return None if self.is_starting else self.waiter

    def expect_rush(self, for_s: float, fd: int) -> None:
        """Use the helper for the next `for_s` seconds, because other large writes will slow the disk down."""
        if self.choice is not None:
            self.choice.expect(self._clock(), for_s)
            if self.waiter is None:
                self._start(fd)

    def replaces_helper(self, fd: int) -> bool:
        """Start another helper if this one has ended, and return whether it had. No sync may be in progress."""
        gone = self.waiter
        if gone is None or not gone.is_gone():
            return False
        log.warning("the WAL sync helper process exited; starting a new one")
        self.waiter = None
        if self.watch is not None:
            self.watch(gone.fileno(), False)
        gone.close()
        self._start(fd)
        return True

    def _start(self, fd: int) -> None:
        """Start a helper. It gets no sync before it has responded, as a process takes a while to start."""
        try:
            waiter = self._make_waiter()
        except OSError:
            self.choice = None  # always inline: slower, but safe
            return
        self.waiter = waiter
        self.is_starting = True
        waiter.use(fd)
        waiter.nudge()  # asks for an empty response, which shows that it has started
        if self.watch is not None:
            self.watch(waiter.fileno(), True)

    def started(self, path: str) -> None:
        """Read the first response of a starting helper. If it has ended instead, sync inline from now on.

        It blocks until the helper is readable. `path` only names the log in the error, which is discarded here.
        """
        self.is_starting = False
        waiter = self.waiter
        assert waiter is not None
        try:
            waiter.result(path)
        except StorageError:
            self.choice = None
            self.waiter = None
            if self.watch is not None:
                self.watch(waiter.fileno(), False)
            waiter.close()

    def note(self, seconds: float) -> None:
        """Record the duration of a sync that has just ended."""
        if self.choice is None:
            return
        if seconds > QUICK_S:  # a quick sync needs no correction
            # Subtract the time in which the syncing process (0: this thread) waited for a CPU: that is not the disk's.
            pid = 0 if self.is_inline or self.waiter is None else self.waiter.pid
            waited = self._cpu_wait_s(pid)
            seconds -= waited - self._cpu_waits.get(pid, 0.0)
            self._cpu_waits[pid] = waited
            if seconds <= 0:
                return  # the waits since the last reading exceed this sync, so its duration is unknown
        self.choice.note(seconds, self._clock())

    @property
    def is_inline(self) -> bool:
        """Whether the next sync is done by this thread."""
        return self.waiter is None or self.is_starting or (self.choice is not None and not self.choice.by_helper)

    def fileno(self) -> int:
        """Return the helper's file descriptor; -1 without a helper."""
        return -1 if self.waiter is None else self.waiter.fileno()

    def close(self) -> None:
        if self.waiter is not None:
            if self.watch is not None:
                self.watch(self.waiter.fileno(), False)
            self.waiter.close()
