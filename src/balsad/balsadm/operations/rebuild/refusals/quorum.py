"""Confirms that a cluster has no quorum, for the rebuilds that must not replace one that serves.

Members that have lost their data can form a new, empty cluster, as pods do by themselves. Its quorum does not count.

Such members are called *emptied*. `refuse_serving` runs before the rebuild is planned:

    the members that respond                                   the rebuild
    have no quorum                                             continues
    have a quorum                                              is refused: `has-quorum`
    have a new cluster ID, and no writes                       continues without their endpoints
    have a new cluster ID, a leader and writes                 is refused: `other-cluster-serves`

An ID is new if it differs from `session.recorded_id`, which is empty if the cluster file has none.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import quorum_of

_EMPTY_REVISION: Final = 1


class HasQuorum(Problem):
    """The cluster serves, so it needs no rebuild."""


def refuse_serving(session: ClusterSession, cluster: ClusterClient) -> None:
    """Raise Problem if the cluster has a quorum. From now on, `cluster` skips the members that have restarted empty."""
    endpoints = cluster.client.endpoints
    if session.recorded_id:  # only the recorded cluster ID can tell a new cluster from the old one
        emptied = find_emptied_members(session, cluster, cluster.memberships(endpoints))
        cluster.follow([endpoint for endpoint in endpoints if endpoint not in emptied])
    # `has_quorum` waits for an election, which is worth the time only if one can succeed.
    may_have_quorum = bool(cluster.serving(cluster.client.endpoints)) or _majority_responds(cluster)
    if may_have_quorum and cluster.has_quorum():
        raise quorum_refusal(session)


def quorum_refusal(session: ClusterSession) -> Problem:
    return HasQuorum("has-quorum", code=REFUSED, name=session.connection.label).suggest(balsadm("doctor"))


def find_emptied_members(session: ClusterSession, cluster: ClusterClient, responses: Sequence[Membership]) -> list[str]:
    """Return the endpoints of the members that have formed a new cluster without any writes.

    Raises Problem if such a cluster has accepted writes: it may be the result of a repair from another machine.
    """
    endpoints = []
    for response in responses:
        if not _has_replaced_recorded_cluster(session, response):
            continue
        status = cluster.at(response.source, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
        if status.header.revision <= _EMPTY_REVISION:
            endpoints.append(response.source)
        elif status.leader:
            facts = {"endpoint": response.source, "found": response.cluster_id, "wanted": session.recorded_id}
            raise Problem("other-cluster-serves", code=REFUSED, **facts).suggest(balsadm("recover reset", "--dry-run"))
    return endpoints


def unasked_urls(cluster: ClusterClient, members: Sequence[KnownMember]) -> list[str]:
    """Return the members' client URLs that are not among the endpoints."""
    urls: list[str] = []
    for member in members:
        urls += routes.member_urls(member.client_urls)
    return [url for url in urls if url not in cluster.client.endpoints]


def _has_replaced_recorded_cluster(session: ClusterSession, response: Membership) -> bool:
    """Whether several of the recorded members have another cluster ID. A single one has only left the cluster."""
    if not session.recorded or not session.recorded_id or response.cluster_id == session.recorded_id:
        return False
    last_recorded = session.recorded[-1]
    common_members = last_recorded.places & response.places  # by name and peer URLs
    return len(common_members) >= 2


def _majority_responds(cluster: ClusterClient) -> bool:
    """Whether a majority of the voters in any member's list responds."""
    responses = cluster.memberships(cluster.client.endpoints)
    listed = [member for response in responses for member in response.members]
    responses += cluster.memberships(unasked_urls(cluster, listed))
    responding_ids = {response.responder_id for response in responses}
    for response in responses:
        voter_ids = {member.id for member in response.members if not member.is_learner}
        if len(voter_ids & responding_ids) >= quorum_of(len(voter_ids)):
            return True
    return False
