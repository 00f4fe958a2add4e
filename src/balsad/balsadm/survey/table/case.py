"""`Case`: the facts of a survey and the operator's answers, with the condition of each member.

`situations.py` builds one, and passes it to each rule. For example, n1 is WAITING for a leader, n2 is STOPPED and n3 is
ABSENT. Then `having(*INTACT)` is n1 and n2, and the cluster `can_serve` once n2 is started.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.table.actions import option
from balsad.balsadm.survey.table.member_condition import Answers, Condition, condition_of

RUNNING: Final = (
    Condition.SERVING,
    Condition.WAITING,
    Condition.LAGGING,
    Condition.REJECTING,
    Condition.NOT_LISTENING,
)
STARTABLE: Final = (Condition.STOPPED, Condition.HUNG)
NOT_EXAMINED: Final = (Condition.UNVISITED, Condition.UNEXAMINED, Condition.UNMANAGED)
INTACT: Final = (*RUNNING, *STARTABLE)
"""The conditions of members that have usable data."""
ADDRESS: Final = "ADDRESS"
"""The placeholder for an address that only the operator knows."""


class Case:
    """The input of every rule."""

    def __init__(self, facts: Facts, answers: Answers) -> None:
        self.facts = facts
        self.answers = answers
        self.conditions = [(member, condition_of(member, facts, answers)) for member in facts.members]
        self.quorum = quorum_of(len(facts.voters))

    def having(self, *conditions: Condition) -> list[Server]:
        """List the members that are in one of these conditions."""
        return [member for member, condition in self.conditions if condition in conditions]

    def have_quorum(self, *conditions: Condition) -> bool:
        """Whether the voters in these conditions are a majority."""
        voters = [member for member in self.having(*conditions) if not member.is_learner]
        return len(voters) >= self.quorum

    @property
    def can_serve(self) -> bool:
        """Whether the cluster has a quorum, or a start is enough for one."""
        return self.facts.has_quorum or self.have_quorum(*INTACT)

    @property
    def may_serve(self) -> bool:
        """Whether a start could be enough, if the members that are blocked or were not examined have their data."""
        return self.can_serve or self.have_quorum(*INTACT, *NOT_EXAMINED, Condition.BLOCKED)

    @property
    def lost(self) -> list[Server]:
        """The members whose hosts are unreachable, or blank (without etcd). They may not be lost for good."""
        return self.having(Condition.ABSENT, Condition.BLANK)


def names_of(members: Sequence[Server]) -> tuple[str, ...]:
    return tuple(member.name for member in members)


def gone_flag(members: Sequence[Server]) -> tuple[str, ...]:
    """Return the arguments that declare the hosts of these members lost."""
    return option("gone", *names_of(members))
