"""A zombie may have the name of a real member."""

from balsad.balsadm.survey.host_visits.conclusions import with_visits
from tests.kit.balsadm.surveys import survey, with_last


def test_a_zombie_does_not_get_the_visit_of_the_member_with_its_name():
    facts = with_last(survey("up", "up", "stopped"), name="m1", is_zombie=True)

    visited = with_visits(facts, {member.name: member for member in facts.members[:2]})

    assert [(member.id, member.is_zombie) for member in visited.members] == [("1", False), ("2", False), ("3", True)]
