"""The audit log file: the event loop passes lines to a thread, which writes them.

The member never waits for this disk. Unwritten lines are buffered in memory, up to `WAITING_MAX` bytes. Beyond that,
new lines are dropped, counted, and reported once: in the log at level error, and by a line {"time": ..., "lost": N} in
the file as soon as it is writable again. `log_sinks.RotatingFile` creates and rotates the file.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
from typing import TYPE_CHECKING, Final

from balsad.base.go.errors import reason as reason_of
from balsad.server.observe.cells import Counter
from balsad.server.observe.log_sinks import RotatingFile
from balsad.server.observe.times import Stamps

if TYPE_CHECKING:
    from balsad.server.observe.log_sinks import RotationLimits

log = logging.getLogger(__name__)

WAITING_MAX: Final = 16 << 20
GATHER_S: Final = 0.02
"""Interval between writes: each time the thread wakes, it takes the GIL from the event loop."""
PIECE_MAX: Final = 1 << 20
RETRY_S: Final = 0.5
CLOSE_S: Final = 2.0


class AuditFile:
    def __init__(self, path: str, rotation: RotationLimits, waiting_max: int = WAITING_MAX) -> None:
        """Raises: OSError."""
        self._path = path
        self._file = RotatingFile(path, rotation)
        self._waiting_max = waiting_max
        self.lost = Counter()
        """Number of lost lines."""
        self._now = Stamps(time.time).now
        self._queue: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._queued_bytes = 0  # bytes queued; updated only by the event loop
        self._written_bytes = 0  # bytes written; updated only by the thread
        self._unreported_lost = 0  # lines lost since the last queued line
        self._is_failure_logged = False
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="audit log", daemon=True)
        self._thread.start()

    @property
    def waiting(self) -> int:
        """Bytes that are not written yet."""
        return self._queued_bytes - self._written_bytes

    def write(self, lines: bytes, count: int) -> None:
        """Queue `count` whole lines; returns at once."""
        if self.waiting + len(lines) > self._waiting_max:
            self._lose(count)
            return
        if self._unreported_lost:
            lines = b'{"time":"%b","lost":%d}\n%b' % (self._now(), self._unreported_lost, lines)
            self._unreported_lost = 0
        self._queued_bytes += len(lines)
        self._queue.put(lines)

    def _lose(self, count: int) -> None:
        self.lost.inc(count)
        self._unreported_lost += count
        self._log_failure("the write queue is full")

    def _log_failure(self, reason: str) -> None:
        if not self._is_failure_logged:
            self._is_failure_logged = True
            log.error(
                "cannot write the audit log; the member continues, and entries may be lost",
                extra={"path": self._path, "error": reason},
            )

    def close(self) -> None:
        """Write the buffered lines, waiting at most `CLOSE_S` seconds."""
        self._closing.set()
        self._queue.put(b"")
        self._thread.join(CLOSE_S)
        if self.waiting:
            log.error("failed to write the last audit log entries", extra={"path": self._path, "bytes": self.waiting})

    # In the thread.

    def _run(self) -> None:
        while True:
            data = self._queue.get()
            pieces = [data]
            size = len(data)
            while size < PIECE_MAX and not self._queue.empty():
                pieces.append(self._queue.get())
                size += len(pieces[-1])
            is_written = self._write(b"".join(pieces))
            if not is_written or (self._closing.is_set() and self._queue.empty()):
                break
            self._closing.wait(GATHER_S)
        self._file.close()

    def _write(self, data: bytes) -> bool:
        """Write all the data, however long that takes; False if the member stops first."""
        at = 0
        while at < len(data):
            try:
                written = self._file.append(data[at:] if at else data)
            except OSError as error:
                self._log_failure(reason_of(error))
                if self._closing.wait(RETRY_S):
                    return False
                continue
            at += written
            self._written_bytes += written
        if self._is_failure_logged and not self._unreported_lost:
            self._is_failure_logged = False
            log.warning("resumed writing the audit log", extra={"path": self._path, "lost": int(self.lost.value)})
        return True
