"""Podman containers with minimal root file systems and host networking."""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tools.release import conda

PODMAN: Final = ("podman", "--cgroup-manager=cgroupfs", "--storage-driver=vfs")
"""As it works inside another container, too."""
LIMITS: Final = ("--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096")


@functools.cache
def why_not() -> str:
    """Why no container can run here; empty when it can."""
    if os.geteuid() != 0:
        return "containers need root here"
    return "" if shutil.which("podman") else "podman is not installed"


def podman(*arguments: str) -> tuple[str, ...]:
    """A command line of podman, or skip the test."""
    if why_not():
        pytest.skip(why_not())
    runtime = ("--runtime=runc",) if shutil.which("runc") else ()
    # Separate storage: the machine's own may have been created with another driver.
    storage = (f"--root={conda.cache() / 'containers'}", "--runroot=/run/balsad-dist-test")
    return (*PODMAN, *storage, *runtime, *arguments)


def old_system(root: Path) -> Path:
    """Make `root` a system that has glibc 2.17 and nothing else: no shell, no Python, no /etc."""
    libraries = conda.sysroot(conda.machine(), "2.17") / "lib64"  # that of CentOS 7
    (root / "lib64").mkdir(parents=True)
    for path in libraries.glob("*.so*"):
        shutil.copy(path, root / "lib64" / path.name)
    for directory in ("dev", "proc", "sys", "tmp"):
        (root / directory).mkdir()
    return root


def command(root: Path, *program: str, mounts: tuple[Path, ...] = (), options: tuple[str, ...] = ()) -> tuple[str, ...]:
    """A command line that runs a program in this root file system; `mounts` are there under their own paths."""
    volumes = [f"--volume={path}:{path}" for path in mounts]
    run = podman("run", "--rm", "--network=host", *LIMITS, *volumes, *options)
    return (*run, "--rootfs", str(root), *program)


def output(*words: str) -> str:
    """What a command printed. Fails the test if it did not end well."""
    done = subprocess.run(words, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode != 0:
        pytest.fail(f"{' '.join(words)}: {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout
