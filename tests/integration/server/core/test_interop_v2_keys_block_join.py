"""A member at level 3.6 does not join a cluster with v2 keys, which would be lost if it became the last member."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.clusters.clusters import READY_S, cluster
from tests.kit.processes.servers import balsad, fetch, newest
from tests.kit.processes.variants import soak

FORM = {"Content-Type": "application/x-www-form-urlencoded"}
JOINERS = ["balsad", *soak("3.6")]


@pytest.mark.slow
@pytest.mark.parametrize("joiner", JOINERS)
@pytest.mark.parametrize("by", ["log", "snapshot"])
def test_a_member_without_v2_refuses_v2_keys(joiner: str, by: str, tmp_path: Path) -> None:
    """The keys come by the leader's log or by its snapshot."""
    flags = ("--snapshot-count=2", "--experimental-snapshot-catchup-entries=1") if by == "snapshot" else ()
    program = balsad() if joiner == "balsad" else newest(joiner)
    level = ("--etcd-level=3.6",) if joiner == "balsad" else ()
    with cluster(tmp_path, {"m1": balsad()}, "--enable-v2", *flags) as members:
        first = members.members["m1"]
        for number in range(10):
            fetch(f"{first.client_url}/v2/keys/k{number}", "PUT", b"value=x", FORM)
        members.flags = ()

        newcomer = members.add("m2", program, *level)

        assert newcomer.process.wait(READY_S) != 0
        assert "detected disallowed " in newcomer.logs(200)
        if joiner == "balsad":
            # As the log advises: it can still join at the level of the others.
            again = members.start("m2", program, "--etcd-level=3.5", "--enable-v2", data=newcomer.data_dir.name)
            members.wait_healthy()
            assert again.get("/v2/keys/k3?quorum=true")["node"]["value"] == "x"
