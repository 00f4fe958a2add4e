"""A host of the year model. Each command and each guard is a process with that host's name and files.

The commands and the guard are the real ones. `_simulate` replaces systemd, the object store's network and the process
boundary of the guard's child commands, and shortens minutes to seconds.
"""

from __future__ import annotations

import gc
import json
import multiprocessing
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Sequence
from dataclasses import fields, replace
from multiprocessing.connection import Connection
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.coordination import claims
from balsad.balsadm.backup.formats import generations
from balsad.balsadm.backup.full import run
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.targets import objects
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.backup.verification import chains, verify
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.commands import make_root
from balsad.balsadm.doctor.checks import BACKUPS, CHECKS
from balsad.balsadm.guard import daemon, history
from balsad.balsadm.invocation import archiving, continuous, installation, subcommand
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts import Texts
from balsad.ctl.console import Console
from tests.kit.balsadm.balsadm_kit import Answer, balsadm
from tests.kit.balsadm.model.hosts import InProcessRestoreTest
from tests.kit.processes.preloading import modules_to_preload
from tests.kit.random_operator.shortcuts import use_small_wal_segments
from tests.kit.waiting import TIMEOUT_S

GUARD_TIMINGS = history.Timings(check_interval_s=2.5, recheck_s=0.7, behind_s=4.0)
ARCHIVER_TIMINGS = {
    "election_poll_s": 0.4,
    "leases_poll_s": 3.0,
    "takeover_s": 2.0,
    "pulse_s": 6.0,
    "record_s": 2.0,
    "retry_s": 0.2,
    "retry_s_max": 0.8,
    "drain_s": 1.0,
    "silence_s": 2.0,
    "backup_retry_s": 0.5,
    "backup_pause_s": 0.0,
    "backup_check_s": 3.0,
}
BACKUP_CHECKS = [id for id, check in CHECKS.items() if check.needs == (BACKUPS,)]

_processes = multiprocessing.get_context("forkserver")
_processes.set_forkserver_preload([__name__, "pyrage", *modules_to_preload()])


class Bucket(DirectoryTarget):
    """`s3://NAME` as the directory NAME of the site. It checks the secret, and fails while NAME.down exists."""

    def __init__(self, site: Path, name: str, secret: str) -> None:
        super().__init__(str(site / name))
        self.url, self._site, self._name, self._secret = f"s3://{name}", site, name, secret

    def _problems(self) -> Any:
        if (self._site / f"{self._name}.down").exists():
            raise Problem("target", url=self.url, reason="503 Service Unavailable")
        if self._secret != (self._site / "secret").read_text():
            raise Problem("target-not-permitted", code=USAGE, url=self.url, reason="403 SignatureDoesNotMatch")
        return super()._problems()

    def check(self, **_: bool) -> None:
        self.list("claims/")

    def require_mounted(self, paths: Iterable[str]) -> None:
        """A bucket has no mount point."""


def _run_in_process(command: Sequence[str], **_: object) -> Any:
    arguments = list(command[command.index("-c") + 2 :])
    answer = balsadm(*arguments, *(BACKUP_CHECKS if "doctor" in arguments else ()))
    return SimpleNamespace(stdout=answer.out, stderr=answer.error, returncode=answer.code)


def _simulate(directory: Path, environ: dict[str, str], systemctl: Callable[..., str]) -> None:
    def open_bucket(_scheme: str, name: str, settings: Any, environ: Any, **_: bool) -> Bucket:
        keys = objects.s3_options(name, settings, environ)["credential_provider"]()
        return Bucket(directory.parent, name, keys["secret_access_key"])

    gc.freeze()  # A collection would copy all pages of the fork server.
    use_small_wal_segments()
    os.environ.clear()
    os.environ.update(environ, BALSAD_CONFIG=f"{directory}/clusters.toml", BALSAD_STATE_DIR=f"{directory}/state")
    sys.argv[0] = sys.executable
    socket.gethostname = lambda: directory.name
    systemd.UNITS = systemd.SECRETS = str(directory / "units")
    systemd.systemctl, systemd.read_log = systemctl, lambda *_: []
    objects.open_objects = open_bucket
    subcommand.subprocess = SimpleNamespace(run=_run_in_process, TimeoutExpired=subprocess.TimeoutExpired)
    for module in (run, verify, chains):
        module.RestoreTest = InProcessRestoreTest
    known = {field.name for field in fields(Timings)}
    archiving.TIMINGS = timings = Timings(**{name: value for name, value in ARCHIVER_TIMINGS.items() if name in known})
    archiving.Timings = lambda **changes: replace(timings, **changes)
    generations._REREAD_S = 3.0
    claims.RENEW_S, claims.SILENCE_S, claims._POLL_S = 1.5, 6.0, 0.3
    installation._POLL_S = continuous._POLL_S = 0.25
    daemon._RELOAD_S, daemon.record_samples = 0.3, lambda *_: None


def _command(directory: Path, environ: dict[str, str], arguments: list[str], typed: str, pipe: Connection) -> None:
    def systemctl(*words: str, check: bool = True) -> str:
        pipe.send(words)
        if (output := pipe.recv()) is None:
            raise KeyboardInterrupt
        return output

    _simulate(directory, environ, systemctl)
    with tempfile.TemporaryFile("w+") as file:
        print(typed, file=file, flush=True)
        file.seek(0)
        os.dup2(file.fileno(), 0)
        sys.stdin = file
        pipe.send(balsadm("-w", "json", *arguments))


def _guard(directory: Path, invocation: str) -> None:
    _simulate(directory, {"INVOCATION_ID": invocation}, lambda *_, **__: "active")
    with open(directory / "guard.log", "ab") as log:
        os.dup2(log.fileno(), 2)
    command, rest = make_root().find(["guard", "-C", "prod"])
    command.merged_flags.parse(rest)
    daemon.serve(Context(command, Console(2, 2), Texts("en"), "guard"), timings=GUARD_TIMINGS)


class Machine:
    def __init__(self, site: Path, name: str) -> None:
        self.name, self.directory = name, site / name
        (self.directory / "units").mkdir(parents=True)
        self._guard: Any = None
        self._is_enabled = False
        self._invocation = 0

    def run(
        self,
        *arguments: object,
        environ: dict[str, str] | None = None,
        typed: str = "",
        before_interrupt: Callable[[], None] | None = None,
    ) -> Answer:
        """With `before_interrupt`, the command gets Ctrl+C in place of restarting the guard."""
        ours, theirs = _processes.Pipe()
        words = [str(argument) for argument in arguments]
        process = _processes.Process(target=_command, args=(self.directory, environ or {}, words, typed, theirs))
        process.start()
        theirs.close()
        try:
            while not isinstance(message := ours.recv(), Answer):
                if before_interrupt and message[0] == "restart":
                    before_interrupt()
                    ours.send(None)
                else:
                    ours.send(self._systemctl(*message))
            return message
        finally:
            ours.close()
            process.kill()
            process.join()
            process.close()

    def _systemctl(self, verb: str, *_: str) -> str:
        if verb in ("stop", "restart"):
            self.stop_guard()
        if verb in ("start", "restart"):
            self.start_guard()
        self._is_enabled = verb == "enable" or (self._is_enabled and verb != "disable")
        return {
            "is-active": "active" if self.has_guard else "inactive",
            "is-enabled": "enabled" if self._is_enabled else "disabled",
            "show": f"InvocationID=run{self._invocation}",
        }.get(verb, "")

    @property
    def has_guard(self) -> bool:
        return self._guard is not None and self._guard.is_alive()

    def start_guard(self) -> None:
        if not self.has_guard:
            self._invocation += 1
            self._guard = _processes.Process(target=_guard, args=(self.directory, f"run{self._invocation}"))
            self._guard.start()

    def stop_guard(self, *, is_killed: bool = False) -> None:
        if (guard := self._guard) is not None:
            if not is_killed:
                guard.terminate()
                guard.join(TIMEOUT_S)
            guard.kill()
            guard.join()
            guard.close()
            self._guard = None

    def destroy(self) -> None:
        self.stop_guard(is_killed=True)
        shutil.rmtree(self.directory)

    def _state(self) -> dict[str, Any]:
        path = self.directory / "state" / "guard" / "prod.json"
        return json.loads(path.read_text()) if path.exists() else {"looked": 0, "troubles": []}

    @property
    def checked_at(self) -> float:
        """When the guard's last complete check began."""
        return self._state()["looked"]

    def alerts(self, since: float) -> list[dict[str, Any]]:
        """Those that the guard has sent, and has still found in a check that began after that time."""
        state = self._state()
        is_current = self.has_guard and state["looked"] > since
        return [own for own in state["troubles"] if is_current and own["told"] and own["seen"] >= state["looked"]]

    def log(self) -> str:
        path = self.directory / "guard.log"
        return path.read_text() if path.exists() else ""
