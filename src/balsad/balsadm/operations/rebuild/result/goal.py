"""The goal of `restore`, `recover quorum`, `recover reset` and `recover data`: one cluster with the source's keys.

The runner calls `require` after the last step, with a fresh survey of the members. It raises Problem unless:

1. The wanted members are healthy, and the cluster has no others.
2. Each has the cluster ID of the new data.
3. Each has the source's keys. If a host has made the new db from its own, they have as many, and agree on all.
4. The servers that were stopped, and have not joined, are retired.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import LONG_S
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.same_keys import check_same_keys, file_digest, have_hash_of_file, read_digest
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.root_access import require_serving_without_login
from balsad.balsadm.operations.rebuild.sources.interface import KeyCount
from balsad.balsadm.operations.rebuild.sources.kinds import kind_of
from balsad.balsadm.output.progress import stage
from balsad.errors import CompactedError
from balsad.server.offline.errors import OpsError


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildGoal(Goal[ClusterPlan]):
    """Exactly the wanted members serve the keys of the source, and the other old members are retired."""

    wanted: tuple[str, ...] = ()
    """The members of --only, or else of --members; empty for all."""
    gone: tuple[str, ...] = ()
    """The members of --gone, which the new cluster must not list."""

    def require(self, survey: FinalState, plan: ClusterPlan | None) -> None:
        assert plan is not None
        names = set(plan.members)
        if plan.lacks_root:  # the plan has said that the keys are not compared
            require_serving_without_login(survey.cluster, plan)
        else:
            names = self._require_members_with_source(survey, plan)
        for host in plan.hosts:
            if host.name not in names:
                survey.require_retired(host)

    def _require_members_with_source(self, survey: FinalState, plan: ClusterPlan) -> set[str]:
        """Returns the names of the members."""
        members = survey.selected(names=())  # all of them
        self._require_wanted_members(survey, members)
        for member in members:
            if not plan.is_new_cluster(f"{member.cluster_id:x}"):
                raise Problem("goal-other-data", member=member.name)
            _report_newer_series(survey, member, plan.former_version)
        _require_source(survey, members, plan)
        return {member.name for member in members}

    def _require_wanted_members(self, survey: FinalState, members: Sequence[MemberStatus]) -> None:
        """Require that each wanted member is healthy, and that the cluster has no other."""
        wanted = set(self.wanted) - set(self.gone)
        for name in wanted:
            survey.healthy(name)
        for member in members:
            is_unwanted = bool(wanted) and member.name not in wanted
            if is_unwanted or member.name in self.gone:
                raise Problem("goal-member-remains", member=member.name)


def _report_newer_series(survey: FinalState, member: MemberStatus, former_version: str) -> None:
    """Warn of an unplanned upgrade. The plan cannot see the program behind a `start` command, or a later update."""
    assert member.status is not None
    former_series, version = series_of(former_version), member.status.version
    if former_series and series_of(version) > former_series:
        survey.output.find("runs-newer-series", about=member.name, found=version, version=former_version)


def _require_source(survey: FinalState, members: Sequence[MemberStatus], plan: ClusterPlan) -> None:
    """Require that all members have the source's keys at the first revision. Clients may have written since.

    The members' own hashes are cheap, but a mismatch proves nothing, because releases hash different rows. Only then
    are all keys read from the leader.
    """
    cluster = survey.cluster
    leader = cluster.leader()
    if leader.revision < plan.revision:
        raise Problem("goal-other-data", member=leader.name)
    followers = [cluster.caught_up(member.member.ID, member.name) for member in members if member.name != leader.name]
    expected = kind_of(plan).expected_keys(plan, survey.directory)
    if isinstance(expected, KeyCount):
        _require_key_count(survey, leader, plan.revision, expected.count_of_keys)
    else:
        path, digest = expected
        if path:
            try:
                if have_hash_of_file(cluster, [leader, *followers], path, plan.revision):
                    return
                digest = file_digest(path)
            except (OSError, OpsError, ValueError, DecodeError) as error:
                raise Problem("source-copy-unreadable", path=path) from error
        if digest:  # A journal with neither a db nor a digest allows only the comparison of the members.
            _require_digest(survey, leader, plan.revision, digest)
    if followers:
        check_same_keys(cluster, *followers)


def _require_key_count(survey: FinalState, member: MemberStatus, revision: int, expected: int) -> None:
    """Count the keys of a member at a revision, which reads only its index. Warns if that is already compacted."""
    try:
        counted = survey.cluster.at(
            member.endpoint,
            lambda client: client.kv.get(b"\0", from_key=True, count_only=True, revision=revision, timeout=LONG_S),
        )
    except CompactedError:
        survey.output.find("source-not-compared", revision=revision)
        return
    if counted.count != expected:
        raise Problem("goal-other-data", member=member.name)


def _require_digest(survey: FinalState, member: MemberStatus, revision: int, expected: str) -> None:
    """Read all keys of a member at a revision, and compare their digest. Warns if that is already compacted."""
    assert member.status is not None
    try:
        with stage("progress.member-keys", member.status.dbSizeInUse) as advance:
            digest = survey.cluster.at(member.endpoint, lambda client: read_digest(client, revision, advance))
    except CompactedError:
        survey.output.find("source-not-compared", revision=revision)
        return
    if digest != expected:
        raise Problem("goal-other-data", member=member.name)
