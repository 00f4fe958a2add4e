"""Services on Go's clientv3, which register themselves and elect a leader. registry.go is their program."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit.waiting import TIMEOUT_S

PREFIX = "/app/"
SERVICES = f"{PREFIX}services/"
ELECTION = f"{PREFIX}election/"
NAMES = ("a", "b", "c")
TTL_S = 30
_SOURCE = Path(__file__).with_suffix(".go")
_MODULE = Path(__file__).parents[1] / "judges" / "etcd-3.7"
"""It pins clientv3."""


def build(directory: Path) -> Path:
    """Build the program, or skip the test."""
    if shutil.which("go") is None:
        pytest.skip("the service registry is not built (needs Go)")
    command = ["go", "build", "-C", _MODULE, "-buildvcs=false", "-trimpath", "-o", directory / "registry", _SOURCE]
    subprocess.run(command, env=os.environ | {"GOTOOLCHAIN": "auto"}, check=True)
    return directory / "registry"


class Services:
    def __init__(self, program: Path, endpoints: Sequence[str], directory: Path) -> None:
        self._command = [str(program), ",".join(endpoints), PREFIX]
        self._directory = directory
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self) -> None:
        for name in NAMES:
            with open(self._directory / f"{name}.out", "w") as out, open(self._directory / f"{name}.log", "a") as log:
                self._processes[name] = subprocess.Popen([*self._command, name, str(TTL_S)], stdout=out, stderr=log)

    def stop(self, number: int = signal.SIGTERM) -> None:
        for process in self._processes.values():
            process.send_signal(number)
        for process in self._processes.values():
            process.wait(TIMEOUT_S)

    def resign(self, name: str) -> None:
        self._processes[name].send_signal(signal.SIGUSR1)

    def leaders(self) -> list[str]:
        """Those that believe that they lead."""
        return [name for name in NAMES if (self._directory / f"{name}.out").read_text().endswith("leader\n")]


@contextmanager
def running_services(program: Path, endpoints: Sequence[str], directory: Path) -> Iterator[Services]:
    services = Services(program, endpoints, directory)
    try:
        services.start()
        yield services
    finally:
        services.stop(signal.SIGKILL)
