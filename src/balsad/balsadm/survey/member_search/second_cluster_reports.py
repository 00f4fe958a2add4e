"""Decides from their responses which servers are a second cluster. `second_clusters.py` asks them.

A server is a second cluster if all three hold:

    it belongs here     it has a member's address, lists a member, is set up for this cluster, or has split off from it
    it is separate      it has another cluster ID, or the same ID with a leader and a member list of its own
    it matters          it has writes, or it accepts them and no other rule would notice it

The usual second cluster is a member that was restarted with --force-new-cluster. Two special cases have names:

    clone      a second cluster with the same IDs as a member: a package has started a cluster of one on each host
    foreign    a server that was added with `member add`, but runs another cluster. Its entry in the member list stays
               nameless. It is also a second cluster if it has writes
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.identity import Occupant, ServerId, identify, shares_peer_url
from balsad.balsadm.cluster.server_reports import ServerReport
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    Server,
)
from balsad.balsadm.survey.readings.host import (
    EMPTY_REVISION,
    ForeignServer,
    SecondCluster,
)


def with_reports(facts: Facts, reports: Sequence[ServerReport], related: Sequence[str] = ()) -> Facts:
    """Add the second clusters and the foreign servers among these servers.

    `related` are the endpoints of servers whose settings or files name this cluster's members.
    """
    second_clusters: dict[str, SecondCluster] = {}
    members = list(facts.members)
    for report in reports:
        if _belongs_here(report, facts, related) and _is_separate(report, facts) and _matters(report, facts, related):
            second_cluster = _as_second_cluster(report, facts)
            second_clusters[second_cluster.name] = second_cluster
        if (displaced := _displaced_member(report, facts)) is not None:
            foreign_server = ForeignServer(name=report.own_entry.name, cluster_id=report.cluster_id)
            members[facts.members.index(displaced)] = replace(displaced, foreign_server=foreign_server)
    for earlier in facts.second_clusters:  # those that were found earlier stay as they are
        second_clusters[earlier.name] = earlier
    return replace(facts, members=tuple(members), second_clusters=tuple(second_clusters.values()))


def _belongs_here(report: ServerReport, facts: Facts, related: Sequence[str]) -> bool:
    if _shares_address(report, facts) or report.endpoint in related:
        return True
    if _is_other_cluster(report, facts):
        return False
    return _has_split_off(report, facts)


def _is_separate(report: ServerReport, facts: Facts) -> bool:
    return _is_other_cluster(report, facts) or _is_clone(report, facts) or _has_split_off(report, facts)


def _matters(report: ServerReport, facts: Facts, related: Sequence[str]) -> bool:
    if report.revision > EMPTY_REVISION:
        return True  # it has writes
    if _member_at_endpoint(report, facts) or _displaced_member(report, facts):
        return False  # it is repaired as a member without data
    accepts_writes = bool(report.leader_id)
    may_get_our_clients = _is_clone(report, facts) or report.endpoint in related
    return accepts_writes and may_get_our_clients


def _as_second_cluster(report: ServerReport, facts: Facts) -> SecondCluster:
    """Describe a second cluster. `named` or `nameless` is the member at whose address it runs."""
    named = _member_at_endpoint(report, facts)
    nameless = _displaced_member(report, facts)
    is_clone = _is_clone(report, facts)
    return SecondCluster(
        name=named.name if named is not None else report.own_entry.name or report.endpoint,
        endpoint=report.endpoint,
        cluster_id=report.cluster_id,
        revision=report.revision,
        is_apart=is_clone or not _shares_address(report, facts),
        is_clone=is_clone,
        listed_peer_url=None if nameless is None else nameless.peer_urls[0],
    )


def _member_at_endpoint(report: ServerReport, facts: Facts) -> Server | None:
    return next((member for member in facts.members if member.endpoint == report.endpoint), None)


def _shares_address(report: ServerReport, facts: Facts) -> bool:
    """Whether the server responds at a member's endpoint, or has a member's peer URL in its own list."""
    our_peer_urls = [url for member in facts.members for url in member.peer_urls]
    return _member_at_endpoint(report, facts) is not None or report.member_at(our_peer_urls) is not None


def _identify_as(report: ServerReport, member: Server) -> Occupant:
    """Compare the server's IDs with those of a member. The member must respond, or it has no `cluster_id`."""
    return identify(report.id, ServerId(int(member.cluster_id, 16), int(member.id, 16)))


def _is_other_cluster(report: ServerReport, facts: Facts) -> bool:
    return all(_identify_as(report, member) is Occupant.OTHER_CLUSTER for member in facts.members if member.is_alive)


def _displaced_member(report: ServerReport, facts: Facts) -> Server | None:
    """Find the nameless member whose peer URL this server uses for another cluster."""
    if _is_other_cluster(report, facts):
        for member in facts.members:
            if member.health is Health.UNSTARTED and shares_peer_url(member, report.own_entry):
                return member
    return None


def _is_clone(report: ServerReport, facts: Facts) -> bool:
    """Whether the server is alone in its cluster, and has the IDs of a member that serves at other URLs.

    A package's first start, or a restore without --initial-cluster, gives every host the same IDs.
    """
    if len(report.members) != 1:
        return False
    for member in facts.members:
        if member.is_alive and _identify_as(report, member) is Occupant.MEMBER:
            return set(member.client_urls).isdisjoint(report.own_entry.client_urls)
    return False


def _has_split_off(report: ServerReport, facts: Facts) -> bool:
    """Whether the server has a leader and a member list of its own. --force-new-cluster keeps the cluster ID."""
    our_leaders = {member.leader_id for member in facts.members if member.is_alive and member.leader_id}
    has_other_leader = bool(report.leader_id) and bool(our_leaders - {report.leader_id})
    their_ids = {member.id for member in report.members}
    return has_other_leader and their_ids != {member.id for member in facts.members}
