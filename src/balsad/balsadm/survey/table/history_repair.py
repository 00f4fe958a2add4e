"""Selects the smallest repair that keeps the data which the operator has chosen with `recover --from`.

    chosen               the rest                                       repair
    the cluster's data   only files and backups                         record the choice
    the cluster's data   servers that can join the serving cluster      replace the data of one; then survey again
    anything else                                                       stop all servers, and rebuild the cluster

A second cluster is a running server with a history of its own, such as a member restarted with --force-new-cluster.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.balsadm.survey.table.actions import KeepCurrent, RecoverMember, RecoveryAction, Reset
from balsad.balsadm.survey.table.case import Case, names_of
from balsad.balsadm.survey.table.history_sides import second_cluster_as_copy
from balsad.balsadm.survey.table.rebuilds import rebuild_from, reunited_members


def keep_chosen_history(case: Case, others: Sequence[DataCopy]) -> RecoveryAction:
    """Apply the table at the top. `others` are the copies that compete with the cluster's data, the best first."""
    facts, source = case.facts, case.answers.source
    servers = [copy for copy in others if copy.is_server]
    keeps_ours = source in names_of(facts.members) and all(copy.name != source for copy in others)
    if keeps_ours:
        if not servers:
            return KeepCurrent()
        # A server that joins gets the leader's data, which is not the chosen data if the source's hash differs.
        leader_has_chosen_data = source not in facts.divergent
        if leader_has_chosen_data and _can_rejoin_one_by_one(facts):
            return RecoverMember(servers[0].name, servers[0].peer_url)

    gone = tuple(name for name in names_of(facts.members) if name in case.answers.gone)
    return replace(rebuild_from(case, source, Reset), gone=gone, members=reunited_members(facts, servers))


def _can_rejoin_one_by_one(facts: Facts) -> bool:
    """Whether the other servers can become members while the cluster keeps serving."""
    if not facts.has_quorum:
        return False  # no member can be added or removed
    if facts.mislisted_members:
        return False  # a new voter could not reach a member that is listed at a wrong URL, such as localhost:2380
    if _quorum_depends_on_second_cluster(facts):
        return False

    outsiders = [
        second_cluster
        for second_cluster in facts.second_clusters
        if second_cluster_as_copy(facts, second_cluster).kind is not CopyKind.MEMBER
    ]
    if len(outsiders) == 1 and outsiders[0].is_empty:
        # It was set up for this cluster, but has started alone, and has no keys to lose. Adding it needs its URL.
        return bool(second_cluster_as_copy(facts, outsiders[0]).peer_url)
    return not outsiders  # they form a second cluster, whose members must all stop together


def _quorum_depends_on_second_cluster(facts: Facts) -> bool:
    """Whether replacing a member with a history of its own would cost the quorum.

    For example, n1 is down, and n3 votes but has extra writes.
    """
    serving = [member for member in facts.voters if member.health.is_serving]
    has_failed_voter = len(serving) < len(facts.voters)
    needs_every_vote = len(serving) <= quorum_of(len(facts.voters))
    return (
        has_failed_voter
        and needs_every_vote
        and any(second_cluster.is_member for second_cluster in facts.second_clusters)
    )
