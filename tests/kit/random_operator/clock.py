"""A monotonic clock that skips ahead while every process of the sandbox waits. Only thread hosts use it.

A seed mostly waits for elections and timeouts. Shorter timeouts would fail on a busy machine, whereas this clock runs
at its normal speed as long as any thread can run.

    skipper process   finds no runnable thread in /proc -> adds SKIP_S to the shared offset -> writes to the FIFO
    waiting thread    wakes through the FIFO -> computes its remaining time again

A process that does not follow the clock, such as `sleep` or the rehearsal of an upgrade, prevents skipping.
"""

import mmap
import os
import select
import selectors
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

SKIP_S = 0.4
_DIRECTORY = Path("/run/clock")
_PROCESS_NAME = b"skips-time"
_real_monotonic, _real_poll, _real_sleep = time.monotonic, select.poll, time.sleep
_threads = threading.local()


def start():
    """In PID 1 of the sandbox, which has its own /run. The skipper ends with the sandbox."""
    _DIRECTORY.mkdir()
    (_DIRECTORY / "offset").write_bytes(bytes(8))
    os.mkfifo(_DIRECTORY / "skipped")
    return subprocess.Popen([sys.executable, "-IS", __file__])


def follow():
    """Make this process read and wait for the skipping clock."""
    from balsad.client import loops
    from balsad.server.env.real import RealClock

    offset, _Poll.fifo = _open()
    Path("/proc/self/comm").write_bytes(_PROCESS_NAME)
    time.monotonic = lambda: _real_monotonic() + offset[0]
    time.sleep = lambda seconds: _Poll().poll(1000 * seconds)
    RealClock.monotonic, loops.monotonic = staticmethod(time.monotonic), time.monotonic
    select.poll, selectors.DefaultSelector, threading.Event = _Poll, _Selector, _Event


def _open():
    with open(_DIRECTORY / "offset", "r+b") as file:
        offset = memoryview(mmap.mmap(file.fileno(), 8)).cast("d")
    return offset, os.open(_DIRECTORY / "skipped", os.O_RDWR | os.O_NONBLOCK)


class _Poll:
    fifo = -1

    def __init__(self):
        self._poll = _real_poll()
        self.register, self.modify, self.unregister = self._poll.register, self._poll.modify, self._poll.unregister

    def poll(self, timeout_ms=None):
        if timeout_ms is None or timeout_ms <= 0:
            return self._poll.poll(timeout_ms)
        if not hasattr(_threads, "skips"):
            _threads.skips = select.epoll()  # edge-triggered, so that each thread sees each write without reading it
            _threads.skips.register(self.fifo, select.EPOLLIN | select.EPOLLET)
        skips, deadline = _threads.skips, time.monotonic() + timeout_ms / 1000
        self.register(skips, select.POLLIN)
        try:
            while (remaining_s := deadline - time.monotonic()) > 0:
                events = self._poll.poll(1000 * remaining_s)
                if ready := [event for event in events if event[0] != skips.fileno()]:
                    return ready
                skips.poll(0)
            return []
        finally:
            self.unregister(skips)


class _Selector(selectors.PollSelector):
    _selector_cls = _Poll


class _Event(threading.Event):
    def __init__(self):
        super().__init__()
        self._waiters, self._mutex = set(), threading.Lock()

    def set(self):
        super().set()
        with self._mutex:
            for descriptor in self._waiters:
                os.eventfd_write(descriptor, 1)

    def wait(self, timeout=None):
        if timeout is None:
            return super().wait()
        descriptor, poll = os.eventfd(0), _Poll()
        poll.register(descriptor, select.POLLIN)
        with self._mutex:
            self._waiters.add(descriptor)
        if not self.is_set():
            poll.poll(max(0, 1000 * timeout))
        with self._mutex:
            self._waiters.remove(descriptor)
        os.close(descriptor)
        return self.is_set()


def _read(path):
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, 80)
    finally:
        os.close(descriptor)


def _is_idle():
    """The children of PID 1 that do not follow the clock only wait for requests, and shells for other processes."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for pid in reversed(os.listdir("/proc")):
            if not pid.isdecimal() or int(pid) == os.getpid():
                continue
            for thread in os.listdir(f"/proc/{pid}/task"):
                name, _, fields = _read(f"/proc/{pid}/task/{thread}/stat").rpartition(b") ")
                state, parent = fields.split()[:2]
                may_wait = name.endswith((_PROCESS_NAME, b"(sh")) or parent == b"1"
                if state != b"Z" and (state != b"S" or not may_wait):
                    return False
        return True
    return False


def _skip_while_idle():
    offset, fifo = _open()
    pause_s = 0.001
    while True:
        _real_sleep(pause_s)
        # Twice, because one thread may have woken another that the first pass had already seen.
        if _is_idle() and _is_idle():
            with suppress(BlockingIOError):
                os.read(fifo, 1)
            offset[0] += SKIP_S
            os.write(fifo, b"\0")
            pause_s = 0.001
        else:
            pause_s = min(1.5 * pause_s, 0.02)


if __name__ == "__main__":
    _skip_while_idle()
