"""Unit tests of the hot packages, run on the compiled modules: both forms must behave alike."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = (*(f"server/{name}" for name in ["raft", "storage", "mvcc", "lease", "transport", "core", "api"]), "client")
# Tests that replace a constant or a method, which compiled code does not notice, or pass a call of their own class.
LEFT_OUT = (
    "tests/unit/server/api/test_api_v3_range_stream.py::test_it_needs_a_leader_if_the_client_says_so",
    "tests/unit/server/api/test_api_v3_streams.py::test_watched_keys_have_a_bound_on_their_bytes",
    "tests/unit/server/mvcc/test_mvcc_range_job.py::test_a_step_is_bounded_also_among_deleted_keys",
    "tests/unit/server/mvcc/test_mvcc_store.py::test_pages_of_an_older_revision_read_a_bounded_piece_of_what_came_since",
    "tests/unit/server/core/test_server_long_ranges.py::test_long_ranges_take_turns_and_say_what_was_there",
)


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


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.skipif(not os.environ.get("BALSAD_SOAK"), reason="takes five minutes: BALSAD_SOAK=1")
def test_hot_packages_pass_their_tests_compiled() -> None:
    built = subprocess.run(
        [sys.executable, "tools/compiled_build.py"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if built.returncode:
        # Anything else that stands in the way is an error.
        assert "there is no C compiler" in built.stderr or "not installed" in built.stderr, built.stderr
        pytest.skip(built.stderr.strip())
    environment = {name: value for name, value in os.environ.items() if name != "BALSAD_SOAK"}
    environment["PYTHONPATH"] = built.stdout.strip()
    which = "from balsad.base import wire; from balsad.server.raft import node; print(wire.__file__, node.__file__)"
    files = subprocess.run([sys.executable, "-c", which], env=environment, capture_output=True, text=True, check=True)
    assert all(name.endswith(".so") for name in files.stdout.split()), files.stdout
    command = [sys.executable, "-m", "balsad", "--version"]
    form = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True)
    assert json.loads(form.stderr.splitlines()[-1])["compiled"] is True
    packages = [f"tests/unit/{package}" for package in PACKAGES]
    deselected = [f"--deselect={name}" for name in LEFT_OUT]
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *deselected, *packages]
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-6000:]
