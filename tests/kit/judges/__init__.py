"""The newest real etcd of each release line, built from its published Go modules.

    python -m tests.kit.judges                 builds what is missing (minutes), into a cache that outlives the checkout
    python -m tests.kit.judges kubernetes      the same for Kubernetes' storage tests: tests/kit/judges/kubernetes

Each directory `etcd-X.Y` pins one release. Tests ask `judge("3.6", "etcd")` for a program and are skipped where it was
not built; they never build by themselves.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import pytest

from tests.kit.tiers import MAKE_TEST_PATHS

HERE: Final = Path(__file__).parent
LINES: Final = ("3.5", "3.6", "3.7")
PROGRAMS: Final = {"etcd": "server", "etcdctl": "etcdctl", "etcdutl": "etcdutl"}
"""Of each program, the module below go.etcd.io/etcd that has it."""


def cache() -> Path:
    """Where the programs are kept: BALSAD_JUDGES, or the user's cache."""
    own = os.environ.get("BALSAD_JUDGES")
    return Path(own) if own else Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "balsad" / "judges"


def release(line: str) -> str:
    """The reference release of a line, such as "3.6.18" for "3.6"."""
    match = re.search(r"go\.etcd\.io/etcd/server/v3 v(\S+)", (HERE / f"etcd-{line}" / "go.mod").read_text())
    assert match, f"etcd-{line}/go.mod requires no server"
    return match[1]


def find(line: str, program: str) -> str | None:
    """The path of `etcd`, `etcdctl` or `etcdutl` of a line, or None where it was not built."""
    _note_test()
    path = cache() / release(line) / program
    return str(path) if path.exists() else None


def _note_test() -> None:
    """Add a running test of `make test` to the file BALSAD_JUDGED: `.ci/run` runs those again without judges."""
    notes = os.environ.get("BALSAD_JUDGED")
    test, _, phase = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")
    if notes and test.startswith(MAKE_TEST_PATHS):
        with open(notes, "a") as file:
            # What a fixture asks for may be shared by the tests of the file.
            file.write((test if phase == "(call)" else test.partition("::")[0]) + "\n")


def newest(program: str = "etcd") -> str | None:
    """The newest of all that were built, or None."""
    return next((path for line in reversed(LINES) if (path := find(line, program))), None)


def judge(line: str, program: str = "etcd") -> str:
    """As `find`, but skips the test where the program is missing."""
    path = find(line, program)
    if path is None:
        pytest.skip(f"{program} {release(line)} is not built: python -m tests.kit.judges (needs Go)")
    return path


def build(line: str) -> None:
    """Build the three programs of a line, unless they are there."""
    target = cache() / release(line)
    if target.exists():
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        module, programs = Path(scratch, "module"), Path(scratch, "programs")
        shutil.copytree(HERE / f"etcd-{line}", module)
        programs.mkdir()
        for name, part in PROGRAMS.items():
            package = f"go.etcd.io/etcd/{part}/v3"
            command = ["go", "build", "-trimpath", "-o", str(programs / name), package]
            subprocess.run(command, cwd=module, check=True)
        programs.rename(target)


def main(arguments: list[str]) -> int:
    if shutil.which("go") is None:
        print("Go 1.26 or newer is needed to build the real etcd; the tests that want it are skipped.", file=sys.stderr)
        return 1
    if arguments == ["kubernetes"]:
        from tests.kit.judges import kubernetes

        kubernetes.build()
        return 0
    for line in LINES:
        build(line)
        print(f"etcd {release(line)}: {cache() / release(line)}")
    return 0
