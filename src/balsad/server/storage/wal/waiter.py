"""Waiter: the member's side of the sync helper process.

Not a thread: after each system call it would have to wait for the interpreter lock
of a busy event loop (40 ms and more at the 99th percentile).
"""

from __future__ import annotations

import errno
import os
import select
import socket
import struct
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from balsad.server.env.protocols import Disk
from balsad.server.storage.errors import StorageError

_PROBES: Final = 5
_RESPONSE: Final = struct.Struct("<Bid")
"""The helper's response: the step that failed (an index of _STEPS, or 0), its errno, and the seconds of the sync."""
_STEPS: Final = ("", "fdatasync", "fdatasync of the next segment", "rename", "fsync of the directory")


class Waiter(Protocol):
    """Does one operation at a time; `fileno` becomes readable at its end."""

    @property
    def pid(self) -> int: ...

    def fileno(self) -> int: ...

    def use(self, fd: int) -> None:
        """Use `fd` as the log's last segment from now on."""

    def sync(self) -> None:
        """Begin to fdatasync the last segment."""

    def cut(self, fd: int, directory_fd: int, old_path: str, new_path: str) -> None:
        """Begin to move to the next segment: sync both, rename, sync the directory."""

    def nudge(self) -> None:
        """Become readable soon, without an operation."""

    def is_gone(self) -> bool:
        """Whether it has ended, after responding to all requests."""

    def result(self, path: str) -> float:
        """Wait for the end of the operation; returns the seconds of its fdatasync. Raises StorageError for `path`."""

    def close(self) -> None: ...


class HelperProcess:
    """A Waiter that is a separate process; see `sync_helper`."""

    def __init__(self) -> None:
        """Raises OSError if no process can be started."""
        if getattr(sys, "frozen", False) or "py" not in os.path.basename(sys.executable):
            # The executable embeds Python, like uWSGI or a PyInstaller bundle. Running it would start that program
            # again.
            raise FileNotFoundError(errno.ENOENT, "no Python interpreter", sys.executable)
        parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        program = Path(__file__).with_name("sync_helper.py")
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", str(program), str(child_end.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[child_end.fileno()],
            )
        except OSError:
            parent_end.close()
            raise
        finally:
            child_end.close()
        self._socket = parent_end

    @property
    def pid(self) -> int:
        return self._process.pid

    def fileno(self) -> int:
        return self._socket.fileno()

    def use(self, fd: int) -> None:
        self._send(b"T", [fd])

    def sync(self) -> None:
        self._send(b"S", [])

    def cut(self, fd: int, directory_fd: int, old_path: str, new_path: str) -> None:
        self._send(b"C" + os.fsencode(old_path) + b"\0" + os.fsencode(new_path), [fd, directory_fd])

    def nudge(self) -> None:
        self._send(b"E", [])

    def is_gone(self) -> bool:
        try:
            return not self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except OSError:
            return True

    def _send(self, packet: bytes, fds: list[int]) -> None:
        try:
            socket.send_fds(self._socket, [packet], fds)
        except OSError:
            pass  # it has ended, which `result` will report

    def _receive(self) -> bytes:
        """Wait for the next packet. The socket may be non-blocking: uvloop sets that on descriptors that it watches."""
        while True:
            try:
                return self._socket.recv(64)
            except BlockingIOError:
                poller = select.poll()
                poller.register(self._socket, select.POLLIN)
                poller.poll()

    def result(self, path: str) -> float:
        try:
            packet = self._receive()
        except OSError:
            packet = b""
        if len(packet) != _RESPONSE.size:
            # The kernel reports a write error only once. If the helper has got it, another
            # sync here would wrongly succeed.
            raise StorageError(path, "the process that syncs the log is gone")
        step, failure, seconds = _RESPONSE.unpack(packet)
        if step:
            raise StorageError(path, f"{_STEPS[step]}: {os.strerror(failure).lower()}")
        return float(seconds)

    def close(self) -> None:
        self._socket.close()
        try:
            self._process.wait(timeout=5)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def cpu_wait_s(pid: int) -> float:
    """Total seconds in which a process (0: this thread) waited for a CPU; 0 if the kernel does not count them."""
    try:
        # This runs after each slow sync, and a file object would take several times as long.
        fd = os.open(f"/proc/{pid or 'thread-self'}/schedstat", os.O_RDONLY)
        try:
            return int(os.read(fd, 128).split()[1]) / 1e9
        finally:
            os.close(fd)
    except (OSError, IndexError, ValueError):
        return 0.0


def measure_sync(disk: Disk, fd: int, offset: int, clock: Callable[[], float]) -> float:
    """Measure the seconds of a write and fdatasync at `offset`, as on an idle disk.

    It takes the fastest of several probes, as other users of the disk only make them slower.
    It writes zeros, so `offset` must be the end of the log, where zeros mark the end.
    """
    zeros = bytes(512)
    seconds: list[float] = []
    for probe in range(_PROBES):
        began = clock()
        disk.pwrite(fd, zeros, offset + probe * len(zeros))
        disk.fdatasync(fd)
        seconds.append(clock() - began)
    return min(seconds)
