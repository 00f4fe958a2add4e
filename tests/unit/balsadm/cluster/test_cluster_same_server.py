"""When two entries without a common ID are the same server."""

import pytest

from balsad.balsadm.base.plain import to_plain
from balsad.balsadm.cluster.identity import is_same_server
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.client.messages import Member

FIRST, SECOND = "http://127.0.0.1:1", "http://127.0.0.1:2"


@pytest.mark.parametrize(
    ("names", "other_url", "is_same"),
    [
        (("n1", "n1"), SECOND, True),
        (("n1", ""), FIRST, True),
        (("n1", "n2"), SECOND, False),
        (("", ""), SECOND, False),
    ],
    ids=["moved", "not-started", "another", "both-nameless"],
)
def test_a_name_or_a_peer_url_identifies_a_server(names, other_url, is_same):
    server, other = KnownMember(name=names[0], peer_urls=(FIRST,)), KnownMember(name=names[1], peer_urls=(other_url,))

    assert (is_same_server(server, other), is_same_server(other, server)) == (is_same, is_same)


def test_a_journal_stores_a_nameless_member_under_its_id_and_without_client_urls():
    status = MemberStatus(Member(ID=0xAB, peerURLs=[FIRST], clientURLs=[SECOND], isLearner=True))

    stored = to_plain(status.known)

    assert stored == {"name": "ab", "id": "ab", "peer_urls": (FIRST,), "client_urls": (), "is_learner": True}
