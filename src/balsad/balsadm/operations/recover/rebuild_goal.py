"""The goal of `restore`, `recover quorum`, `recover reset` and `recover data`: one cluster with the source's keys."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.same_keys import check_same_keys, file_digest, have_hash_of_file, read_digest
from balsad.balsadm.operations.recover.new_data import NEW_DB
from balsad.balsadm.output.progress import stage
from balsad.errors import CompactedError
from balsad.server.offline.errors import OpsError

if TYPE_CHECKING:
    from balsad.balsadm.operations.recover.new_cluster import ClusterPlan


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildGoal(Goal["ClusterPlan"]):
    wanted: tuple[str, ...] = ()
    """The members of --only, or else of --members; empty for all."""
    gone: tuple[str, ...] = ()

    def require(self, survey: FinalState, plan: ClusterPlan | None) -> None:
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
        _require_source(survey, members, plan)
        for host in plan.hosts:
            if all(host.name != member.name for member in members):
                survey.require_retired(host)


def _require_source(survey: FinalState, members: Sequence[MemberStatus], plan: ClusterPlan) -> None:
    """Clients may have written since the start, so the keys are compared at the cluster's first revision."""
    cluster, path = survey.cluster, os.path.join(survey.directory, NEW_DB)
    leader = cluster.leader()
    if leader.revision < plan.revision:
        raise Problem("goal-other-data", member=leader.name)
    followers = [cluster.caught_up(member.member.ID, member.name) for member in members if member.name != leader.name]
    digest = plan.source_digest
    if plan.db_id and not digest:
        try:
            if have_hash_of_file(cluster, [leader, *followers], path, plan.revision):
                return
            digest = file_digest(path)
        except (OSError, OpsError, ValueError, DecodeError) as error:
            raise Problem("source-copy-unreadable", path=path) from error
    if digest:  # or else the journal has nothing to compare the keys with
        _require_digest(survey, leader, plan.revision, digest)
    if followers:
        check_same_keys(cluster, *followers)


def _require_digest(survey: FinalState, member: MemberStatus, revision: int, expected: str) -> None:
    assert member.status is not None
    try:
        with stage("progress.member-keys", member.status.dbSizeInUse) as advance:
            digest = survey.cluster.at(member.endpoint, lambda client: read_digest(client, revision, advance))
    except CompactedError:
        survey.output.find("source-not-compared", revision=revision)
        return
    if digest != expected:
        raise Problem("goal-other-data", member=member.name)
