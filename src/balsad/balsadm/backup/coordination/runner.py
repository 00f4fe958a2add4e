"""The runner: the name under which the owner of a local directory takes part in elections. It is kept in its lock."""

from __future__ import annotations

import fcntl
import os
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

LOCK: Final = "lock"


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


def try_lock(lock: int) -> bool:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
