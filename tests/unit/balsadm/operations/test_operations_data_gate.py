"""How the data gate names the members whose data it could not examine, or has already moved aside."""

from dataclasses import replace

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.data_gate import _without_log
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, with_earlier_losses


def test_a_member_that_a_log_lists_without_a_name_has_the_name_of_its_host():
    members = tuple(KnownMember(name="", id=id, peer_urls=(f"http://127.0.0.{id}:2380",)) for id in "123")
    log = DataPosition(name="m1", cluster_id=1, member_id=1, term=2, members=members)

    assert _without_log([log], [MemberHost(name="m2", peer_urls=members[1].peer_urls)]) == ["m2", "3"]


def test_a_resumed_plan_states_the_loss_of_each_member_once():
    keys = KeyList.of([b"/a"], set())
    flags = {"is_other_history": False, "may_be_earlier_state": False, "can_be_merged": True}
    first = KeyLoss(members=("m1", "m2", "m3"), write_marks=(), own=keys, conflicts=keys, deleted=keys, **flags)

    for reread, aside in ((("m2", "m3"), ("m1",)), (("m1",), ("m2", "m3"))):
        losses = with_earlier_losses([replace(first, members=reread)], [first], reread)
        assert [loss.members for loss in losses] == [reread, aside]
    assert with_earlier_losses([], [first], first.members) == ()
