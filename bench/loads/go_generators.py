"""The load generators in `kubeload/`. They use the Go client of Kubernetes, so the groups that run them need Go."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from bench.harness.settings import Settings
from bench.loads.connection import LoadError

SOURCE: Final = Path(__file__).with_name("kubeload")
TIMEOUT_S: Final = 3600.0


def program(settings: Settings, name: str) -> str:
    """The path of `kubeload` or `apiserver`, which are built on first use. Raises LoadError."""
    return str(settings.shared_resource("go generators", lambda: _build(settings)) / name)


@contextlib.contextmanager
def _build(settings: Settings) -> Iterator[Path]:
    go = shutil.which("go")
    if go is None:
        raise LoadError("the groups kubernetes, restart and stress need Go: install it, or select other groups")
    with settings.temporary_directory() as directory:
        run(go, "build", "-C", str(SOURCE), "-buildvcs=false", "-o", str(directory.resolve()), "./...")
        yield directory


def run(*command: str) -> str:
    """Run a command and return its output. Raises LoadError."""
    completed = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if completed.returncode != 0:
        raise LoadError(f"{Path(command[0]).name} failed: {completed.stderr.strip()[-500:]}")
    return completed.stdout
