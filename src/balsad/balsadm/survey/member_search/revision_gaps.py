"""Finds members that follow one leader, and yet have different revisions.

A member's db file may have writes that the others have lost, or lack some that they have. The hashes at a common
revision need not show that, and reading them may need a password. But within one history, no member has reported a
higher revision than a linearizable read returns afterwards.

`search.py` calls it for `doctor` and `recover`. With the revisions of n1, n2 and n3, after n3 was read again:

    100, 100, 90    a quorum has the writes, so n3 needs a repair: `Facts.behind`
    100, 90, 90     only n1 has them, so the operator must choose: n1 is added to `Facts.second_clusters`
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.members import PROBE_TIMEOUT_S, MemberStatus
from balsad.balsadm.cluster.probing import probe_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health, quorum_of
from balsad.balsadm.survey.readings.cluster import (
    Divergence,
    Facts,
    Server,
    Unread,
)
from balsad.balsadm.survey.readings.host import (
    SecondCluster,
)


def with_revision_gaps(facts: Facts, session: ClusterSession, members: Sequence[MemberStatus]) -> Facts:
    """Read again from the member with the lowest revision, and record it if that is still lower than the others'."""
    serving = [member for member in members if member.is_healthy and not member.member.isLearner]
    if len({member.revision for member in serving}) < 2:
        return facts
    lowest = min(serving, key=lambda member: member.revision)
    probe = probe_endpoint(session.client, lowest.member, lowest.endpoint, lowest.cluster_id, PROBE_TIMEOUT_S)
    again = session.call(probe)
    if again.status is None or not again.served:
        unread = Unread(source="hashes", about=lowest.name, reason=again.error or "timed out")
        return replace(facts, unread=(*facts.unread, unread))
    return judge_gap(facts, lowest.name, again.status.header.revision)


def judge_gap(facts: Facts, name: str, revision: int) -> Facts:
    """Decide who is wrong if this member is still at `revision` after the others have reported theirs."""
    ahead = [member for member in facts.members if member.health is Health.HEALTHY and member.revision > revision]
    voters_ahead = [member for member in ahead if not member.is_learner]
    if len(voters_ahead) >= quorum_of(len(facts.voters)):
        # The cluster has the writes, so only this member needs a repair.
        divergence = Divergence(other=voters_ahead[0].name, revision=revision, is_outvoted=True)
        return replace(facts, behind={name: divergence})
    return replace(facts, second_clusters=(*facts.second_clusters, *map(as_second_cluster, ahead)))


def as_second_cluster(member: Server) -> SecondCluster:
    return SecondCluster(
        name=member.name,
        endpoint=member.endpoint,
        cluster_id=member.cluster_id,
        revision=member.revision,
        is_member=True,
    )
