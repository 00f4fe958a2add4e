"""Only the member that the plan has shown is removed."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.removal import describe_removals, require_planned
from balsad.balsadm.operations.engine.steps import Removal, Step
from balsad.client.messages import Member

SHOWN, ADDED = "http://old:2380", "http://new:2380"
OPERATION = SimpleNamespace(
    steps=lambda: [Step("stop", int), Step("exchange", int, removes=Removal(0xA, (SHOWN,)))],
    intent=lambda: Intent(joined=(KnownMember(name="m", peer_urls=(ADDED,)),)),
)


def test_the_plan_shows_the_id_with_its_host():
    (note,) = describe_removals(OPERATION)

    assert note.facts == {"member_id": "a", "address": "old"}


def test_the_shown_member_and_the_learner_of_the_operation_may_be_removed():
    assert require_planned(OPERATION, Member(ID=0xA, peerURLs=[SHOWN])) is None
    assert require_planned(OPERATION, Member(ID=0xB, peerURLs=[ADDED], isLearner=True)) is None


@pytest.mark.parametrize(
    "member",
    [
        Member(ID=0xA, peerURLs=["http://moved:2380"]),
        Member(ID=0xB, name="m", peerURLs=[SHOWN]),
        Member(ID=0xB, name="m", peerURLs=[ADDED]),
        Member(ID=0xB, name="m", peerURLs=["http://other:2380"], isLearner=True),
    ],
)
def test_no_other_member_is_removed(member):
    with pytest.raises(Problem, match="removal-unplanned"):
        require_planned(OPERATION, member)
