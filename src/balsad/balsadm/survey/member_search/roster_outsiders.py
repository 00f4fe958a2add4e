"""Finds the servers that are not in the member list, but could keep running beside a rebuilt cluster.

A rebuild must stop these *strays* too. `roster.py` calls `find_strays` after its search, whose results are `evidence`.

    the server                                     for example
    responds with another cluster ID               it was restored by hand
    has our cluster ID, but a conflicting log      it was started with --force-new-cluster
    has data of a cluster that is tied with ours   n1 and n2 each have a cluster of one, and either may be meant
"""

from __future__ import annotations

from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.member_search.roster_evidence import FoundData, RosterEvidence, only_named


def find_strays(evidence: RosterEvidence, membership: Membership, tied_cluster_id: str) -> list[KnownMember]:
    """List the strays beside the members in `membership`. `tied_cluster_id` is empty if there is no tie."""
    servers = _responding_for_other_clusters(evidence, membership.cluster_id)
    for data in evidence.data:
        if not data.is_exact:
            continue  # only its name or port fits, so it may belong to an unrelated cluster on the same host
        if _has_conflicting_log(evidence, data, membership.cluster_id) or data.cluster_id == tied_cluster_id:
            servers.append(evidence.owner_of(data))

    by_name = {server.name: server for server in only_named(servers)}
    return [server for server in by_name.values() if server.name not in membership.names]


def _responding_for_other_clusters(evidence: RosterEvidence, our_cluster_id: str) -> list[KnownMember]:
    """List the servers that have responded with another cluster ID, without the peers that they list."""
    servers = []
    for response in evidence.responses:
        if response.cluster_id != our_cluster_id:
            servers += [member for member in response.members if member.id == response.responder_id]
    return servers


def _has_conflicting_log(evidence: RosterEvidence, data: FoundData, our_cluster_id: str) -> bool:
    """Whether this is one of the logs with our cluster ID, and another of them contradicts it."""
    our_logs = [ours.position for ours in evidence.intact_data(our_cluster_id)]
    if data.position not in our_logs:
        return False
    return not all(may_share_history(data.position, log) for log in our_logs)
