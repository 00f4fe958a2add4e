"""A sandbox for a test: network, mount and PID namespaces that disappear with the test.

`run(name, directory)` starts `python -m tests.robustness.nemesis.scenario_runner name directory` (or another module)
as PID 1 of the new namespaces. There it can cut links, fill disks and kill processes without any effect outside.
"""

from __future__ import annotations

import functools
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.kit.processes.failures import cause
from tests.kit.processes.servers import clean_environment
from tests.kit.waiting import TIMEOUT_S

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
            timeout=TIMEOUT_S,
            stdin=subprocess.DEVNULL,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"no namespaces: {error}"
    if probe.returncode != 0:
        return f"no namespaces: {(probe.stderr or probe.stdout).strip()}"
    return ""


def run(name: str, directory: Path, seconds: float, body: str = "tests.robustness.nemesis.scenario_runner") -> None:
    """Run the scenarios `name` (comma-separated) of the module `body`. Its exit status fails or skips the test."""
    reason = why_not()
    if reason:
        pytest.skip(reason)
    run_scenario(INTO, body, name, directory, seconds)


def run_scenario(into: Sequence[str | Path], module: str, name: str, directory: Path, seconds: float | None) -> None:
    """Run a module through the command `into`. Its output goes to a file beside `directory` while it runs."""
    path = directory.with_name(f"{directory.name}.log")
    command = [*into, sys.executable, "-u", "-m", module, name, str(directory)]
    with path.open("wb") as log:
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
        try:
            status = subprocess.call(command, timeout=seconds, cwd=ROOT, env=clean_environment(), **streams)
        except subprocess.TimeoutExpired:
            status = None
    output = path.read_text("utf-8", "replace")
    if status == SKIPPED:
        pytest.skip(output.strip())
    print(output)
    if status != 0:
        reason = f"{name} did not end within {seconds} s" if status is None else cause(output)
        pytest.fail(f"{reason}\nOutput of {name}: {path}\nMembers' logs: below {directory}", pytrace=False)
