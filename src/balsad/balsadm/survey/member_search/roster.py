"""`take_roster` determines who the members of a cluster are, also while none of them responds.

Repairs call it to learn which hosts they must change, and a survey calls it if no endpoint supplies the member list.
It takes the first of these that yields members:

    1. the list that a cluster with a quorum reports
    2. the newest list in any response or in the files on the hosts, completed from the record
    3. the same, with the list in the files of this machine's member in place of the record
    4. a list that can be salvaged from damaged files

`choose_members` continues if none of them does:

    5. a list that the caller has, such as that of a snapshot
    6. the members in the settings on the endpoints' hosts

The *record* is the member list as balsadm has last seen it. The *evidence* is all that `RosterSearch` has read.

Example of 2: all members are stopped. The only endpoint leads to n1, whose files list n1 and n2. The record is newer,
and also has n3, so the members are n1, n2 and n3. If the cluster file also names a host n4 that is unreachable, and
too few logs were read to rule out that it has joined, n4 is `unexamined`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.survey.member_files.histories import covers_every_quorum, may_share_history
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.roster_evidence import (
    FoundData,
    RosterEvidence,
    newest_list,
    only_named,
    tied_cluster_id,
)
from balsad.balsadm.survey.member_search.roster_search import RosterSearch, salvage_member_list


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    """The members, and what a repair must know before it relies on that list."""

    membership: Membership = field(default_factory=Membership)
    """The members that have started at least once. It is empty if none was found."""
    responses: Sequence[Membership] = ()
    """The member list of each server that has responded, of any cluster."""

    # ---- other clusters at the same addresses
    strays: Sequence[KnownMember] = ()
    """Unlisted servers with data of another cluster or history. A rebuild must stop them too."""
    tied_id: str = ""
    """The ID of a cluster that the operator may equally well mean, or empty. A rebuild then needs `--from`."""

    # ---- what the list may lack; all empty if a quorum has supplied it
    unstarted: Sequence[KnownMember] = ()
    """Voters that were added, and are not known to have started. They have no names, but count for the quorum."""
    unexamined: Sequence[tuple[KnownMember, Problem]] = ()
    """Unreachable hosts that may have a further member, each with its failure. They block a rebuild."""
    declared_gone: Sequence[KnownMember] = ()
    """The hosts and nameless members that the operator has given up with `--gone`, so that they block nothing."""
    unreadable: Sequence[tuple[KnownMember, Problem]] = ()
    """Hosts that respond but could not be searched for data, each with its failure. A rebuild warns about them."""
    in_use: Sequence[MemberHost] = ()
    """Running pods that do not respond, and whose files cannot be read without the operator's consent."""


def take_roster(session: ClusterSession, cluster: ClusterClient, gone: Collection[str] = ()) -> Roster:
    """Determine the members. The hosts of those in `gone` are not contacted. Raises Problem, OSError."""
    search = RosterSearch(session, cluster, gone)
    roster = _search_lists(session, search, gone)
    has_local_member = session.connection.detected is not None
    if roster is None and has_local_member and not search.evidence.record.members and not search.evidence.data:
        # If this machine has lost its address, no endpoint leads to its data. Its own files still name its peers.
        search.adopt_local_list()
        roster = _search_lists(session, search, gone)
    return roster or _build_roster(search.evidence, salvage_member_list(search.evidence.data))


def choose_members(
    session: ClusterSession, roster: Roster, fallback: Callable[[], Membership] = Membership
) -> Membership:
    """Return the roster's members, or else those of `fallback`, or else those in the settings. There may be none."""
    if roster.membership.members:
        return roster.membership
    if (listed := fallback()).members:
        return listed
    # No db file is left, or `etcdctl backup` has removed the members from it.
    return Membership(members=tuple(configured_members(session)))


def _search_lists(session: ClusterSession, search: RosterSearch, gone: Collection[str]) -> Roster | None:
    return _from_quorum(search) or _from_newest_list(session, search.visit_hosts(), gone)


def _from_quorum(search: RosterSearch) -> Roster | None:
    """Ask the servers for their member list. Returns None unless a quorum confirms it."""
    evidence = search.ask_servers()
    listed = newest_list(evidence)
    if not search.is_confirmed_by_quorum(listed):
        return None
    return _build_roster(evidence, replace(listed, members=only_named(listed.members)))


def _from_newest_list(session: ClusterSession, evidence: RosterEvidence, gone: Collection[str]) -> Roster | None:
    """Complete a list that may be out of date, and say what it may still lack. Returns None without any member."""
    listed = newest_list(evidence)
    members = with_recorded_members(evidence, listed, started_members(evidence, listed))
    if not members:
        return None
    origin = listed if listed.members else evidence.record  # supplies the cluster ID and the index
    roster = _build_roster(evidence, replace(origin, members=tuple(members)))

    nameless_voters = [member for member in listed.members if not member.name and not member.is_learner]
    unexamined = find_unexamined_hosts(session, evidence, listed, members)
    return replace(
        roster,
        unstarted=[voter for voter in nameless_voters if not is_among(voter, members)],
        unexamined=[(host, failure) for host, failure in unexamined if host.name not in gone],
        declared_gone=find_declared_gone(evidence, listed, gone),
    )


def _build_roster(evidence: RosterEvidence, membership: Membership) -> Roster:
    """Combine these members with the other clusters and the unread hosts in the evidence."""
    members = tuple(sorted(membership.members, key=lambda member: member.name))
    tied_id = tied_cluster_id(evidence, membership)
    return Roster(
        membership=replace(membership, members=members),
        responses=evidence.responses,
        strays=find_unlisted_members(evidence, membership, tied_id),
        unreadable=list(evidence.unreadable.items()),
        tied_id=tied_id,
        in_use=[data.host for data in evidence.data if data.is_silent_pod],
    )


# ---- completing the newest list
#
# A list from a stopped member's files lacks what has happened since. For example, n1's log ends at index 50, and lists
# n1 and a nameless member. The record, from index 80, calls that one n2 and also has n3. `started_members` returns n1
# and n2, and `with_recorded_members` adds n3.


def started_members(evidence: RosterEvidence, listed: Membership) -> list[KnownMember]:
    """Select the listed members that have a name anywhere, or data, and complete their entries.

    A list has a member's name and client URLs only if it was written after that member had published them.
    """
    lists = [other for other in (*evidence.member_lists(), evidence.record) if other.cluster_id == listed.cluster_id]
    published = {member.id: member for other in lists for member in other.members if member.client_urls}
    ids_with_data = {data.member_id for data in evidence.intact_data(listed.cluster_id)}
    responding_ids = {other.responder_id for other in lists}
    recorded_ids = {member.id for member in evidence.record.members}

    members = []
    for member in _without_obsolete_entries(listed, existing_ids=ids_with_data | responding_ids | recorded_ids):
        published_entry = published.get(member.id, member)
        name = member.own_name or published_entry.name or evidence.installed_names.get(member.id) or member.name
        client_urls = member.client_urls or published_entry.client_urls
        if name:
            members.append(replace(member, name=name, client_urls=client_urls))
        elif member.id in ids_with_data:  # its data proves that it has started
            members.append(replace(member, name=member.id, client_urls=client_urls))
    return members


def _without_obsolete_entries(listed: Membership, existing_ids: set[str]) -> list[KnownMember]:
    """Drop each entry whose name or peer URL belongs to a member that is known to exist under another ID.

    A restore by etcd 3.4 leaves the old members in the db file, beside the new ones.
    """
    existing = [member for member in listed.members if member.id in existing_ids]
    return [member for member in listed.members if member in existing or not is_among(member, existing)]


def with_recorded_members(
    evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[KnownMember]:
    """Add the members that only balsadm's record knows."""
    record = evidence.record
    is_record_of_earlier_cluster = bool(listed.cluster_id) and listed.cluster_id != record.cluster_id
    if is_record_of_earlier_cluster:
        still_in_cluster_file = [old for old in record.members if evidence.is_at_an_endpoint(old)]
        return _merged(preferred=members, others=still_in_cluster_file)
    if not listed.members:  # no server and no file has a list
        return list(record.members)
    if _is_record_newer_than_files(evidence, listed):
        removed_ids = evidence.removed_ids(listed.cluster_id)
        recorded = [member for member in record.members if member.id not in removed_ids]
        return _merged(preferred=recorded, others=members)
    return list(members)


def _is_record_newer_than_files(evidence: RosterEvidence, listed: Membership) -> bool:
    log_ends = [data.position.index for data in evidence.intact_data(listed.cluster_id)]
    return evidence.record.index > max([listed.index, *log_ends])


def _merged(*, preferred: Sequence[KnownMember], others: Sequence[KnownMember]) -> list[KnownMember]:
    """Join two lists. A member that is in both keeps its preferred entry."""
    return [*preferred, *(member for member in others if not is_among(member, preferred))]


# ---- the unlisted servers that a rebuild must stop too
#
#   the server                                     for example
#   responds with another cluster ID               it was restored by hand
#   has our cluster ID, but a conflicting log      it was started with --force-new-cluster
#   has data of a cluster that is tied with ours   n1 and n2 each have a cluster of one, and either may be meant


def find_unlisted_members(evidence: RosterEvidence, membership: Membership, tied_cluster_id: str) -> list[KnownMember]:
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


# ---- the unreachable hosts that may have a further member
#
# The newest member list that was found, `listed`, may come from a stopped member, and lack those that were added later.
# Such a member may have the newest data, so a rebuild waits until its host responds or is given up with `--gone`.
#
#   the lead                                       may hide a member if
#   an endpoint                                    no present or former member explains it
#   an entry of a member list                      it is in `listed`, and whether it has started is unknown
#   a name from the cluster file or the settings   no present or former member has that name
#
# If the logs prove that `listed` is complete, only the endpoints that the operator has given still count.


def find_unexamined_hosts(
    session: ClusterSession, evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[tuple[KnownMember, Problem]]:
    """Apply the table. `members` are those that are known to have started. The results have names for `--gone`."""
    may_be_incomplete = not _is_list_complete(evidence, listed)
    # Detected endpoints may come from `initial-cluster`, which still has the members that were removed.
    do_endpoints_count = may_be_incomplete or session.connection.detected is None
    former_members = _former_members(session, evidence, listed)
    unexplained_endpoints = set(evidence.surplus_endpoints(members)) & set(evidence.endpoints_without(former_members))
    started_ids = {member.id for member in members}
    known_names = {member.name for member in (*members, *former_members)}

    unexamined = []
    for lead, problem in evidence.unreachable.items():
        if lead.name in evidence.endpoints:  # such a lead has the URL as its name
            if do_endpoints_count and lead.name in unexplained_endpoints:
                unexamined.append((replace(lead, name=hostname_of(lead.name)), problem))
            continue
        if lead.id:
            may_hide_member = lead in listed.members and lead.id not in started_ids
        else:
            may_hide_member = lead.name not in known_names
        if may_hide_member and may_be_incomplete:
            unexamined.append((replace(lead, name=lead.name or lead.id), problem))
    return unexamined


def _is_list_complete(evidence: RosterEvidence, listed: Membership) -> bool:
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
            was_left_behind = was_rebuilt and not is_among(member, evidence.record.members)
            if member.id in removed_ids or was_left_behind:
                former.append(member)
    return former


def find_declared_gone(evidence: RosterEvidence, listed: Membership, gone: Collection[str]) -> list[KnownMember]:
    """Resolve the names in `gone` that are a nameless member's ID, an endpoint's host or a host of the cluster file."""
    leads = [replace(member, name=member.id) for member in listed.members if not member.name]
    leads += [KnownMember(name=hostname_of(url), client_urls=(url,)) for url in evidence.endpoints]
    leads += [KnownMember(name=name) for name in evidence.host_names]
    by_name = {lead.name: lead for lead in leads}
    return [lead for name, lead in by_name.items() if name in gone]
