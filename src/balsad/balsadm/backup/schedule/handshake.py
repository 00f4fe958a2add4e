"""How an installer learns that the job itself has stored a backup: files in the state directory for each target.

    installer: jobs/KIND-CLUSTER/first.request  --> the job takes a backup, unless this process already has a recent one
    job:       jobs/KIND-CLUSTER/first.seen     --> the installer keeps waiting, because a backup can take long
    job:       jobs/KIND-CLUSTER/first.response --> the installer restores that backup, and removes the files

The target alone cannot show this: a backup there may come from the operator's shell, or from another host.

The *installer* is the command that sets up the job (invocation/installation.py). It calls `request`, `is_acknowledged`,
`response` and `clear`. The job calls `pending`, `acknowledge` and `respond`. For the second backup target, the files
are named `copy.*` instead of `first.*`.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from balsad.balsadm.backup.schedule.systemd import is_own_invocation
from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.base.state_dir import state_dir
from balsad.base.small_files import parse_json, read_small_file

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Request:
    nonce: str
    """A random ID. The response repeats it, so that a response to an earlier request is ignored."""
    invocation: str = ""
    """The `invocation_id` of the one run of a service that may respond; empty for a timer."""


@dataclass(frozen=True, slots=True)
class Response:
    nonce: str
    backup: str = ""
    """The name of the backup that the job has stored."""
    error: str = ""
    """The message of the job's failure; empty after a success."""
    is_standby: bool = False
    """Whether the job is on standby, because another process stores the changes."""
    error_id: str = ""
    """The ID of the `Problem` behind `error`."""


class Handshake:
    """The three files for one kind of job, one cluster and one target. `is_copy` selects the second target."""

    def __init__(self, kind: str, cluster: str, *, is_copy: bool) -> None:
        self._below = f"{kind}-{cluster.replace(os.sep, '_')}"
        self._name = "copy" if is_copy else "first"

    def request(self, invocation: str = "") -> None:
        """Ask the job for a backup. With `invocation`, only that run of the service may respond. Raises Problem."""
        self._write("request", Request(os.urandom(8).hex(), invocation))

    def pending(self) -> Request | None:
        """Return the request that this process should respond to.

        Returns None if there is no request, if it already has a response, or if it is for another run of the service.
        """
        request = self._read("request", Request)
        if request is None or self.response():
            return None
        return request if not request.invocation or is_own_invocation(request.invocation) else None

    def acknowledge(self, request: Request) -> None:
        """Show the installer that the job has seen this request. Raises Problem."""
        if not self.is_acknowledged():
            self._write("seen", request)

    def is_acknowledged(self) -> bool:
        """Whether the job has seen the current request. Also true if neither file exists."""
        return self._read("seen", Request) == self._read("request", Request)

    def respond(self, response: Response) -> None:
        """Store the job's result for the installer. Raises Problem."""
        self._write("response", response)

    def response(self) -> Response | None:
        """Return the response to the current request; None if there is none yet."""
        request, response = self._read("request", Request), self._read("response", Response)
        return response if request and response and request.nonce == response.nonce else None

    def clear(self) -> None:
        for suffix in ("request", "seen", "response"):
            with suppress(OSError, Problem):
                self._path(suffix).unlink()

    def _path(self, suffix: str) -> Path:
        return Path(state_dir(os.environ), "jobs", self._below, f"{self._name}.{suffix}")

    def _read(self, suffix: str, kind: type[T]) -> T | None:
        """Parse one of the files; None if it is missing or invalid."""
        with suppress(OSError, ValueError, Problem):
            return of_plain(kind, parse_json(read_small_file(self._path(suffix))))
        return None

    def _write(self, suffix: str, message: Request | Response) -> None:
        with os_errors_as("system", path=state_dir(os.environ, "jobs", self._below)):
            replace_file(str(self._path(suffix)), json.dumps(to_plain(message)).encode())
