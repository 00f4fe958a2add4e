"""Wheels and the sdist install without a compiler into an empty environment, serve a put and run `balsad.testing`.

The tests build the pure wheel and install it offline. The wheels of `make dist` are tested with the matching Python
version, and pip installs their dependencies.
"""

from __future__ import annotations

import importlib.util
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.e2e.dist import files
from tests.kit.processes.servers import Program, clean_environment, run_tool, start
from tools.release import conda, source, wheels

pytestmark = [pytest.mark.slow, pytest.mark.long]

NEEDED = ("google", "crc32c", "hpack", "yaml", "_yaml", "bcrypt", "cryptography", "cffi", "_cffi_backend", "uvloop")
TESTING = """
import balsad, sys
from balsad.testing import Member

assert balsad.__file__.startswith(sys.prefix), balsad.__file__
with Member() as etcd:
    etcd.put("a", "1")
    print(etcd.get("a"))
"""


def serves(environment: Path, directory: Path) -> str:
    """Start the installed etcd and use it; the text of its `--version`."""
    with start(Program("wheel", (str(environment / "bin" / "etcd"),)), directory / "data") as member:
        etcdctl = str(environment / "bin" / "etcdctl")
        assert run_tool(etcdctl, f"--endpoints={member.client_url}", "put", "a", "b") == "OK\n"
    assert run_tool(str(environment / "bin" / "python"), "-c", TESTING) == "b'1'\n"
    command = [str(environment / "bin" / "etcd"), "--version"]
    return subprocess.run(command, capture_output=True, text=True, check=True, env=clean_environment()).stderr


def test_the_pure_wheel_without_a_network(tmp_path: Path) -> None:
    if importlib.util.find_spec("setuptools") is None:
        pytest.skip("setuptools is not installed")
    wheel = wheels.pure(source.read(), tmp_path)[0]
    environment = tmp_path / "environment"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", environment], check=True)
    (packages,) = environment.glob("lib/python*/site-packages")
    for name in NEEDED:
        spec = importlib.util.find_spec(name)
        if spec is not None:
            location = Path((spec.submodule_search_locations or [spec.origin])[0])
            (packages / location.name).symlink_to(location)
    pip = [sys.executable, "-m", "pip", "--python", str(environment / "bin" / "python"), "install", "-q"]

    run_tool(*pip, "--no-index", "--no-deps", "--no-compile", str(wheel))

    assert wheel.name.endswith("-py3-none-any.whl")
    assert '"compiled":false' in serves(environment, tmp_path)


@pytest.mark.parametrize("kind", [*wheels.PYTHONS, "pure", "sdist"])
def test_a_file_of_the_release(kind: str, tmp_path: Path) -> None:
    patterns = {"pure": "balsad-*-py3-none-any.whl", "sdist": "balsad-*.tar.gz"}
    tag = f"cp{kind.replace('.', '')}"
    listed = files.directory().glob(patterns.get(kind, f"balsad-*-{tag}-{tag}-*.whl"))
    paths = [path for path in listed if "-linux-" not in path.name]
    if not paths:
        pytest.skip(f"there is no such file in {files.directory()}: make dist ARGS=wheels")
    if not any(map(shutil.which, conda.PROGRAMS)):
        pytest.skip(f"one of {', '.join(conda.PROGRAMS)} brings the Pythons")
    python = wheels.interpreter(kind if kind in wheels.PYTHONS else wheels.PYTHONS[0])
    environment = tmp_path / "environment"
    run_tool(str(python), "-m", "venv", str(environment))

    pip = [str(environment / "bin" / "python"), "-m", "pip", "install", "-q", "--prefer-binary"]
    run_tool(*pip, str(paths[0]), env={"CC": "no-such-compiler"})

    assert f'"compiled":{"true" if kind in wheels.PYTHONS else "false"}' in serves(environment, tmp_path)
