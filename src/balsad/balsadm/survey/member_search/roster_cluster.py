"""Decides which cluster the operator means, if the search has found member lists of several. Contacts no host.

The addresses of one cluster can also lead to a neighbour on the same hosts, to an earlier installation, or to members
that have restarted empty. The cluster with the highest `_Support` is selected. Examples, with clusters A and B:

    the cluster file has A's ID; n1 has A's data, n2 and n3 have B's       A
    no ID; n1 has A's data, n2 and n3 have B's                             B, which has more servers
    the same, but B's files have no writes                                 A
    no ID; n1 is alone in A, n2 is alone in B, and both have writes        one of them, tied with the other
    the cluster file and the record have A's ID; only B is found           none: B has taken over the addresses

`roster.py` calls it during and after the search. The record is the member list as balsadm has last seen it.
Data `is_exact` if it is known to be that of the member which was looked for, and not only a match by name or port.
"""

from __future__ import annotations

from typing import NamedTuple

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import Membership, newest
from balsad.balsadm.survey.member_search.roster_evidence import FoundData, RosterEvidence, is_among


class _Support(NamedTuple):
    """How much speaks for a cluster being the one that the operator means. Earlier fields count more."""

    has_id_of_cluster_file: bool
    is_identified: bool
    """Whether the record or a server shows it, and not only data that may be a neighbour's."""
    has_writes: bool
    """False if its members have restarted empty. True if none of its files were read."""
    servers_in_cluster_file: int
    """How many of its `servers` were found at an endpoint or a host that the cluster file names."""
    servers: int
    rebuilt_at: int
    """The revision of its last known rebuild, or 0. The cluster that it replaced may survive on a removed member."""
    listed_members: int


def newest_list(evidence: RosterEvidence) -> Membership:
    """Return the newest member list of the selected cluster; an empty one if none is ours."""
    support = {cluster_id: _support(evidence, cluster_id) for cluster_id in evidence.cluster_ids()}
    if not support:
        return Membership()
    highest = max(support.values())
    best_ids = [cluster_id for cluster_id in support if support[cluster_id] == highest]
    best_id = evidence.record.cluster_id if evidence.record.cluster_id in best_ids else best_ids[0]
    if not _may_be_ours(evidence, highest):
        return Membership()
    return _newest_list_of(evidence, best_id)


def _may_be_ours(evidence: RosterEvidence, support: _Support) -> bool:
    """Whether the best cluster that was found is acceptable. It may be the best only because ours has left no data."""
    if support.has_id_of_cluster_file:
        return True
    if evidence.id_in_cluster_file and evidence.record.cluster_id == evidence.id_in_cluster_file:
        return False  # the cluster file and the record agree on another ID
    if support.is_identified:
        return True
    return not evidence.record.members  # data that may be a neighbour's counts only if no member is recorded


def tied_cluster_id(evidence: RosterEvidence, selected: Membership) -> str:
    """Return the ID of another cluster that has writes and as much support as the selected one; or an empty string."""
    if not selected.cluster_id:
        return ""
    if selected.cluster_id == evidence.id_in_cluster_file:
        return ""  # the cluster file has decided
    with_writes = [data for data in evidence.data if data.is_exact and data.position.has_writes]
    for data in with_writes:
        if _is_of_other_cluster(data, selected) and _is_tied(evidence, selected, data):
            return data.cluster_id
    return ""


def _is_of_other_cluster(data: FoundData, selected: Membership) -> bool:
    has_readable_id = data.position.cluster_id != 0
    return has_readable_id and data.cluster_id != selected.cluster_id


def _is_tied(evidence: RosterEvidence, selected: Membership, other: FoundData) -> bool:
    """Whether the cluster of this data may have as much support. Our longer list counts only against its own members.

    All else being equal, {n1, n2, n3} wins against a cluster of only n3, but is tied with a cluster of only n4.
    """
    ours, theirs = _support(evidence, selected.cluster_id), _support(evidence, other.cluster_id)
    if isinstance(evidence.rebuilt_at(other.cluster_id), Unknown):
        # It may be the later rebuild, so only the stronger criteria can decide against it.
        return ours._replace(rebuilt_at=0, listed_members=0) == theirs._replace(rebuilt_at=0, listed_members=0)
    if is_among(evidence.owner_of(other), selected.members):
        return ours == theirs
    return ours._replace(listed_members=0) == theirs._replace(listed_members=0)


def _newest_list_of(evidence: RosterEvidence, cluster_id: str) -> Membership:
    own = [listed for listed in evidence.member_lists() if listed.cluster_id == cluster_id]
    return newest(own) or Membership(cluster_id=cluster_id)


def _is_in_cluster_file(evidence: RosterEvidence, data: FoundData) -> bool:
    """Whether the data was found through a host or an endpoint that the cluster file names."""
    return data.lead.name in evidence.host_names or evidence.is_at_an_endpoint(data.lead)


def _support(evidence: RosterEvidence, cluster_id: str) -> _Support:
    """Rate a cluster. Each server counts once, whether it was found through its response, its files or both."""
    responses = [response for response in evidence.responses if response.cluster_id == cluster_id]
    directories = evidence.intact_data(cluster_id)
    exact_directories = [data for data in directories if data.is_exact]

    server_ids = {response.responder_id for response in responses}
    server_ids |= {data.member_id for data in exact_directories}
    ids_in_file = {response.responder_id for response in responses if response.source in evidence.endpoints}
    ids_in_file |= {data.member_id for data in exact_directories if _is_in_cluster_file(evidence, data)}
    rebuilt_at = evidence.rebuilt_at(cluster_id)
    return _Support(
        has_id_of_cluster_file=cluster_id == evidence.id_in_cluster_file,
        is_identified=bool(server_ids) or cluster_id == evidence.record.cluster_id,
        has_writes=not directories or any(data.position.has_writes for data in directories),
        servers_in_cluster_file=len(ids_in_file),
        servers=len(server_ids),
        rebuilt_at=rebuilt_at if isinstance(rebuilt_at, int) else 0,  # `_is_tied` allows for an unknown one
        listed_members=len(_newest_list_of(evidence, cluster_id).members),
    )
