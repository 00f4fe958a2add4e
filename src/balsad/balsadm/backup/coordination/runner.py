"""The runner: the name under which the owner of a local directory takes part in elections. It is kept in its lock."""

from __future__ import annotations

import fcntl
import hashlib
import os
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

LOCK: Final = "lock"
_MACHINE: Final = "machine"


def load_runner(lock: int) -> str:
    """The owner of a local directory: the host name and a random number, because containers may share a host name."""
    number = os.pread(lock, 32, 0).decode(errors="replace")
    if not number:
        number = os.urandom(8).hex()
        os.pwrite(lock, number.encode(), 0)
    return f"{socket.gethostname()}:{number}"


def read_runner(directory: str) -> tuple[str, float]:
    """The runner of a local directory, and since when it exists; an empty name if no archiver has run there."""
    with suppress(OSError):
        lock = Path(directory, LOCK)
        if number := lock.read_bytes()[:32].decode(errors="replace"):
            return f"{socket.gethostname()}:{number}", lock.stat().st_mtime
    return "", time.time()


def machine_token() -> str:
    """Identify this running system. Unlike a host name or a machine ID, that is in no file which a copy also has."""
    parts = [socket.gethostname()]
    with suppress(OSError):  # there is no /proc
        parts += [Path("/proc/sys/kernel/random/boot_id").read_text(), os.readlink("/proc/self/ns/net")]
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:16]


def may_be_copy(directory: str) -> bool:
    """Whether a local directory was recorded on another running system: it was copied, or the host has rebooted.

    One without a record is recorded now. Raises OSError.
    """
    try:
        return Path(directory, _MACHINE).read_text(errors="replace") != _place_token(directory)
    except FileNotFoundError:
        record_machine(directory)
        return False


def record_machine(directory: str, *, is_copy: bool = False) -> None:
    """Record where a local directory is used, or that it is known to be a copy. Raises OSError."""
    Path(directory, _MACHINE).write_text("copy" if is_copy else _place_token(directory))


def _place_token(directory: str) -> str:
    return f"{machine_token()}:{os.stat(directory).st_ino}"


def try_lock(lock: int) -> bool:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
