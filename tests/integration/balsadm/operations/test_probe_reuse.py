"""Between distant hosts, probes take most of an operation's time, so a wait that is already over needs only one."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.same_keys import require_leader_revision
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.testing import Member


class CountingClient(ClusterClient):
    probe_count = 0

    def probe(self):
        self.probe_count += 1
        return super().probe()


@pytest.mark.parametrize("wait", [ClusterClient.caught_up, require_leader_revision])
def test_the_probe_that_finds_the_leader_also_shows_that_a_member_is_current(wait):
    loop = SmallLoop()
    with Member() as member:
        cluster = CountingClient(Client([member.endpoint], loop=loop), loop, SimpleNamespace(timeout_s=60))
        leader = cluster.leader()
        cluster.probe_count = 0

        wait(cluster, leader.member.ID, leader.name)

        loop.run(cluster.client.close())
    assert cluster.probe_count == 1
