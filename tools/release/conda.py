"""Pythons and the compiler, from conda-forge: they need no newer glibc than 2.17.

Each environment is a separate directory in the cache; the host system is not modified.
"""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from .source import ROOT, CannotBuildError

PROGRAMS: Final = ("micromamba", "mamba", "conda")
COMPILERS: Final = ("gcc_{conda}=14", "sysroot_{conda}=2.17", "patchelf", "auditwheel")


@dataclass(frozen=True, slots=True)
class Machine:
    """The names of a CPU architecture in each packaging system."""

    kernel: str
    go: str
    conda: str


MACHINES: Final = {
    "x86_64": Machine("x86_64", "amd64", "linux-64"),
    "aarch64": Machine("aarch64", "arm64", "linux-aarch64"),
}


def machine() -> Machine:
    architecture = MACHINES.get(platform.machine())
    if architecture is None or platform.system() != "Linux":
        current = f"{platform.system()} on {platform.machine()}"
        raise CannotBuildError(f"releases are built on Linux, on x86_64 or aarch64; this is {current}")
    return architecture


def cache() -> Path:
    """Where environments and compiled modules are kept: BALSAD_DIST_CACHE, or the user's cache."""
    override = os.environ.get("BALSAD_DIST_CACHE")
    return (
        Path(override)
        if override
        else Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "balsad" / "dist"
    )


def environment(name: str, packages: Sequence[str]) -> Path:
    """An environment directory with these packages, created on first use. Raises CannotBuildError."""
    specs = sorted(package.format(conda=machine().conda) for package in packages)
    target = cache() / f"{name}-{hashlib.sha256(' '.join(specs).encode()).hexdigest()[:10]}"
    complete = target / ".complete"
    if complete.exists():
        return target
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if program is None:
        raise CannotBuildError(f"one of {', '.join(PROGRAMS)} must be on PATH to install Python and the compiler")
    print(f"{name}: {' '.join(specs)}", flush=True)
    shutil.rmtree(target, ignore_errors=True)
    command = [program, "create", "-y", "-q", "-p", str(target), "-c", "conda-forge", "--override-channels", *specs]
    variables = {**os.environ, "MAMBA_ROOT_PREFIX": str(cache() / "packages")}
    result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CannotBuildError(f"{program} could not install {' '.join(specs)}:\n{result.stdout}{result.stderr}")
    complete.touch()
    return target


def pinned_python() -> list[str]:
    """The pinned builds of the archive's Python and its libraries, or the newest if this architecture has no pins."""
    pins = ROOT / "packaging" / "archive" / f"{machine().conda}.txt"
    if pins.is_file():
        return [line for line in pins.read_text().splitlines() if line and not line.startswith("#")]
    return ["python=3.13"]


def compilers() -> Path:
    return environment("compilers", COMPILERS)


def tool(name: str) -> str:
    """The path of a program of binutils or gcc, for this machine."""
    (path,) = compilers().glob(f"bin/{machine().kernel}-conda-linux-gnu-{name}")
    return str(path)


def compiler() -> list[str]:
    """gcc without conda's specs, which would add the compiler's directory to each file's library search path."""
    return [tool("gcc"), "-specs=builtin.specs"]
