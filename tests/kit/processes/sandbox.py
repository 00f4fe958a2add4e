"""A sandbox for a test: network, mount and PID namespaces that disappear with the test.

`run(name, folder)` starts `python -m tests.nemesis.scenario_runner name folder` (or another module) as PID 1 of the
new namespaces. There it can cut links, fill disks and kill processes without any effect outside.
"""

from __future__ import annotations

import functools
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.processes.servers import clean_environment

SKIPPED = 77  # the body's exit status that means: not possible here
INTO = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
ROOT = Path(__file__).resolve().parents[3]

PROBE = """
set -e
mount -t tmpfs tmpfs /run
ip link set lo up
ip link add probe0 type bridge
ip netns add probe
ip netns exec probe iptables -w -A INPUT -s 192.0.2.1 -j DROP
"""


@functools.cache
def why_not() -> str:
    """Why no sandbox can be created here; empty if one can."""
    missing = [tool for tool in ("unshare", "ip", "iptables", "mount") if shutil.which(tool) is None]
    if missing:
        return f"{', '.join(missing)} not found"
    try:
        probe = subprocess.run(
            [*INTO, "sh", "-c", PROBE],
            capture_output=True,
            text=True,
            timeout=30,
            stdin=subprocess.DEVNULL,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"no namespaces: {error}"
    if probe.returncode != 0:
        return f"no namespaces: {(probe.stderr or probe.stdout).strip()}"
    return ""


def run(name: str, folder: Path, seconds: float, body: str = "tests.nemesis.scenario_runner") -> None:
    """Run the scenarios `name` (comma-separated) of the module `body`. Its exit status fails or skips the test."""
    reason = why_not()
    if reason:
        pytest.skip(reason)
    command = [*INTO, sys.executable, "-m", body, name, str(folder)]
    try:
        done = subprocess.run(
            command,
            capture_output=True,
            text=True,
            timeout=seconds,
            stdin=subprocess.DEVNULL,
            cwd=ROOT,
            env=clean_environment(),
            check=False,
        )
    except subprocess.TimeoutExpired as late:
        output = late.stdout.decode("utf-8", "replace") if late.stdout else ""
        pytest.fail(f"{name} did not end within {seconds} s\n{output}")
    if done.returncode == SKIPPED:
        pytest.skip(done.stdout.strip())
    print(done.stdout)
    if done.returncode != 0:
        pytest.fail(f"{name}: {done.returncode}\n{done.stdout}\n{done.stderr}")
