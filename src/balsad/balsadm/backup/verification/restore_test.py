"""The restore test: a db file is restored and opened by a member without ports, and its contents are compared.

It runs in its own process (`trial.py`), so that the upload continues meanwhile and the
member's memory is released afterwards. The two requests, the progress and the response are lines of JSON:

    {"path": ..., "revision": ..., "expect": {...}, "check": ..., "read_all": ...}
    48100000      the compaction revision of a running member, once it is known; 0 without one
    ["progress.load", 4096]      a stage begins, and has this size; a number is its progress
    {"hash": ..., "compacted": ..., "keys": ..., "missing": {...}, "contents": {...}} or {"problem": ...}
"""

from __future__ import annotations

import errno
import json
import os
import subprocess
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any, Final

from balsad.balsadm.backup.configuration.spool import RESTORE_TEST_PREFIX
from balsad.balsadm.backup.verification.trial import Check, RestoreTestResult
from balsad.balsadm.base.interpreter import python_command
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.output.progress import Advance, stage

if TYPE_CHECKING:
    from balsad.balsadm.backup.formats.live_hash import LiveHash

_FULL: Final = os.strerror(errno.ENOSPC).lower()


class RestoreTest:
    """The other process, for one `run`. It starts at once, and is ready when the snapshot is."""

    def __init__(self) -> None:
        self._process = subprocess.Popen(
            python_command("-m", "balsad.balsadm.backup.verification.trial", RESTORE_TEST_PREFIX),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def run(
        self,
        path: str,
        revision: int,
        ask_live: Callable[[], LiveHash | None],
        expect: Mapping[str, int],
        *,
        check: Check = "pages",
        read_all: bool = False,
    ) -> RestoreTestResult:
        """Restore a db file beside itself. Raises Problem: `does-not-restore`, or `system` if the disk is full.

        `ask_live` is called meanwhile: the restored keys are compacted as far as its hash was.
        `read_all`: read every key.
        """
        self._send({"path": path, "revision": revision, "expect": dict(expect), "check": check, "read_all": read_all})
        live = ask_live()
        self._send(0 if live is None else live.compacted)
        response = self._await_response()
        if _FULL in response.get("problem", "").lower():  # says nothing about the file
            raise Problem("system", path=os.path.dirname(path), reason=_FULL)
        if "problem" in response:
            raise Problem("does-not-restore", member=path, reason=response["problem"])
        return RestoreTestResult(**response)

    def _await_response(self) -> dict[str, Any]:
        """Show the other process's progress until its response arrives. If it dies first, return a problem."""
        assert self._process.stdout is not None
        advance: Advance = int
        with ExitStack() as stages:
            for message in map(json.loads, self._process.stdout):
                if isinstance(message, dict):
                    return message
                if isinstance(message, list):
                    stages.close()
                    advance = stages.enter_context(stage(*message))
                else:
                    advance(message)
        return {"problem": f"exit code {self._process.wait()}"}

    def _send(self, line: object) -> None:
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):  # it has exited; its response says why
            self._process.stdin.write(json.dumps(line).encode() + b"\n")
            self._process.stdin.flush()

    def close(self) -> None:
        with suppress(BrokenPipeError), self._process:  # Closes the pipes and waits.
            self._process.kill()
