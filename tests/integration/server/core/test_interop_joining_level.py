"""A member that joins without an explicit level adopts the cluster's, and keeps it across restarts."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.kit.clusters.clusters import Seat, cluster
from tests.kit.processes.servers import balsad, newest

pytestmark = pytest.mark.real


@pytest.mark.parametrize("line", ["3.6", "3.7"])
def test_balsad_joins_a_newer_cluster(line: str, tmp_path: Path) -> None:
    with cluster(tmp_path, {"m1": newest(line)}) as members:
        members.seats.append(Seat("m2"))
        members.ctl("member", "add", "m2", "--learner", f"--peer-urls={members.seat('m2').peer_url}")
        for flags in (("--initial-cluster-state=existing",), ()):
            joiner = members.start("m2", balsad(), *flags)
            members.until("m2 starts", lambda: members.ctl("member", "list", at="m1").count(", started,") == 2)
            members.wait_healthy("m2")

            (status,) = json.loads(members.ctl("endpoint", "status", "-w", "json", at="m2"))

            assert status["Status"]["version"].startswith(f"{line}.")
            assert joiner.get("/version")["etcdcluster"] == f"{line}.0"
            joiner.stop()
