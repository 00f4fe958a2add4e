"""The `balsadm` distribution installs one command and does not shadow etcd's programs."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from email import message_from_string
from pathlib import Path

import pytest

from balsad import __version__
from tests.kit.processes.servers import clean_environment

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Built from a copy: a build leaves its traces beside its source."""
    scratch = tmp_path_factory.mktemp("package")
    listing = subprocess.run(
        ["git", "ls-files", "tools/balsadm_package", "src/balsad/__init__.py"], cwd=ROOT, capture_output=True, text=True
    )
    if listing.returncode:
        pytest.skip("not a git checkout")
    for name in listing.stdout.split():
        (scratch / name).parent.mkdir(parents=True, exist_ok=True)
        (scratch / name).write_bytes((ROOT / name).read_bytes())
    pip(sys.executable, "wheel", "--no-deps", "--no-build-isolation", "-w", scratch, scratch / "tools/balsadm_package")
    (built,) = scratch.glob("balsadm-*.whl")
    return built


def pip(python: str | Path, *args: object, **environ: str) -> str:
    done = subprocess.run(
        [str(python), "-m", "pip", *map(str, args)],
        env={**clean_environment(), "PIP_DISABLE_PIP_VERSION_CHECK": "1", **environ},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    assert done.returncode == 0, done.stdout[-4000:]
    return done.stdout


def test_package_has_one_command_and_requires_the_same_balsad_version(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = archive.namelist()
        (metadata,) = [archive.read(name).decode() for name in names if name.endswith("METADATA")]
        (commands,) = [archive.read(name).decode() for name in names if name.endswith("entry_points.txt")]

    assert all(".dist-info/" in name for name in names)
    assert message_from_string(metadata).get_all("Requires-Dist") == [f"balsad[ops]=={__version__}"]
    assert commands.split() == ["[console_scripts]", "balsadm", "=", "balsad.balsadm.cli:main"]


def test_installed_package_runs_and_adds_no_other_program(wheel: Path, tmp_path: Path) -> None:
    pip(
        sys.executable,
        "install",
        "--no-deps",
        "--no-warn-script-location",
        "--ignore-installed",
        "--prefix",
        tmp_path,
        wheel,
    )
    assert [path.name for path in (tmp_path / "bin").iterdir()] == ["balsadm"]

    environ = {**clean_environment(), "BALSAD_LANG": "en", "PYTHONPATH": str(ROOT / "src")}
    done = subprocess.run([tmp_path / "bin" / "balsadm", "help"], env=environ, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "backup run" in done.stdout


@pytest.mark.skipif(not os.environ.get("BALSAD_SOAK"), reason="asks pip's index for all that it needs: BALSAD_SOAK=1")
def test_a_fresh_environment_gets_all_dependencies(wheel: Path, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    python = tmp_path / "venv" / "bin" / "python"
    pip(python, "wheel", "--no-deps", "-w", tmp_path, ROOT, BALSAD_COMPILE="0")
    pip(python, "install", "--find-links", tmp_path, wheel)

    imported = subprocess.run(
        [python, "-c", "import obstore, pyrage, zstandard, asyncssh"], capture_output=True, text=True
    )
    assert imported.returncode == 0, imported.stderr
    done = subprocess.run([python.with_name("balsadm"), "help"], env=clean_environment(), capture_output=True)
    assert done.returncode == 0, done.stderr
