"""Port forwards, opened and reopened on demand. Each port has its own kubectl, which one error makes unusable."""

from __future__ import annotations

import errno
import os
import socket
import threading
import time
from contextlib import suppress
from typing import Final

from balsad.balsadm.kubectl.api import Kubectl
from balsad.balsadm.kubectl.companions import Companion

LOOPBACK: Final = "127.0.0.1"
_FATAL: Final = "an error occurred forwarding|error creating .* stream"
"""After these errors, kubectl may keep accepting connections without forwarding them."""
_TEST_S: Final = 3.0
_REPORT_S: Final = 0.1
_RETRY_S: Final = 1.0


def connection_refused() -> OSError:
    return OSError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))


class Forward:
    def __init__(self, kubectl: Kubectl, pod: str, port: int) -> None:
        self._command = kubectl.command("port-forward", f"--address={LOOPBACK}", f"pod/{pod}", f":{port}")
        self._process: Companion | None = None
        self._container_id = ""
        self._failure: tuple[float, OSError] | None = None
        """The earliest time for another attempt, and the error of the last one."""
        self._mutex = threading.Lock()

    def local_port(self, container_id: str) -> int:
        """The port on loopback that leads to the pod, opened anew if necessary. Raises OSError.

        A new `container_id` reopens it: kubectl would notice a replaced container only by failing the next connection.
        """
        with self._mutex:
            if self._process is None or not self._process.is_running or container_id != self._container_id:
                if self._failure is not None:
                    retry_at, last_error = self._failure
                    if time.monotonic() < retry_at:
                        raise last_error
                self.close()
                try:
                    self._process, self._container_id = self._open(), container_id
                except OSError as error:
                    self._failure = (time.monotonic() + _RETRY_S, error)
                    raise
            return int(self._process.ready_text)

    def close(self) -> None:
        if self._process is not None:
            self._process.close()

    def _open(self) -> Companion:
        """kubectl accepts every connection. An empty one shows whether the pod does, and cannot block the forward."""
        process = Companion(self._command, rf"(?<=from {LOOPBACK}:)\d+", _FATAL)
        with suppress(OSError), socket.create_connection((LOOPBACK, int(process.ready_text)), _TEST_S) as connection:
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
        if not process.ends_within(_REPORT_S):
            return process
        process.close()
        raise connection_refused() if "connection refused" in process.last_line.lower() else OSError(process.last_line)
