"""The plan of `recover space`, the members that it covers, and the goal that verifies its result on each voter.

invocation/repairs/space.py calls `plan_space`, and adds the snapshot, the revision and the hosts. The steps in
operation.py add the sizes. Journals store the fields by name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, foreign_member_error, free_db_bytes
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.gate import is_in_quorum
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.space.disk import NOT_COMPACTED
from balsad.base.go.sizes import humanize_bytes
from balsad.base.load import PROBE_KEY
from balsad.errors import CompactedError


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


_DEFRAGMENTATIONS: Final = "etcd_disk_backend_defrag_duration_seconds_count"
_NEGLIGIBLE_BYTES: Final = 256 << 10


@dataclass(frozen=True, slots=True, kw_only=True)
class SpaceGoal(Goal[SpacePlan]):
    """The history is dropped, and each voter that was healthy has released its free pages."""

    keeps_history: bool = False

    def require(self, survey: FinalState, plan: SpacePlan | None) -> None:
        assert plan is not None
        for member in survey.members:
            was_healthy = f"{member.member.ID:x}" in survey.baseline.healthy
            if member.member.isLearner or not was_healthy or member.status is None:
                continue
            if not self.keeps_history and plan.revision > 1:  # there is no history below the first revision
                _require_compacted(survey.cluster, member, plan.revision)
            _require_defragmented(survey, member)


def _require_defragmented(survey: FinalState, member: MemberStatus) -> None:
    """Require that the db file has shrunk or, since clients keep writing, that it was rewritten and is mostly used."""
    assert member.status is not None
    size, size_before = member.status.dbSize, survey.baseline.db_bytes.get(member.name)
    if size_before is not None and size < size_before:
        return
    free = free_db_bytes(member.status)
    if free is None:
        if not survey.cluster.metrics(member).value(_DEFRAGMENTATIONS):
            raise Problem("defragmentation-unobserved", member=member.name)
        return
    is_mostly_free = free > max(size // 2, _NEGLIGIBLE_BYTES)
    # Pages that a compaction has freed count as used until a later commit, so the member's own count is asked too.
    if is_mostly_free or survey.cluster.metrics(member).value(_DEFRAGMENTATIONS) == 0:
        raise Problem("goal-not-defragmented", member=member.name, size=humanize_bytes(free))


def _require_compacted(cluster: ClusterClient, member: MemberStatus, revision: int) -> None:
    """Require that the member refuses a read below `revision`."""
    try:
        cluster.at(
            member.endpoint,
            lambda client: client.kv.get(PROBE_KEY, revision=revision - 1, count_only=True, timeout=cluster.timeout_s),
        )
    except CompactedError:
        return
    raise Problem("compaction-unobserved", revision=revision)
