"""Finds the servers and hosts that are not in the member list, but could keep running beside a rebuilt cluster.

`roster.py` calls it after the search, with `listed`, the newest member list that was found. It contacts no host.

    find_strays             servers that a rebuild must stop, such as one that --force-new-cluster has split off
    find_unexamined_hosts   unreachable hosts that may have a member which `listed` is too old to name
    find_declared_gone      such hosts that the operator has given up with `--gone`

A lead is a place at which the search has looked for a member: an endpoint (its name is the URL), an entry of a member
list (it has an ID), or only a name from the cluster file or the settings.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.member_files.histories import covers_every_quorum, has_same_history
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence, has_endpoint, is_among, only_named


def find_strays(evidence: RosterEvidence, membership: Membership, tied_cluster_id: str) -> list[KnownMember]:
    """List the servers at our addresses that are not members. Their own peers are not included.

    `tied_cluster_id` is another cluster for which there is as much evidence as for ours, or empty.
    """
    servers: list[KnownMember] = []
    for response in evidence.responses:
        if response.cluster_id != membership.cluster_id:
            responder_id = response.told_by
            servers += (member for member in response.members if member.id == responder_id)

    our_logs = [data.position for data in evidence.intact_data(membership.cluster_id)]
    for data in evidence.data:
        # --force-new-cluster keeps the cluster ID, so only the logs show it.
        has_split_off = data.position in our_logs and not all(has_same_history(data.position, log) for log in our_logs)
        if data.is_exact and (has_split_off or data.cluster_id == tied_cluster_id):  # inexact data may be a neighbour's
            servers.append(evidence.owner_of(data))

    by_name = {server.name: server for server in only_named(servers)}
    return [server for server in by_name.values() if server.name not in membership.names]


def find_unexamined_hosts(
    session: ClusterSession, evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[tuple[KnownMember, Problem]]:
    """List the unreachable leads that could be further members, under the names that `--gone` takes."""
    is_list_final = _is_list_final(evidence, listed)
    former = _former_members(session, evidence, listed)
    known_names = {member.name for member in (*members, *former)}
    known_ids = {member.id for member in members}

    # Detected endpoints may come from `initial-cluster`, which still has the members that were removed.
    ignores_endpoints = is_list_final and session.connection.detected is not None

    def is_unexplained_endpoint(url: str) -> bool:
        return url in evidence.surplus_endpoints(members) and not any(has_endpoint(old, url) for old in former)

    unexamined = []
    for lead, problem in evidence.unreachable.items():
        if lead.name in evidence.endpoints:
            if not ignores_endpoints and is_unexplained_endpoint(lead.name):
                unexamined.append((replace(lead, name=hostname_of(lead.name)), problem))
        elif is_list_final:
            continue  # the logs prove that there is no further member
        elif lead.id:  # an entry of a member list
            if lead in listed.members and lead.id not in known_ids:  # it was added, and may have started since
                unexamined.append((replace(lead, name=lead.name or lead.id), problem))
        elif lead.name not in known_names:  # a host from the cluster file or the settings
            unexamined.append((lead, problem))
    return unexamined


def _is_list_final(evidence: RosterEvidence, listed: Membership) -> bool:
    """Whether so many logs were read that no later change of the members can have been committed."""
    logs = [data.position for data in evidence.intact_data(listed.cluster_id)]
    return bool(logs) and covers_every_quorum(max(logs, key=lambda log: log.end), logs)


def _former_members(session: ClusterSession, evidence: RosterEvidence, listed: Membership) -> list[KnownMember]:
    """List the recorded members that were removed, or that a rebuild has left behind."""
    removed_ids = evidence.removed_ids(listed.cluster_id)
    former = []
    for record in session.recorded:
        was_rebuilt = record.cluster_id != evidence.record.cluster_id
        for member in record.members:
            if member.id in removed_ids or (was_rebuilt and not is_among(member, evidence.record.members)):
                former.append(member)
    return former


def find_declared_gone(evidence: RosterEvidence, listed: Membership, gone: Collection[str]) -> list[KnownMember]:
    """Resolve the names in `gone` that are a nameless member's ID, an endpoint's host or a host of the cluster file."""
    leads = [replace(member, name=member.id) for member in listed.members if not member.name]
    leads += [KnownMember(name=hostname_of(url), client_urls=(url,)) for url in evidence.endpoints]
    leads += [KnownMember(name=name) for name in evidence.host_names]
    by_name = {lead.name: lead for lead in leads}
    return [lead for name, lead in by_name.items() if name in gone]
