"""Moves the leadership away from a member, such as one with a slow disk."""

from __future__ import annotations

from dataclasses import dataclass

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.rolling import transfer_leadership
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Step
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderPlan:
    member: str


def plan_leader_move(cluster: ClusterClient, name: str) -> LeaderPlan | None:
    """Plan to move the leadership away from `name`. Returns None if another member leads already. Raises Problem."""
    members = {member.name: member for member in cluster.probe()}
    if name not in members:
        raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(members))
    other_roles = {member.role for member in members.values() if member.is_healthy and member.name != name}
    if "leader" in other_roles:
        return None
    if "follower" not in other_roles:
        raise Problem("no-successor", code=REFUSED, name=name)
    return LeaderPlan(member=name)


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderGoal(Goal[LeaderPlan]):
    """Another member is the leader."""

    member: str

    def require(self, survey: FinalState, plan: LeaderPlan | None) -> None:
        if survey.cluster.leader().name == self.member:
            raise Problem("goal-still-leader", member=self.member)


class MoveLeader(Operation[LeaderPlan]):
    KIND = "leader"
    PLAN = LeaderPlan
    GOAL = LeaderGoal

    def implied_goal(self) -> LeaderGoal:
        return LeaderGoal(member=self.plan.member)

    def intent(self) -> Intent:
        return Intent()

    def steps(self) -> list[Step]:
        return [Step("move-leader", self._move, {"name": self.plan.member})]

    def _move(self) -> None:
        """Transfer the leadership until another member has it. An election can give it back."""
        while plan_leader_move(self.cluster, self.plan.member) is not None:
            transfer_leadership(self.cluster, self.plan.member)

    def outcome(self) -> Outcome:
        name = self.plan.member
        return Outcome(result={"member": name}, sentences=(Note("leader.moved", {"name": name}),))
