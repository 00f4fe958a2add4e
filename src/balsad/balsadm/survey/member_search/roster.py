"""`take_roster`: the one answer to "who are the members?", from evidence. It works while no member responds.

    leads       the cluster file's endpoints and hosts, the recorded members, and every member that evidence names
    evidence    the member list that a member reports or, unless the cluster serves, the one in its own files
    cluster     the one with the cluster file's `id`; else the one that most members in the cluster file belong to
    members     the newest list of that cluster, and whatever else holds writes at one of its addresses

The record adds places to look, and members that the evidence is too old to know. It never removes a member.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.survey.member_files.histories import covers_every_quorum, has_same_history
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence, has_endpoint, is_among
from balsad.balsadm.survey.member_search.roster_search import RosterSearch, only_named


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    membership: Membership = field(default_factory=Membership)
    """The members that have started at least once; none if there is no evidence and no record."""
    unstarted: Sequence[KnownMember] = ()
    """The other voters in the files' member list. They have no names, but count for the quorum."""
    responses: Sequence[Membership] = ()
    """What each responding server reported, of any cluster."""
    strays: Sequence[KnownMember] = ()
    """Servers with data of another cluster or history at this cluster's addresses. A new cluster must stop them."""
    unexamined: Sequence[tuple[KnownMember, Problem]] = ()
    """Unreachable hosts that may have a member whose name or existence no examined member knows."""
    declared_gone: Sequence[KnownMember] = ()
    """Such hosts that the operator has declared lost."""
    rival_id: str = ""
    """Another cluster for which there is as much evidence."""
    in_use: Sequence[MemberHost] = ()
    """Running members that give no evidence, because they do not respond and their files are in use."""


def take_roster(session: ClusterSession, cluster: ClusterClient, gone: Collection[str] = ()) -> Roster:
    """Determine the members. The hosts of those in `gone` are not contacted. Raises Problem, OSError."""
    search = RosterSearch(session, cluster, gone)
    evidence, detected = search.evidence, session.connection.detected
    roster = _search_members(session, search, gone)

    if roster is None and detected is not None and not evidence.record.members and not evidence.data:
        # If this machine has lost its address, no endpoint leads to its data. Its own list then serves as the record.
        evidence.record = Membership(members=only_named(detected.stored_members))
        roster = _search_members(session, search, gone)
    return roster or _build_roster(evidence, search.salvage_member_list())


def _search_members(session: ClusterSession, search: RosterSearch, gone: Collection[str]) -> Roster | None:
    """Ask the servers and, unless a quorum confirms their list, the hosts. Returns None if no member is found."""
    evidence = search.evidence
    search.ask_servers()
    listed = evidence.newest_list()
    if search.is_confirmed_by_quorum(listed):
        return _build_roster(evidence, replace(listed, members=only_named(listed.members)))

    search.visit_hosts()
    listed = evidence.newest_list()
    members = _with_recorded_members(evidence, listed, _started_members(evidence, listed))
    if not members:
        return None
    membership = replace(listed if listed.members else evidence.record, members=tuple(members))
    nameless_voters = [member for member in listed.members if not member.name and not member.is_learner]
    unexamined = _unexamined_hosts(session, evidence, listed, members)
    return replace(
        _build_roster(evidence, membership),
        unstarted=[member for member in nameless_voters if not is_among(member, members)],
        unexamined=[(lead, problem) for lead, problem in unexamined if lead.name not in gone],
        declared_gone=_declared_gone(evidence, listed, gone),
    )


def _build_roster(evidence: RosterEvidence, membership: Membership) -> Roster:
    members = tuple(sorted(membership.members, key=lambda member: member.name))
    rival_id = evidence.tied_cluster_id(membership)
    return Roster(
        membership=replace(membership, members=members),
        responses=evidence.responses,
        strays=_strays(evidence, membership, rival_id),
        rival_id=rival_id,
        in_use=[data.host for data in evidence.data if data.position.is_reported and not data.position.has_log],
    )


# ---- the members


def _started_members(evidence: RosterEvidence, listed: Membership) -> list[KnownMember]:
    """Select the listed members that have a name anywhere, or data, and complete their entries.

    A list has a member's name and client URLs only if it was written after that member had published them.
    """
    lists = [other for other in (*evidence.member_lists(), evidence.record) if other.cluster_id == listed.cluster_id]
    published = {member.id: member for other in lists for member in other.members if member.client_urls}
    ids_with_data = {data.member_id for data in evidence.intact_data(listed.cluster_id)}
    responding_ids = {other.told_by for other in lists}
    recorded_ids = {member.id for member in evidence.record.members}
    seen = [member for member in listed.members if member.id in ids_with_data | responding_ids | recorded_ids]

    members = []
    for member in listed.members:
        if member not in seen and is_among(member, seen):
            continue  # a restore by etcd 3.4 leaves the old members in the db file, beside the new ones
        entry = published.get(member.id, member)
        name = member.name or entry.name or evidence.installed_names.get(member.id)
        if name or member.id in ids_with_data:
            members.append(replace(member, name=name or member.id, client_urls=member.client_urls or entry.client_urls))
    return members


def _with_recorded_members(
    evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[KnownMember]:
    """Add the members that only balsadm's record knows."""
    record = evidence.record
    if listed.cluster_id and listed.cluster_id != record.cluster_id:
        # The record is of an earlier cluster. Its members count only if the cluster file still has their endpoints.
        still_wanted = [old for old in record.members if evidence.is_at_an_endpoint(old)]
        return [*members, *(old for old in still_wanted if not is_among(old, members))]
    if not listed.members:
        return list(record.members)

    log_ends = [data.position.index for data in evidence.intact_data(listed.cluster_id)]
    if record.index <= max([listed.index, *log_ends]):
        return list(members)
    # The record is newer than all data that is left.
    removed_ids = evidence.removed_ids(listed.cluster_id)
    recorded = [member for member in record.members if member.id not in removed_ids]
    return [*recorded, *(member for member in members if not is_among(member, recorded))]


# ---- other servers and hosts


def _strays(evidence: RosterEvidence, membership: Membership, rival_id: str) -> list[KnownMember]:
    """List the servers at our addresses that are not members. Their own peers are not included."""
    servers: list[KnownMember] = []
    for response in evidence.responses:
        if response.cluster_id != membership.cluster_id:
            servers += (member for member in response.members if member.id == response.told_by)

    our_logs = [data.position for data in evidence.intact_data(membership.cluster_id)]
    for data in evidence.data:
        has_split_off = data.position in our_logs and not all(has_same_history(data.position, log) for log in our_logs)
        if data.is_exact and (has_split_off or data.cluster_id == rival_id):
            servers.append(evidence.owner_of(data))

    by_name = {server.name: server for server in only_named(servers)}
    return [server for server in by_name.values() if server.name not in membership.names]


def _unexamined_hosts(
    session: ClusterSession, evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[tuple[KnownMember, Problem]]:
    """List the unreachable leads that could be further members, under the names that `--gone` takes."""
    is_list_final = _is_list_final(evidence, listed)
    former = _former_members(session, evidence, listed)
    known_names = {member.name for member in (*members, *former)}
    known_ids = {member.id for member in members}

    unexamined = []
    for lead, problem in evidence.unreachable.items():
        if lead.name in evidence.endpoints:
            url = lead.name
            if is_list_final and session.connection.detected is not None:
                continue  # it may come from `initial-cluster`, which still has the members that were removed
            if url in evidence.surplus_endpoints(members) and not any(has_endpoint(old, url) for old in former):
                unexamined.append((replace(lead, name=hostname_of(url)), problem))
        elif is_list_final:
            continue
        elif lead.id:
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


def _declared_gone(evidence: RosterEvidence, listed: Membership, gone: Collection[str]) -> list[KnownMember]:
    """Resolve the names in `gone` that are a nameless member's ID, an endpoint's host or a host of the cluster file."""
    leads = [replace(member, name=member.id) for member in listed.members if not member.name]
    leads += [KnownMember(name=hostname_of(url), client_urls=(url,)) for url in evidence.endpoints]
    leads += [KnownMember(name=name) for name in evidence.host_names]
    by_name = {lead.name: lead for lead in leads}
    return [lead for name, lead in by_name.items() if name in gone]
