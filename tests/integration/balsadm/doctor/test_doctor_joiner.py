"""A joiner whose settings name no other member learns its cluster from the hosts that call it."""

import pytest

from balsad.balsadm.cluster.connection import Connection, Detected
from balsad.balsadm.survey.member_search import abandoned_cluster
from balsad.client.sync import Client
from balsad.ctl.console import Console
from balsad.testing import Member

PEER_URL = "http://127.0.0.2:1"


@pytest.mark.parametrize("has_data", [False, True])
def test_a_caller_that_has_just_added_this_member_counts_unless_it_has_data(has_data, monkeypatch):
    monkeypatch.setattr(abandoned_cluster, "find_callers", lambda *_, **__: ["127.0.0.1"])
    # The load balancer is kept only for a member that knows no other member.
    detected = Detected(peer_urls=(PEER_URL,), has_data=has_data, load_balancer="api")
    with Member() as member, Client([member.endpoint]) as client:
        client.cluster.add([PEER_URL], is_learner=True)
        own = Connection(endpoints=(f"http://127.0.0.2:{member.endpoint.rpartition(':')[2]}",), detected=detected)

        found = abandoned_cluster.with_abandoned_cluster(own, Console())

    assert found.detected.load_balancer == ("api" if has_data else "")
