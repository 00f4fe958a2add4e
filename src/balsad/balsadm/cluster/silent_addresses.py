"""Remembers the addresses that accept no connection, so that a command waits for a lost host only once.

A rebuild asks all members a dozen times whether they serve, and each question to a host that is switched off waits for
its timeout. Here a thread keeps trying such an address instead. While it fails, a new connection fails at once.

    unknown --no response in _SILENT_S--> silent --a connection is accepted or refused--> unknown

So a host that returns is noticed within `_SILENT_S`. It is used only once the operator has declared hosts lost.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_SLOW_S: Final = 0.1
"""A connection that opens within this time causes no further one."""
_SILENT_S: Final = 1.0


class SilentAddresses:
    def __init__(self) -> None:
        self._silent: set[tuple[str, int]] = set()
        self._watched: set[tuple[str, int]] = set()
        self._is_closed = False

    def is_silent(self, host: str, port: int) -> bool:
        return (host, port) in self._silent

    @contextmanager
    def connecting(self, host: str, port: int) -> Iterator[None]:
        """Wrap an attempt to connect. If it takes long, the address is watched."""
        has_ended = threading.Event()
        threading.Thread(target=self._watch, args=((host, port), has_ended), name="silence", daemon=True).start()
        try:
            yield
        finally:
            has_ended.set()

    def close(self) -> None:
        self._is_closed = True

    def _watch(self, address: tuple[str, int], has_ended: threading.Event) -> None:
        if has_ended.wait(_SLOW_S) or address in self._watched:
            return
        self._watched.add(address)
        while not self._is_closed and not _responds(address):
            self._silent.add(address)
        self._silent.discard(address)
        self._watched.discard(address)


def _responds(address: tuple[str, int]) -> bool:
    """A failure takes the whole time, even if a router reports it sooner."""
    deadline = time.monotonic() + _SILENT_S
    try:
        socket.create_connection(address, _SILENT_S).close()
    except ConnectionError:
        return True
    except OSError:
        time.sleep(max(0.0, deadline - time.monotonic()))
        return False
    return True
