"""Contenders: balsad, uncompiled or compiled, and the real etcd, with the commands of their tools."""

from __future__ import annotations

import os
import platform
import subprocess
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

from bench.loads.connection import LoadError
from tests.kit.judges import newest
from tests.kit.processes.servers import Program
from tests.kit.real import real_etcd, real_etcdutl

ROOT = Path(__file__).resolve().parents[2]
UNCOMPILED = "uncompiled"
COMPILED = "compiled"
ETCD = "etcd"

FLAGS = ("--heartbeat-interval=100", "--election-timeout=1000", "--log-level=warn")
"""etcd's default timings; test servers otherwise use shorter ones."""


@dataclass(frozen=True, slots=True)
class Contender:
    """`build` is the label of its result rows; `etcdutl` is the command of its offline tool."""

    build: str
    program: Program
    etcdutl: tuple[str, ...]


def describe_interpreter() -> str:
    """The interpreter that runs balsad, and the optimizations that its build configuration records."""
    arguments = sysconfig.get_config_var("CONFIG_ARGS") or ""
    options = (("PGO", "--enable-optimizations"), ("LTO", "--with-lto"))
    recorded = " and ".join(name for name, option in options if option in arguments and f"{option}=no" not in arguments)
    origin = " from conda-forge" if "conda-forge" in sys.version else ""
    build = f"built with {recorded}" if recorded else "whose build configuration records neither PGO nor LTO"
    return f"{platform.python_implementation()} {platform.python_version()}{origin}, {build}"


def etcd(command: str = "") -> Contender:
    """The newest etcd that was built, or the server that `command` starts."""
    program = Program(ETCD, tuple(command.split()) or (newest("etcd") or real_etcd(),))
    return Contender(ETCD, program, (newest("etcdutl") or real_etcdutl(),))


def balsad(build: str) -> Contender:
    """A build of balsad. Raises LoadError if it is not available."""
    # Without `env`, the test kit would fork a process that has already imported balsad, which shortens its start.
    python: tuple[str, ...] = ("env", sys.executable)
    if build == COMPILED:
        python = ("env", f"PYTHONPATH={_compiled_directory()}", sys.executable)
    _compile_to_bytecode(python, _package_directory(build, python))
    etcdutl = (*python, "-c", "import sys; from balsad.ctl.etcdutl import main; sys.exit(main())")
    return Contender(build, Program(build, (*python, "-m", "balsad")), etcdutl)


def _compiled_directory() -> str:
    """The directory of the compiled build, rebuilt if the source has changed. Raises LoadError."""
    if existing := os.environ.get("BALSAD_BENCH_COMPILED"):
        return os.path.abspath(existing)
    result = subprocess.run(
        [sys.executable, ROOT / "tools" / "compiled_build.py"], capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise LoadError(f"{result.stderr.strip()}\nUse --form uncompiled to measure without compiling.")
    return result.stdout.strip()


def custom_server(command: str) -> Contender:
    """Another server to measure instead of balsad, for experiments."""
    return Contender("ours", Program("ours", tuple(command.split())), (real_etcdutl(),))


def _package_directory(build: str, python: tuple[str, ...]) -> Path:
    """The package's directory. Verifies that the interpreter imports the requested build."""
    code = "import balsad.base.wire; print(balsad.base.wire.__file__)"
    module_path = Path(subprocess.run([*python, "-c", code], capture_output=True, text=True, check=True).stdout.strip())
    if (module_path.suffix == ".so") != (build == COMPILED):
        raise LoadError(f"{build}: the wrong build of balsad was imported, from {module_path}")
    return module_path.parents[1]


def _compile_to_bytecode(python: tuple[str, ...], package: Path) -> None:
    """Write bytecode, as pip does on installation.

    Otherwise, if PYTHONDONTWRITEBYTECODE is set, every start would recompile the modules of a source tree.
    """
    subprocess.run([*python, "-m", "compileall", "-q", str(package)], check=True)
