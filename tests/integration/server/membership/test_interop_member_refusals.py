"""A membership change that the strict reconfiguration check rejects is logged with etcd's message and reason."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import program, subjects

pytestmark = pytest.mark.real


@pytest.mark.parametrize("who", subjects())
def test_rejected_membership_changes_are_logged(who: str, tmp_path: Path) -> None:
    with cluster(tmp_path, {"m0": program(who)}) as members:
        members.ctl("member", "add", "m1", "--peer-urls=http://127.0.0.1:1")
        output = members.ctl("member", "add", "m2", "--peer-urls=http://127.0.0.1:2", check=False)
        assert "etcdserver: " in output
        log = members.members["m0"].log_path.read_text("utf-8", "replace")
        assert "rejecting member add request; " in log
        assert "reconfigure breaks active quorum" in log or "not enough healthy members" in log
