"""A killed leader is replaced immediately if its port refuses connections, otherwise after the election timeout.

The election timeout is long here, so a leader elected before it expires must have come from the early election.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.processes.servers import Program, balsad, real

ELECTION_S = 8.0
SLOW = ("--heartbeat-interval=100", f"--election-timeout={int(ELECTION_S * 1000)}")


def leader_as_known_by(one: Cluster, name: str) -> int:
    with connect(f"127.0.0.1:{one.seat(name).client.number}") as v3:
        return v3.status().leader


@pytest.mark.long
@pytest.mark.parametrize("leader", [balsad, real], ids=["of ours", "of etcd"])
def test_a_killed_leader_is_replaced_before_the_election_timeout(leader: Callable[[], Program], tmp_path: Path) -> None:
    with cluster(tmp_path, {"m0": leader(), "m1": balsad(), "m2": balsad()}, *SLOW) as members:
        members.make_leader("m0")

        dead = leader_as_known_by(members, "m0")
        members.members.pop("m0").kill()

        members.until("another leads", lambda: leader_as_known_by(members, "m1") not in (0, dead), ELECTION_S - 1.0)
        members.ctl("put", "k", "v", at="m1")
        members.start("m0", leader())
        members.wait_healthy()
        members.assert_equal()


def test_a_paused_leader_is_not_replaced_early(tmp_path: Path) -> None:
    """Its port does not refuse."""
    with cluster(tmp_path, dict.fromkeys(("m0", "m1", "m2"), balsad()), *SLOW) as members:
        members.make_leader("m0")
        known = leader_as_known_by(members, "m0")

        os.kill(members.members["m0"].process.pid, signal.SIGSTOP)
        time.sleep(1.5)
        assert [leader_as_known_by(members, name) for name in ("m1", "m2")] == [known, known]
        os.kill(members.members["m0"].process.pid, signal.SIGCONT)

        members.ctl("put", "k", "v", at="m1")
        assert [leader_as_known_by(members, name) for name in ("m0", "m1", "m2")] == [known] * 3
