"""The `balsadm` distribution installs one command and does not shadow etcd's programs."""

from __future__ import annotations

import ast
import shutil
import subprocess
import sys
import zipfile
from email import message_from_string
from pathlib import Path

import pytest

from balsad import __version__
from tests.kit.processes.servers import clean_environment

ROOT = Path(__file__).resolve().parents[3]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    scratch = tmp_path_factory.mktemp("package")
    pip(sys.executable, "wheel", "--no-deps", "--no-index", "-w", scratch, ROOT / "tools/balsadm_package")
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


@pytest.mark.long
def test_package_requires_no_distribution_that_has_etcds_commands(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        metadata = message_from_string(archive.read(f"balsadm-{__version__}.dist-info/METADATA").decode())

    requirements = metadata.get_all("Requires-Dist")
    assert any(name.startswith("zstandard") for name in requirements)
    assert not any(name.startswith("balsad") for name in requirements)


def test_installed_package_runs_and_adds_no_other_program(wheel: Path, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    before = set((tmp_path / "bin").iterdir())

    pip(sys.executable, "--python", tmp_path / "bin/python", "install", "--no-deps", "--no-compile", wheel)

    (command,) = set((tmp_path / "bin").iterdir()) - before
    assert "backup run" in subprocess.check_output([command, "help", "--all"], env=clean_environment(), text=True)
    completion = tmp_path / "share/bash-completion/completions/balsadm"
    subprocess.run(["bash", "-c", 'source "$0" && complete -p balsadm', completion], check=True)


@pytest.mark.skipif(not shutil.which("groff"), reason="groff is not installed")
def test_the_man_page_renders_without_warnings(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        page = archive.read(f"balsadm-{__version__}.data/data/share/man/man1/balsadm.1")

    done = subprocess.run(["groff", "-man", "-ww", "-Tutf8", "-P-cbou"], input=page, capture_output=True, check=True)

    assert done.stderr == b""
    assert b"balsadm recover space --dry-run" in done.stdout


@pytest.mark.soak
def test_a_fresh_environment_gets_all_dependencies(wheel: Path, tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    python = tmp_path / "venv" / "bin" / "python"
    pip(python, "install", wheel)

    imported = subprocess.run(
        [python, "-c", "import obstore, pyrage, zstandard, asyncssh"], capture_output=True, text=True
    )
    assert imported.returncode == 0, imported.stderr
    done = subprocess.run([python.with_name("balsadm"), "help"], env=clean_environment(), capture_output=True)
    assert done.returncode == 0, done.stderr


def test_an_old_python_is_told_what_it_needs() -> None:
    package = ROOT / "tools/balsadm_package"
    ast.parse((package / "backend.py").read_text(), feature_version=(3, 7))
    code = "import sys, backend; sys.version_info = (3, 9); backend.build_wheel('.')"

    done = subprocess.run([sys.executable, "-B", "-c", code], cwd=package, capture_output=True, text=True)

    assert done.returncode == 1 and "Python 3.11" in done.stderr
    assert (ROOT / done.stderr.split()[-1]).is_file()
