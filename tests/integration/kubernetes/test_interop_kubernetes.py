"""balsad as the store of Kubernetes: its storage tests, and real API servers.

A subset runs by default, and all with BALSAD_SOAK=1. KUBERNETES_ON=3.7 uses the real etcd of that release line instead.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.kit.judges.kubernetes import PROGRAMS, storage_tests
from tests.kit.processes.servers import Program, balsad, clean_environment, newest, start
from tests.kit.tiers import FULL_SOAK, sized

FEW = {
    "storage": "^(TestCreate|TestGuaranteedUpdate|TestList|TestConsistentList|TestCompactRevision)$",
    "cacher": "^TestWatch$/^WatchCacheStallResume=true/^(Watch|WatchFromNonZero|DeleteTriggerWatch)$",
    "delegator": "^(TestCompactRevision|TestGetListRecursivePrefix|TestGuaranteedUpdate)$",
    "apiextensions": "^(TestClusterScopedCRUD)$",
}
ENDED = re.compile(r"^\s*--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)

pytestmark = [pytest.mark.real, pytest.mark.timeout(sized(900, full=3600))]


def server() -> Program:
    line = os.environ.get("KUBERNETES_ON")
    return newest(line) if line else balsad()


def run(program: str, directory: Path, **environment: str) -> None:
    """Run a test program in `directory`; fails with what it says of the tests that failed."""
    # Tests expect the name that `go test` gives the binary: it becomes the name of the field manager.
    _, package = PROGRAMS[program]
    command = [f"{Path(package).name}.test", "-test.v", "-test.timeout=55m"]
    if not FULL_SOAK:
        command.append(f"-test.run={FEW[program]}")
    done = subprocess.run(
        command,
        executable=storage_tests(program),
        cwd=directory,
        env={**clean_environment(), **environment},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    (directory / "output.txt").write_text(done.stdout)
    ended = ENDED.findall(done.stdout)
    assert ended, done.stdout[-3000:]
    failed = [name for how, name in ended if how == "FAIL"]
    assert not failed and done.returncode == 0, f"{failed}: see {directory / 'output.txt'}\n{done.stdout[-3000:]}"


@pytest.mark.parametrize("program", ["storage", "cacher", "delegator"])
def test_storage_of_an_api_server(tmp_path: Path, program: str) -> None:
    """Each test has a server of its own, which the test program starts."""
    run(program, tmp_path, JUDGED_COMMAND=" ".join(server().command))


def test_api_servers_with_custom_resources(tmp_path: Path) -> None:
    # The servers put certificates beside their own source. Built without its path, they look for it below these two.
    source = {"TEST_SRCDIR": str(tmp_path), "TEST_WORKSPACE": "source"}
    (tmp_path / "source/k8s.io/apiextensions-apiserver/pkg/cmd/server/testing/testdata").mkdir(parents=True)
    with start(server(), tmp_path / "data") as member:
        run("apiextensions", tmp_path, KUBE_INTEGRATION_ETCD_URL=member.client_url, **source)
