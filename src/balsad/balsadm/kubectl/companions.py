"""Child processes and cleanups that end with this process, even if it is killed.

Each has a shell that waits for the end of a pipe. They have their own process groups, so Ctrl-C leaves them running
until the command has released its locks.
"""

from __future__ import annotations

import os
import re
import subprocess
import threading
from collections import deque
from collections.abc import Sequence
from typing import Final

_UNTIL_CLOSED: Final = 'exec 3<&0; (read -r _ <&3; kill -s KILL 0) > /dev/null 2>&1 & exec "$@" < /dev/null 3<&-'
"""Runs the command, beside a subshell that kills the process group when standard input closes."""
_WHEN_CLOSED: Final = 'trap "" TERM; read -r _; exec "$@"'
"""Runs the command once standard input closes, and ignores SIGTERM."""
_LOG_PREFIX: Final = re.compile(r"^([EWI]\d{4} .*?\] |error: )")
_START_S: Final = 60.0


def _spawn(script: str, command: Sequence[str], output: int) -> subprocess.Popen[bytes]:
    argv = ["sh", "-c", script, "balsadm", *command]
    return subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT, start_new_session=True
    )


class Companion:
    """A program that serves until it is closed."""

    def __init__(self, command: Sequence[str], ready: str, fatal: str = "") -> None:
        """Returns when it has printed a line that matches `ready`. Raises OSError with its last line otherwise.

        It is ended if it prints a line that matches `fatal`.
        """
        self.ready_text = ""
        """What `ready` has matched."""
        self._lines: deque[str] = deque(["no response"], maxlen=1)
        self._has_started = threading.Event()
        self._process = _spawn(_UNTIL_CLOSED, command, subprocess.PIPE)
        self._reader = threading.Thread(target=self._read, args=(ready, fatal), name="kubectl", daemon=True)
        self._reader.start()
        self._has_started.wait(_START_S)
        if not self.ready_text:
            self.close()
            raise OSError(self.last_line)

    @property
    def is_running(self) -> bool:
        return self._reader.is_alive() and self._process.poll() is None

    @property
    def last_line(self) -> str:
        return _LOG_PREFIX.sub("", self._lines[-1])

    def ends_within(self, timeout_s: float) -> bool:
        self._reader.join(timeout_s)
        return not self.is_running

    def close(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.kill()
        self._process.wait()

    def _read(self, ready: str, fatal: str) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as output:
            for line in filter(None, (os.fsdecode(line).strip() for line in output)):
                self._lines.append(line)
                if fatal and re.search(fatal, line):
                    self._process.kill()
                    break
                if not self.ready_text and (match := re.search(ready, line)):
                    self.ready_text = match[0]
                    self._has_started.set()
        self._has_started.set()


class Cleanup:
    """A command that runs when it is closed, or when this process ends."""

    def __init__(self, command: Sequence[str]) -> None:
        self._process = _spawn(_WHEN_CLOSED, command, subprocess.DEVNULL)

    def close(self) -> bool:
        """Returns whether the command has succeeded."""
        self._process.communicate()
        return self._process.returncode == 0
