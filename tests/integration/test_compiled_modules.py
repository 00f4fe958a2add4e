"""The modules that mypyc compiles. `.ci/smoke compiled` runs their tests on the compiled build."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.slow
@pytest.mark.long
def test_a_newer_python_finds_no_fault_in_their_types(tmp_path: Path) -> None:
    """mypyc refuses all for one error of types, and pip then installs without compiled modules. As in pip's own
    environment, where nothing is installed beside mypy."""
    settings = ["--config-file=tools/compiled.ini", f"--cache-dir={tmp_path}", "--no-site-packages"]
    check = "from compiled_build import modules; from mypy.main import main; main(args=[*sys.argv[1:], *modules()])"
    command = [sys.executable, "-c", f"import sys; sys.path.insert(0, 'tools'); {check}", *settings]

    done = subprocess.run([*command, "--python-version=3.15"], cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
