"""The load generator `bench/loads/kubeload`, for tests at the size of a large Kubernetes cluster."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from bench.cells.stress import POD_BYTES
from bench.loads.go_generators import SOURCE

PODS_PER_GIB = 175_000


def build(directory: Path) -> Path:
    """Build the generator, or skip the test."""
    if shutil.which("go") is None:
        pytest.skip("the load generator is not built (needs Go)")
    subprocess.run(["go", "build", "-C", SOURCE, "-buildvcs=false", "-o", directory / "kubeload"], check=True)
    return directory / "kubeload"


@dataclass(frozen=True)
class Kubeload:
    program: Path
    endpoint: str
    pods: int

    def _command(self, *arguments: str) -> list[str]:
        sizes = [f"-pods={self.pods}", f"-size={POD_BYTES}"]
        return [str(self.program), f"-endpoints={self.endpoint}", *sizes, *arguments]

    def fill(self) -> None:
        subprocess.run(self._command("fill"), stdout=subprocess.DEVNULL, check=True)

    @contextlib.contextmanager
    def running(self, *flags: str) -> Iterator[dict[str, Any]]:
        """Apply the load during the block. Afterwards the dict holds the generator's report."""
        report: dict[str, Any] = {}
        with subprocess.Popen(self._command("-for=24h", "-verify", *flags, "run"), stdout=subprocess.PIPE) as process:
            try:
                yield report
                process.terminate()
                report.update(json.loads(process.communicate()[0]))
            finally:
                process.kill()
