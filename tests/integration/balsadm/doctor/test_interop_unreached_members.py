"""Members to which the member list does not lead."""

import pytest

from balsad.balsadm.cluster.members import probe_cluster, probe_members
from balsad.balsadm.cluster.raft_traffic import refine_verdicts
from balsad.balsadm.cluster.verdict import Health
from balsad.client.messages import Member
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_nameless_members_are_identified_and_a_follower_shows_which_peer_is_down(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        everywhere = cluster.client()
        members = cluster.loop.run(probe_cluster(everywhere, TIMEOUT_S))
        local, dead, _leader = sorted(members, key=lambda member: member.role == "leader")
        only_here = everywhere.only(local.endpoint)

        def probe(client, client_urls):
            """As if the list had no names, and these client URLs for all members."""
            listed = [Member(ID=own.member.ID, peerURLs=own.member.peerURLs, clientURLs=client_urls) for own in members]
            probed = cluster.loop.run(probe_members(client, listed, local.cluster_id, TIMEOUT_S))
            refine_verdicts(probed, None)
            return probed

        def down_as_seen_on_loopback():
            return [member.id for member in probe(only_here, [local.endpoint]) if member.health is Health.DOWN]

        wait_until(lambda: [member.name for member in probe(everywhere, [])] == ["m1", "m2", "m3"], "all are named")
        wait_until(lambda: down_as_seen_on_loopback() == [], "no member seems to be down")
        cluster[members.index(dead)].kill()
        wait_until(lambda: down_as_seen_on_loopback() == [dead.id], "the dead member is noticed")

        for client in (everywhere, only_here):
            cluster.loop.run(client.close())
