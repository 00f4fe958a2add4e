"""Kubernetes' storage tests, compiled to run against an external etcd.

    python -m tests.kit.judges kubernetes      builds what is missing (many minutes), into the cache of tests.kit.judges

| Program | What is in it |
|---|---|
| storage | `k8s.io/apiserver/pkg/storage/etcd3`: objects, their lists, pages and watches, leases, compaction |
| cacher | `k8s.io/apiserver/pkg/storage/cacher`: its watch cache |
| delegator | `k8s.io/apiserver/pkg/storage/cacher/delegator`: reads from it, writes past it |
| apiextensions | `k8s.io/apiextensions-apiserver/test/integration`: whole API servers with custom resources |

The first three start a server for each test: `testserver.go` here takes the place of the module's own, which runs an
etcd inside of the test program. The last asks one that runs already.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Final

import pytest

from tests.kit.judges import cache
from tests.kit.tiers import FULL_SOAK

RELEASE: Final = "0.38.0"
"""Of the modules below k8s.io; Kubernetes 1.38.0 is made of them."""
PROGRAMS: Final = {
    "storage": ("apiserver", "./pkg/storage/etcd3"),
    "cacher": ("apiserver", "./pkg/storage/cacher"),
    "delegator": ("apiserver", "./pkg/storage/cacher/delegator"),
    "apiextensions": ("apiextensions-apiserver", "./test/integration"),
}
"""Of each program, the module and the package whose tests it has."""
TEST_SERVER: Final = "pkg/storage/etcd3/testserver/test_server.go"


def find(program: str) -> str | None:
    path = cache() / f"kubernetes-{RELEASE}" / program
    return str(path) if path.exists() else None


def storage_tests(program: str) -> str:
    """The path of a test program, or skip the test; the long tests build what is missing."""
    if find(program) is None and FULL_SOAK and shutil.which("go"):
        build()
    path = find(program)
    if path is None:
        pytest.skip(f"Kubernetes' tests are not built: python -m tests.kit.judges kubernetes (needs Go): {program}")
    return path


def build() -> None:
    """Build the test programs that are missing."""
    target = cache() / f"kubernetes-{RELEASE}"
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target) as name:
        scratch = Path(name)
        for program, (module, package) in PROGRAMS.items():
            if (target / program).exists():
                continue
            command = ["go", "test", "-c", "-trimpath", "-ldflags=-s -w", "-o", str(scratch / program), package]
            subprocess.run(command, cwd=_source(module, scratch / module), env=_environment(), check=True)
            (scratch / program).rename(target / program)


def _environment() -> dict[str, str]:
    """Go fetches the newer release of itself that a module asks for."""
    return os.environ | {"GOTOOLCHAIN": "auto"}


def _source(module: str, directory: Path) -> Path:
    """A copy of a module of Kubernetes, with our server in the place of its own."""
    if not directory.exists():
        command = ["go", "mod", "download", "-json", f"k8s.io/{module}@v{RELEASE}"]
        output = subprocess.run(
            command, cwd=directory.parent, env=_environment(), check=True, stdout=subprocess.PIPE
        ).stdout
        subprocess.run(["cp", "-r", "--no-preserve=mode", json.loads(output)["Dir"], directory], check=True)
        if (directory / TEST_SERVER).exists():
            shutil.copyfile(Path(__file__).parent / "testserver.go", directory / TEST_SERVER)
    return directory
