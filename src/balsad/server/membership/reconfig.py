"""Strict reconfiguration check, before a conf change is proposed.

An added member counts for the quorum at once, even if it never starts. These rules prevent the resulting loss of
quorum. They use the members that this server knows, and how long it has been connected to them; apply checks again
without any of this (`Cluster.validate`).

Source: etcd server.go (mayAddMember, mayRemoveMember, mayPromoteMember,
isLearnerReady), membership/cluster.go (IsReadyTo...), util.go of 3.5.33.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from balsad.errors import LearnerNotReadyError, MemberNotEnoughStartedError, UnhealthyError
from balsad.server.membership.member import Member

HEALTH_INTERVAL_S: Final = 5.0
READY_SHARE: Final = 0.9


class Connections:
    """The members to which this server is connected, and since when (monotonic seconds)."""

    __slots__ = ("_active_since", "_local_id", "_now")

    def __init__(self, local_id: int, active_since: Mapping[int, float], now: float) -> None:
        self._local_id = local_id
        self._active_since = active_since
        self._now = now

    def is_down(self, member_id: int) -> bool:
        return member_id != self._local_id and member_id not in self._active_since

    def stable_count(self, members: Iterable[Member]) -> int:
        """The number of `members` connected for longer than the health interval, including this one."""
        limit = self._now - HEALTH_INTERVAL_S
        count = 0
        for member in members:
            if member.id == self._local_id or self._active_since.get(member.id, self._now) < limit:
                count += 1
        return count


def _quorum(count: int) -> int:
    return count // 2 + 1


def check_add(voters: list[Member], *, is_learner: bool, connections: Connections) -> None:
    """Check whether a member may be added to a cluster with these voters.

    Raises: MemberNotEnoughStartedError, UnhealthyError.
    """
    if not is_learner:
        started = sum(voter.is_started for voter in voters)
        # A cluster of one member may always grow, as after a restore.
        is_single_member = started == 1 and len(voters) == 1
        if not is_single_member and started < _quorum(len(voters) + 1):
            raise MemberNotEnoughStartedError
    # The new member counts as down. Up to 3.5.29 all voters had to be connected,
    # which forbade replacing a broken one.
    if len(voters) != 1 and connections.stable_count(voters) < _quorum(len(voters) + 1):
        raise UnhealthyError


def check_remove(voters: list[Member], target: Member | None, target_id: int, *, connections: Connections) -> None:
    """Check whether a member may be removed; `target` is None for an unknown one, which apply will refuse.

    Raises: MemberNotEnoughStartedError, UnhealthyError.
    """
    if target is not None and target.is_learner:
        return
    remaining = [voter for voter in voters if voter.id != target_id]
    if sum(voter.is_started for voter in remaining) < _quorum(len(remaining)):
        raise MemberNotEnoughStartedError
    if connections.is_down(target_id):
        # It is not part of the active quorum, so removing it cannot lose the quorum.
        return
    # The other connected members must be a quorum of the remaining voters.
    if connections.stable_count(voters) - 1 < _quorum(len(voters) - 1):
        raise UnhealthyError


def check_promote(voters: list[Member]) -> None:
    """Check whether a learner may be promoted; it counts as a started voter here.

    Raises: MemberNotEnoughStartedError.
    """
    started = sum(voter.is_started for voter in voters) + 1
    if started < _quorum(len(voters) + 1):
        raise MemberNotEnoughStartedError


def check_learner_ready(learner_match: int | None, leader_match: int) -> None:
    """Refuse to promote a learner whose log is far behind the leader's, even if the strict check is disabled.

    `learner_match` is None for a member that raft does not know, which apply will refuse.
    Raises: LearnerNotReadyError.
    """
    if learner_match is not None and float(learner_match) < float(leader_match) * READY_SHARE:
        raise LearnerNotReadyError
