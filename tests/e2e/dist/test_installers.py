"""Installation with pip, pipx and `uv tool`, and the client-only distribution beside the full one."""

from __future__ import annotations

import os
import subprocess
import sys
from itertools import permutations
from pathlib import Path

import pytest

from tools.release import client, source, wheels

pytestmark = [pytest.mark.slow, pytest.mark.long]
COMMANDS = ("balsad --version", "etcd --version", "etcdctl version", "etcdutl version", "balsadm version")
ORIGIN_IN_RELEASE_SOAK = {"pip": "git", "pipx": "wheel", "uv": "sdist"}


def run(*command: object, **variables: object) -> str:
    environ = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    environ |= {"BALSAD_COMPILE": "0"} | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(list(map(str, command)), env=environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def virtualenv(directory: Path) -> list[object]:
    """Create one; returns the pip command that manages it."""
    run(sys.executable, "-m", "venv", "--without-pip", directory)
    return [sys.executable, "-m", "pip", "-q", "--python", directory / "bin" / "python"]


@pytest.fixture(scope="module")
def distributions(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    dist, release = tmp_path_factory.mktemp("dist"), source.read()
    wheel, sdist = wheels.pure(release, dist)
    (client_wheel,) = client.build(release, dist)
    return {"wheel": str(wheel), "sdist": str(sdist), "git": f"git+file://{source.ROOT}", "client": str(client_wheel)}


@pytest.fixture(scope="module")
def installers(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("installers")
    run(*virtualenv(directory), "install", "--no-compile", "pipx>=1.7,<2", "uv>=0.5,<1")
    return directory / "bin"


@pytest.mark.parametrize(
    ("installer", "origin"),
    [
        pytest.param(installer, origin, marks=pytest.mark.soak(release=origin == ORIGIN_IN_RELEASE_SOAK[installer]))
        for installer in ("pip", "pipx", "uv")
        for origin in ("wheel", "sdist", "git")
    ],
)
def test_all_commands_start(
    distributions: dict[str, str], installers: Path, tmp_path: Path, installer: str, origin: str
) -> None:
    commands, home = tmp_path / "bin", installers.parent
    if installer == "pip":
        run(*virtualenv(tmp_path), "install", "--no-compile", distributions[origin])
    elif installer == "pipx":
        directories = {"PIPX_HOME": tmp_path / "pipx", "PIPX_BIN_DIR": commands, "PIPX_MAN_DIR": tmp_path / "man"}
        directories |= {"PIPX_SHARED_LIBS": home / "shared", "PIPX_DEFAULT_BACKEND": "pip"}
        run(installers / "pipx", "install", "--pip-args=--no-compile", distributions[origin], **directories)
    else:
        directories = {"UV_TOOL_DIR": tmp_path / "uv", "UV_TOOL_BIN_DIR": commands, "UV_CACHE_DIR": home / "cache"}
        run(installers / "uv", "tool", "install", "--python", sys.executable, distributions[origin], **directories)

    for command in COMMANDS:
        name, argument = command.split()
        assert run(commands / name, argument)


@pytest.mark.parametrize("order", list(permutations(["wheel", "client"])), ids="-".join)
def test_either_distribution_survives_the_removal_of_the_other(
    distributions: dict[str, str], tmp_path: Path, order: tuple[str, str]
) -> None:
    pip, python = virtualenv(tmp_path), tmp_path / "bin" / "python"
    probe = "import importlib.util, balsad.client.sync; print(bool(importlib.util.find_spec('balsad.server')))"
    for kind in order:
        run(*pip, "install", "--no-index", "--no-deps", "--no-compile", distributions[kind])
    assert run(python, "-c", probe) == "True\n"

    removed = order[0]
    run(*pip, "uninstall", "--yes", "balsad" if removed == "wheel" else "balsad-client")

    assert run(python, "-c", probe) == f"{removed == 'client'}\n"
