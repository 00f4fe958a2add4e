"""Wheels: compiled ones for each Python, a pure one for all others, and the sdist."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from . import conda, packing
from .source import ROOT, CannotBuildError, Source, copy_to, digest

PYTHONS: Final = ("3.11", "3.12", "3.13", "3.14", "3.15")
GLIBC: Final = "2_17"
"""The oldest glibc that the wheels run with, as manylinux writes it."""


def build(source: Source, dist: Path) -> list[Path]:
    """Write all wheels and the sdist."""
    written = [_copy(compiled(source, python, conda.machine()), dist) for python in PYTHONS]
    return [*written, *pure(source, dist)]


def pure(source: Source, dist: Path) -> list[Path]:
    """Write the wheel that runs with any Python, and the sdist."""
    with tempfile.TemporaryDirectory(prefix="balsad-wheels-") as scratch:
        work = Path(scratch, "source")
        work.mkdir()
        copy_to(work)
        variables = {**environment(source), "BALSAD_COMPILE": "0"}
        for arguments in (["bdist_wheel"], ["sdist", "--formats=tar"]):
            run([sys.executable, "setup.py", "-q", *arguments, "-d", scratch], cwd=work, env=variables)
        written = [_copy(path, dist) for path in Path(scratch).glob("*.whl")]
        return written + [_sorted_sdist(path, dist, source) for path in Path(scratch).glob("*.tar")]


def _copy(wheel: Path, dist: Path) -> Path:
    return Path(shutil.copyfile(wheel, dist / wheel.name))


def _sorted_sdist(path: Path, dist: Path, source: Source) -> Path:
    """Repack the sdist reproducibly, because setuptools writes the build time into it."""
    with tempfile.TemporaryDirectory() as directory, tarfile.open(path) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        tar.extractall(directory)
        packed = dist / f"{path.name}.gz"
        packed.write_bytes(packing.compress_gzip(packing.tar_bytes(Path(directory), epoch=source.epoch)))
        return packed


def compiled(source: Source, python: str, target: conda.Machine) -> Path:
    """The wheel for one version of Python, rebuilt when the source has changed."""
    tag = f"cp{python.replace('.', '')}-{target.go}"
    sources = digest(
        "src/",
        "setup.py",
        "pyproject.toml",
        "README.md",
        "LICENSE",
        "tools/compiled",
        "tools/launcher",
        "tools/upgrade",
    )
    cached = conda.cache() / "wheels" / f"{tag}-{source.commit or 'unknown'}-{sources}"
    with _lock(tag):
        if not cached.is_dir():
            program = interpreter(python)
            if not any(program.parent.glob("mypy")):
                run([str(program), "-m", "pip", "install", "-q", *_build_requirements()])
            _build(source, program, tag, cached, target)
    (wheel,) = cached.glob("*.whl")
    return wheel


def interpreter(python: str) -> Path:
    """A Python of this version, from conda-forge."""
    if python == "3.13":
        return conda.pinned_python(conda.machine()) / "bin" / "python"
    return conda.environment(f"python{python}", [f"python={python}", "pip"]) / "bin" / "python"


@contextmanager
def _lock(tag: str) -> Iterator[None]:
    """One build of a kind at a time."""
    path = conda.cache() / "build" / f"{tag}.lock"
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _build_requirements() -> list[str]:
    return ["setuptools>=77", "mypy", "-c", str(ROOT / "requirements-dev.txt")]


def _build(source: Source, interpreter: Path, tag: str, cached: Path, target: conda.Machine) -> None:
    """Compile in a persistent directory, so that the next build compiles only what has changed."""
    work = conda.cache() / "build" / tag
    work.mkdir(parents=True, exist_ok=True)
    copy_to(work)
    compiler = " ".join(conda.compiler(target))
    compiler_variables = {"CC": compiler, "LDSHARED": f"{compiler} -pthread -shared"}
    if target != conda.machine():  # only for the archive: this machine's Python, with the other one's headers
        compiler_variables["CC"] += f" -I{conda.pinned_python(target)}/include/python3.13"
        compiler_variables["SETUPTOOLS_EXT_SUFFIX"] = f".cpython-313-{target.kernel}-linux-gnu.so"
        compiler_variables["_PYTHON_HOST_PLATFORM"] = f"linux-{target.kernel}"
    variables = {**environment(source), **compiler_variables, "BALSAD_COMPILE": "1"}
    setup = [str(interpreter), "setup.py", "-q"]
    print(f"wheel {tag}: compiling", flush=True)
    run([*setup, "build"], cwd=work, env=variables)
    raw = work / "dist"
    shutil.rmtree(raw, ignore_errors=True)
    run([*setup, "bdist_wheel", "--skip-build", "-d", str(raw)], cwd=work, env=variables)
    (wheel,) = raw.glob("*.whl")
    staging = cached.with_name(f"{cached.name}.new")
    shutil.rmtree(staging, ignore_errors=True)
    tools = conda.compilers(conda.machine()) / "bin"
    variables["PATH"] = f"{tools}{os.pathsep}{variables['PATH']}"
    platform = f"manylinux_{GLIBC}_{target.kernel}" if target == conda.machine() else "auto"
    run([str(tools / "auditwheel"), "repair", "--plat", platform, "-w", str(staging), str(wheel)], env=variables)
    staging.rename(cached)


def pip() -> list[str]:
    """The pip of the Python that runs this."""
    return [sys.executable, "-m", "pip", "--disable-pip-version-check"]


def environment(source: Source) -> dict[str, str]:
    """Environment variables for a release build. The hash seed is fixed because output depends on set order."""
    fixed = {"SOURCE_DATE_EPOCH": str(source.epoch), "BALSAD_COMMIT": source.commit, "PYTHONHASHSEED": "0"}
    return {**os.environ, **fixed}


def run(command: list[str], *, cwd: Path = ROOT, env: dict[str, str] | None = None) -> None:
    result = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CannotBuildError(f"{' '.join(command)} failed:\n{(result.stdout + result.stderr)[-4000:]}")
