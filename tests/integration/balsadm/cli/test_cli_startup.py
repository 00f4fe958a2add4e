"""The start of balsadm, which is most of the time of a short command."""

import subprocess
import sys

import pytest

RARELY_NEEDED = {"balsad.balsadm.hosts.detection", "google.protobuf", "asyncio"}


@pytest.mark.parametrize(
    "module", ["diagnosis.status", "diagnosis.du", "keys.diff", "keys.history", "kubernetes.k8s", "keys.write_reports"]
)
def test_a_command_starts_without_the_code_for_hosts_and_members(module: str) -> None:
    code = f"import sys, balsad.balsadm.cli.{module}; print(*sys.modules)"

    imported = subprocess.check_output([sys.executable, "-c", code], text=True).split()

    assert RARELY_NEEDED.intersection(imported) == set()
