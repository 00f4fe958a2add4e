"""How the data gate names the members whose data it could not examine."""

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.data_gate import _without_log
from balsad.balsadm.survey.member_files.positions import DataPosition


def test_a_member_that_a_log_lists_without_a_name_has_the_name_of_its_host():
    members = tuple(KnownMember(name="", id=id, peer_urls=(f"http://127.0.0.{id}:2380",)) for id in "123")
    log = DataPosition(name="m1", cluster_id=1, member_id=1, term=2, members=members)

    assert _without_log([log], [MemberHost(name="m2", peer_urls=members[1].peer_urls)]) == ["m2", "3"]
