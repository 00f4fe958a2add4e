"""The goal of `restore`, `recover quorum`, `recover reset` and `recover data`: one cluster with the source's keys."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.operations.engine.goal import Goal, Survey
from balsad.balsadm.operations.engine.same_keys import check_same_keys, read_digest
from balsad.balsadm.output.progress import stage
from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.balsadm.operations.recover.new_cluster import ClusterPlan


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildGoal(Goal["ClusterPlan"]):
    wanted: tuple[str, ...] = ()
    """The members of --only, or else of --members; empty for all."""
    gone: tuple[str, ...] = ()

    def require(self, survey: Survey, plan: ClusterPlan | None) -> None:
        assert plan is not None
        members, wanted = survey.selected(()), set(self.wanted) - set(self.gone)
        for name in wanted:
            survey.healthy(name)
        for member in members:
            if member.name in self.gone or (wanted and member.name not in wanted):
                raise Problem("goal-member-remains", member=member.name)
            # The ID is derived from the operation's unique token, so no other data has it.
            if plan.made_id not in ("", f"{member.cluster_id:x}"):
                raise Problem("goal-other-data", member=member.name)
            assert member.status is not None
            # A `start` command hides its program, and a program can be replaced during an interruption.
            if () < series_of(plan.former_version) < series_of(found := member.status.version):
                survey.output.find("runs-newer-series", about=member.name, found=found, version=plan.former_version)
        leader = survey.cluster.leader()
        _require_source(survey, leader, plan)
        if followers := [member for member in members if member.name != leader.name]:
            caught_up = [survey.cluster.caught_up(member.member.ID, member.name) for member in followers]
            check_same_keys(survey.cluster, *caught_up)
        for host in plan.hosts:
            if all(host.name != member.name for member in members):
                survey.require_retired(host)


def _require_source(survey: Survey, member: MemberStatus, plan: ClusterPlan) -> None:
    """Clients may have written since the start, so the keys are read at the cluster's first revision."""
    if member.revision < plan.revision:
        raise Problem("goal-other-data", member=member.name)
    if not plan.source_digest and not plan.db_id:  # the journal has nothing to compare the keys with
        return
    assert member.status is not None
    try:
        with stage("progress.member-keys", member.status.dbSizeInUse) as advance:
            digest = survey.cluster.at(member.endpoint, lambda client: read_digest(client, plan.revision, advance))
    except CompactedError:
        survey.output.find("source-not-compared", revision=plan.revision)
        return
    if digest != plan.source_digest:
        raise Problem("goal-other-data", member=member.name)
