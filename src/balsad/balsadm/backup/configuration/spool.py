"""The spool: the local directory of a full backup in progress. If the run is killed, the next one resumes from it.

snapshot.db    the member's snapshot
run.json       the draft of the manifest, written when the snapshot is complete
parts.jsonl    a line for each part, before it is sent: encrypted twice, the same piece gives other bytes
target-full    the last write to the target failed for lack of space
lock           one run at a time
used           there were backups in the target
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import shutil
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, Self

from balsad.balsadm.backup.formats.manifest import FileFacts
from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.base.state_dir import STALE_S
from balsad.base.go.errors import reason
from balsad.base.small_files import parse_json, read_small_file

_FILES: Final = ("run.json", "parts.jsonl", "snapshot.db")
RESTORE_TEST_PREFIX: Final = "drill-"


class Spool:
    """A directory that one run at a time uses; `with` holds its lock."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.snapshot = os.path.join(directory, "snapshot.db")
        self._run, self._parts = os.path.join(directory, "run.json"), os.path.join(directory, "parts.jsonl")
        self._used = os.path.join(directory, "used")
        self._lock = -1

    @property
    def is_new(self) -> bool:
        """Whether no run of this machine ever went to this target."""
        return not os.path.isdir(self.directory)

    @property
    def was_used(self) -> bool:
        """Whether this machine saw backups in the target."""
        return os.path.exists(self._used)

    def mark_used(self) -> None:
        with contextlib.suppress(OSError):
            os.makedirs(self.directory, mode=0o700, exist_ok=True)
            open(self._used, "w").close()

    @property
    def is_target_full(self) -> bool:
        return os.path.exists(os.path.join(self.directory, "target-full"))

    def set_target_full(self, *, is_full: bool) -> None:
        path = os.path.join(self.directory, "target-full")
        with contextlib.suppress(OSError):
            if is_full:
                os.makedirs(self.directory, mode=0o700, exist_ok=True)
                open(path, "w").close()
            else:
                os.unlink(path)

    def forget_used(self) -> None:
        """Accept an empty target as a new one."""
        with contextlib.suppress(OSError):
            os.unlink(self._used)

    def __enter__(self) -> Self:
        """Raises Problem `runs-here` while another run of this machine has it."""
        try:
            os.makedirs(self.directory, mode=0o700, exist_ok=True)
            self._lock = os.open(os.path.join(self.directory, "lock"), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            os.close(self._lock)
            raise Problem("runs-here", code=0) from error
        except OSError as error:
            raise Problem("no-state-dir", path=self.directory, reason=reason(error)) from error
        return self

    def __exit__(self, *_exc: object) -> None:
        os.close(self._lock)

    def wait(self) -> None:
        """Block until the run that has it ends. Raises Problem."""
        with os_errors_as("spool", path=self.directory), open(os.path.join(self.directory, "lock"), "rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)

    def clear_others(self) -> None:
        """Remove stale snapshots and segments that runs for other targets left behind."""
        above = os.path.dirname(self.directory)
        for name in os.listdir(above):
            other = Spool(os.path.join(above, name))
            with contextlib.suppress(OSError, Problem):
                if other.directory != self.directory and time.time() - os.stat(other.snapshot).st_mtime > STALE_S:
                    with other:
                        other.clear()
        # The archiver of a target that is no longer used may have been killed before it merged its segments.
        for path in Path(above).glob("*-changes/*/*.[0-9]"):
            with contextlib.suppress(OSError):
                if time.time() - path.stat().st_mtime > STALE_S:
                    path.unlink()

    def unfinished(self) -> dict[str, Any] | None:
        """The draft of an unfinished run, if its snapshot is complete."""
        try:
            facts: dict[str, Any] = parse_json(read_small_file(self._run))
            return facts if os.path.getsize(self.snapshot) == facts["file"]["size"] else None
        except (OSError, ValueError, KeyError, TypeError):
            return None

    def begin(self, facts: dict[str, Any]) -> None:
        """Record that the snapshot is complete, by storing `facts`, the draft of the manifest. Raises Problem."""
        with os_errors_as("spool", path=self.directory):
            replace_file(self._run, json.dumps(facts).encode())

    def parts(self) -> dict[int, FileFacts]:
        """Size and SHA-256 of what was sent, or was about to be; a truncated last line is ignored."""
        parts = {}
        with contextlib.suppress(FileNotFoundError), open(self._parts) as file:
            for line in file:
                with contextlib.suppress(ValueError, KeyError):
                    part = json.loads(line)
                    parts[part["number"]] = FileFacts(part["size"], part["sha256"])
        return parts

    def record_part(self, number: int, part: FileFacts) -> None:
        """Called before the part is sent. Raises Problem."""
        with os_errors_as("spool", path=self.directory), open(self._parts, "a") as file:
            file.write(json.dumps({"number": number, **asdict(part)}) + "\n")

    def clear(self) -> None:
        for name in _FILES:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(os.path.join(self.directory, name))
        for name in os.listdir(self.directory):
            if name.startswith(RESTORE_TEST_PREFIX):  # of a restore test that was killed, too
                shutil.rmtree(os.path.join(self.directory, name), ignore_errors=True)
