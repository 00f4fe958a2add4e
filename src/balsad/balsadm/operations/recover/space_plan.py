"""The plan of `recover space`, and the members that it covers.

invocation/repairs/space.py calls `plan_space`, and adds the snapshot, the revision and the hosts. The steps in
free_space.py add the sizes. Journals store the fields by name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, foreign_member_error
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.gate import is_in_quorum
from balsad.balsadm.operations.recover.defrag_space import NOT_COMPACTED


@dataclass(frozen=True, slots=True, kw_only=True)
class SpacePlan:
    source: str
    """The member whose snapshot was saved before the compaction."""
    backup: str
    """The path of that snapshot."""
    revision: int
    """The revision at which to compact. If the history is retained, it is 0, and there is no snapshot."""
    left_out: tuple[str, ...] = ()
    """Members that do not respond."""
    hosts: tuple[MemberHost, ...] = ()
    """The hosts whose disks can be examined."""
    copy_bytes: int = NOT_COMPACTED
    """The estimated size of a db file after the compaction."""
    size_before: int = 0
    size_after: int = 0
    """Size of the largest db file, before and after defragmenting."""

    @property
    def compacts(self) -> bool:
        return self.revision > 0


def plan_space(members: Sequence[MemberStatus]) -> SpacePlan:
    """Plan a defragmentation that retains the history. Raises Problem.

    An unhealthy voter is a reason to refuse, unless the cluster is full and therefore cannot wait for it.
    """
    voters = [member for member in members if not member.member.isLearner]
    silent = [member for member in voters if not is_in_quorum(member)]
    if silent and not cluster_health(members).has_alarm("NOSPACE"):
        raise _unhealthy(silent[0])
    return SpacePlan(source="", backup="", revision=0, left_out=tuple(member.name for member in silent))


def voters_to_defragment(members: Sequence[MemberStatus], plan: SpacePlan) -> list[MemberStatus]:
    """Return the members that the plan covers. Learners refuse the call."""
    return [member for member in members if member.name not in plan.left_out and not member.member.isLearner]


def _unhealthy(member: MemberStatus) -> Problem:
    """Return the refusal that says why a member must be repaired first."""
    if member.status is not None and not member.is_alive:
        return foreign_member_error(member)
    facts = {"name": member.name, "reason": member.error or str(member.health)}
    if member.is_hidden:
        return Problem("member-hidden", code=REFUSED, endpoint=member.endpoint or "-", **facts)
    return Problem("member-silent-first", code=REFUSED, quoted=quote(member.name), **facts)
