"""Runs the tests in `on_host/` on a disposable host with real systemd."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.processes import sandbox
from tests.kit.processes.servers import newest
from tests.kit.processes.variants import soak
from tests.kit.tiers import sized

pytestmark = [pytest.mark.slow, pytest.mark.long]
DIRECTORY = Path(__file__).with_name("on_host")
CHECKS = sorted(path.stem for path in DIRECTORY.glob("check_*.py"))


@pytest.mark.parametrize("name", [soak(name)[0] if name == "check_syntax" else name for name in CHECKS])
def test_on_a_systemd_host(name: str, tmp_path: Path) -> None:
    if not Path("/lib/systemd/systemd").exists():
        pytest.skip("systemd is not installed")
    newest("3.6")
    seeds = sized(1, full=30)
    sandbox.run(f"{name},{seeds}", tmp_path, 1100, body="tests.e2e.operator.test_operator_host_model")


def main(argument: str, directory: str) -> int:
    """`ON_HOST_ARGS` has more arguments for pytest."""
    name, seeds = argument.split(",")
    with systemd_hosts(Path(directory), sorted({str(sandbox.ROOT), sys.prefix}), 1) as (host,):
        host.run(f"install {newest('3.6').command[0]} /usr/local/bin/etcd && touch /run/disposable-host")
        options = f"-p no:cacheprovider --tb=short --confcutdir={DIRECTORY} {os.environ.get('ON_HOST_ARGS', '')}"
        pytest_command = shlex.join([sys.executable, "-m", "pytest", f"{DIRECTORY}/{name}.py"])
        return subprocess.call(
            ["ssh", "--", host.address, f"cd {sandbox.ROOT} && SEEDS={seeds} {pytest_command} {options}"]
        )


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
