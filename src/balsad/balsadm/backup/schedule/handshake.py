"""How an installer learns that the job itself has stored a backup: files in the state directory for each target.

    installer: jobs/KIND-CLUSTER/first.request  --> the job takes a backup, unless this process already has a recent one
    job:       jobs/KIND-CLUSTER/first.seen     --> the installer keeps waiting, because a backup can take long
    job:       jobs/KIND-CLUSTER/first.response --> the installer restores that backup, and removes the files

The target alone cannot show this: a backup there may come from the operator's shell, or from another host.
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
    invocation: str = ""
    """The `invocation_id` of the one run of a service that may respond; empty for a timer."""


@dataclass(frozen=True, slots=True)
class Response:
    nonce: str
    backup: str = ""
    error: str = ""
    is_standby: bool = False
    """Another process stores the changes."""
    error_id: str = ""


class Handshake:
    def __init__(self, kind: str, cluster: str, *, is_copy: bool) -> None:
        self._below = f"{kind}-{cluster.replace(os.sep, '_')}"
        self._name = "copy" if is_copy else "first"

    def request(self, invocation: str = "") -> None:
        """Raises Problem."""
        self._write("request", Request(os.urandom(8).hex(), invocation))

    def pending(self) -> Request | None:
        """The request that this process should respond to."""
        request = self._read("request", Request)
        if request is None or self.response():
            return None
        return request if not request.invocation or is_own_invocation(request.invocation) else None

    def acknowledge(self, request: Request) -> None:
        """Raises Problem."""
        if not self.is_acknowledged():
            self._write("seen", request)

    def is_acknowledged(self) -> bool:
        return self._read("seen", Request) == self._read("request", Request)

    def respond(self, response: Response) -> None:
        """Raises Problem."""
        self._write("response", response)

    def response(self) -> Response | None:
        request, response = self._read("request", Request), self._read("response", Response)
        return response if request and response and request.nonce == response.nonce else None

    def clear(self) -> None:
        for suffix in ("request", "seen", "response"):
            with suppress(OSError, Problem):
                self._path(suffix).unlink()

    def _path(self, suffix: str) -> Path:
        return Path(state_dir(os.environ), "jobs", self._below, f"{self._name}.{suffix}")

    def _read(self, suffix: str, kind: type[T]) -> T | None:
        with suppress(OSError, ValueError, Problem):
            return of_plain(kind, parse_json(read_small_file(self._path(suffix))))
        return None

    def _write(self, suffix: str, message: Request | Response) -> None:
        with os_errors_as("system", path=state_dir(os.environ, "jobs", self._below)):
            replace_file(str(self._path(suffix)), json.dumps(to_plain(message)).encode())
