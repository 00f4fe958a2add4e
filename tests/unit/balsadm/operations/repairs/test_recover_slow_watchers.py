"""What `recover space` knows about slow watchers before it compacts."""

from unittest.mock import Mock

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.operations.space.operation import await_watchers
from balsad.client.messages import Member


def test_a_member_whose_metrics_url_fails_is_named(monkeypatch):
    fetch, session, output = Mock(side_effect=ConnectionRefusedError), Mock(), Mock()
    session.connection.metrics_url = lambda name, endpoint: f"http://{name}:2381"
    monkeypatch.setattr("balsad.balsadm.cluster.cluster_client.fetch_metrics", fetch)
    monkeypatch.setattr("balsad.balsadm.cluster.cluster_client.page_tls", lambda connection: None)

    await_watchers(ClusterClient(None, None, session), output, [MemberStatus(Member(name="m1"))])

    fetch.assert_called_once_with("http://m1:2381", None)
    output.add_note.assert_called_once_with("space.watchers-unchecked", member="m1")
