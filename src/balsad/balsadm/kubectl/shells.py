"""Shells in a pod that stay open between commands.

Each new `kubectl exec` logs in again, and may lose the end of its output if the command exits before that is read.
"""

from __future__ import annotations

import io
import os
import secrets
import shlex
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import IO, Any, Final, NamedTuple

_IDLE_S_MAX: Final = 20.0
"""A load balancer may drop an idle connection without notice."""
# The pod may have no writable directory for the error output.
_REQUEST: Final = """{{ errors=$({command} 2>&1 >&3 < /dev/null); code=$?; }} 3>&1
printf '\\n{boundary}\\n%s\\n{boundary}\\n%s\\n{boundary}\\n' "$errors" $code
"""
_BLOCK_BYTES: Final = 1 << 16
KUBECTL_FAILED: Final = 1

Consumer = Callable[[IO[bytes]], None]


class Completed(NamedTuple):
    code: int
    output: str
    errors: str


class Shells:
    """Opens another shell if all are busy, so that a slow command does not delay the renewal of a lock."""

    def __init__(self, command: Sequence[str]) -> None:
        """`command` starts a shell that reads its standard input."""
        self._command = command
        self._idle: list[_Shell] = []
        self._mutex = threading.Lock()

    def run(self, command: Sequence[str], consume: Consumer | None = None) -> Completed:
        """`consume` reads the output as a stream. The exit code is KUBECTL_FAILED if the connection breaks."""
        shell = self._take()
        try:
            completed = shell.run(command, consume)
        except BaseException:
            shell.close()
            raise
        with self._mutex:
            self._idle.append(shell)
        return completed

    def close(self) -> None:
        with self._mutex:
            while self._idle:
                self._idle.pop().close()

    def _take(self) -> _Shell:
        with self._mutex:
            while self._idle:
                if (shell := self._idle.pop()).is_usable:
                    return shell
                shell.close()
        return _Shell(self._command)


class _Shell:
    """It ends with its input, and so with this process."""

    def __init__(self, command: Sequence[str]) -> None:
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log)
        self._used_at = time.time()

    @property
    def is_usable(self) -> bool:
        return self._process.poll() is None and time.time() - self._used_at < _IDLE_S_MAX

    def run(self, command: Sequence[str], consume: Consumer | None) -> Completed:
        assert self._process.stdin is not None and self._process.stdout is not None
        boundary = secrets.token_hex(12)
        try:
            self._process.stdin.write(os.fsencode(_REQUEST.format(command=shlex.join(command), boundary=boundary)))
            self._process.stdin.flush()
            pending, end = bytearray(), f"\n{boundary}\n".encode()
            parts = [io.BufferedReader(_Part(self._process.stdout.fileno(), pending, end)) for _ in range(3)]
            if consume is not None:
                consume(parts[0])
            output, errors, code = (part.read().decode(errors="replace").strip() for part in parts)
        except BrokenPipeError:
            self._process.wait()
            self._log.seek(0)
            return Completed(KUBECTL_FAILED, "", self._log.read().decode(errors="replace").strip())
        self._used_at = time.time()
        return Completed(int(code), output, errors)

    def close(self) -> None:
        with suppress(BrokenPipeError), self._log, self._process:
            self._process.kill()


class _Part(io.RawIOBase):
    """A shell's output up to the next `end`. The parts of a response share `pending`. Raises BrokenPipeError."""

    def __init__(self, descriptor: int, pending: bytearray, end: bytes) -> None:
        self._descriptor = descriptor
        self._pending = pending
        self._end = end
        self._has_ended = False

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self._has_ended:
            return 0
        pending = self._pending
        while (position := pending.find(self._end)) < 0 and len(pending) <= len(self._end):
            if not (block := os.read(self._descriptor, _BLOCK_BYTES)):
                raise BrokenPipeError
            pending += block
        if position == 0:
            del pending[: len(self._end)]
            self._has_ended = True
            return 0
        size = min(len(buffer), position if position > 0 else len(pending) - len(self._end))
        buffer[:size] = pending[:size]
        del pending[:size]
        return size
