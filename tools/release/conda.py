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
CROSS_COMPILERS: Final = ("gcc_impl_{conda}=14", "sysroot_{conda}=2.17")


@dataclass(frozen=True, slots=True)
class Machine:
    """The names of a CPU architecture in each packaging system."""

    kernel: str
    go: str
    conda: str
    glibc: str
    """The oldest glibc that its archive runs with. obstore has no arm64 wheel for 2.17."""


MACHINES: Final = {
    "x86_64": Machine("x86_64", "amd64", "linux-64", "2.17"),
    "aarch64": Machine("aarch64", "arm64", "linux-aarch64", "2.24"),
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


def environment(name: str, packages: Sequence[str], runs_on: Machine | None = None) -> Path:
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
    if runs_on is not None and runs_on != machine():
        variables |= {"CONDA_SUBDIR": runs_on.conda, "CONDA_OVERRIDE_GLIBC": runs_on.glibc}
    result = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CannotBuildError(f"{program} could not install {' '.join(specs)}:\n{result.stdout}{result.stderr}")
    complete.touch()
    return target


def pinned_python(target: Machine) -> Path:
    """The environment with the pinned builds of the archive's Python and its libraries."""
    lines = (ROOT / "packaging" / "archive" / f"{target.conda}.txt").read_text().splitlines()
    return environment("python3.13", [*(line for line in lines if line and not line.startswith("#")), "pip"], target)


def compilers(target: Machine) -> Path:
    packages = COMPILERS if target == machine() else CROSS_COMPILERS
    return environment("compilers", [package.format(conda=target.conda) for package in packages])


def tool(name: str, target: Machine) -> str:
    """The path of a program of binutils or gcc."""
    (path,) = compilers(target).glob(f"bin/{target.kernel}-conda-linux-gnu-{name}")
    return str(path)


def compiler(target: Machine) -> list[str]:
    """gcc without conda's specs, which would add the compiler's directory to each file's library search path."""
    return [tool("gcc", target), "-specs=builtin.specs"]


def sysroot(target: Machine, glibc: str) -> Path:
    """A root directory with this version of the C library."""
    directory = environment(f"glibc-{glibc}", [f"sysroot_{target.conda}={glibc}"])
    return directory / f"{target.kernel}-conda-linux-gnu" / "sysroot"


def emulator(target: Machine) -> list[str]:
    """What to put before a program for `target` to run it here. Raises CannotBuildError."""
    if target == machine():
        return []
    qemu = shutil.which(f"qemu-{target.kernel}-static") or shutil.which(f"qemu-{target.kernel}")
    if qemu is None:
        raise CannotBuildError(f"{target.go} needs qemu-user-static; to leave it out, pass --arch {machine().go}")
    return [qemu, "-L", str(sysroot(target, "2.28"))]
