"""`take_roster` determines who the members of a cluster are, also while none of them responds.

Repairs call it to learn which hosts they must change, and a survey calls it if no endpoint supplies the member list.
It takes the first of these that yields members:

    1. the list that a serving cluster reports
    2. the newest list in the responses and in the files on the hosts, completed from the record
    3. the same, starting from the list in the files of this machine's member
    4. a list that can be salvaged from damaged files

The record is the member list as balsadm has last seen it. It adds those that the files are too old to know.
The evidence is all that the search has found so far: each call of a `RosterSearch` adds to its `evidence` in place.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_search.roster_cluster import newest_list, tied_cluster_id
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence, is_among, only_named
from balsad.balsadm.survey.member_search.roster_hosts import salvage_member_list
from balsad.balsadm.survey.member_search.roster_members import started_members, with_recorded_members
from balsad.balsadm.survey.member_search.roster_outsiders import find_strays
from balsad.balsadm.survey.member_search.roster_search import RosterSearch
from balsad.balsadm.survey.member_search.roster_unexamined import find_declared_gone, find_unexamined_hosts


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    """The result. `unstarted`, `unexamined` and `declared_gone` are filled only if the hosts supplied the list."""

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
    unreadable: Sequence[tuple[KnownMember, Problem]] = ()
    """Hosts, of members or not, that respond but could not be searched for data."""
    rival_id: str = ""
    """The ID of another cluster for which there is as much evidence; empty if there is none."""
    in_use: Sequence[MemberHost] = ()
    """Running members that give no evidence, because they do not respond and their files are in use."""


def take_roster(session: ClusterSession, cluster: ClusterClient, gone: Collection[str] = ()) -> Roster:
    """Determine the members. The hosts of those in `gone` are not contacted. Raises Problem, OSError."""
    search = RosterSearch(session, cluster, gone)
    evidence = search.evidence
    if roster := _search_members(session, search, gone):
        return roster

    has_local_member = session.connection.detected is not None
    has_record_or_data = bool(evidence.record.members or evidence.data)
    if has_local_member and not has_record_or_data:
        # If this machine has lost its address, no endpoint leads to its data. Its own list then serves as the record.
        search.adopt_local_list()
        if roster := _search_members(session, search, gone):
            return roster
    return _build_roster(evidence, salvage_member_list(evidence.data))


def _search_members(session: ClusterSession, search: RosterSearch, gone: Collection[str]) -> Roster | None:
    """Ask the servers and, unless a quorum confirms their list, the hosts. Returns None if no member is found."""
    evidence = search.evidence
    search.ask_servers()  # adds the servers' lists to `evidence`
    newest = newest_list(evidence)
    if search.is_confirmed_by_quorum(newest):
        return _build_roster(evidence, replace(newest, members=only_named(newest.members)))

    search.visit_hosts()  # adds the lists in the hosts' files, so the newest list must be selected again
    newest = newest_list(evidence)
    started_or_recorded = with_recorded_members(evidence, newest, started_members(evidence, newest))
    if not started_or_recorded:
        return None
    # The cluster ID and the index come from the newest list or, if that is empty, from the record.
    completed_list = replace(newest if newest.members else evidence.record, members=tuple(started_or_recorded))
    voters = [member for member in newest.members if not member.is_learner]
    nameless_voters = [voter for voter in voters if not voter.name]
    unexamined = find_unexamined_hosts(session, evidence, newest, started_or_recorded)
    return replace(
        _build_roster(evidence, completed_list),
        unstarted=[member for member in nameless_voters if not is_among(member, started_or_recorded)],
        unexamined=[(lead, problem) for lead, problem in unexamined if lead.name not in gone],
        declared_gone=find_declared_gone(evidence, newest, gone),
    )


def _build_roster(evidence: RosterEvidence, membership: Membership) -> Roster:
    members = tuple(sorted(membership.members, key=lambda member: member.name))
    rival_id = tied_cluster_id(evidence, membership)
    return Roster(
        membership=replace(membership, members=members),
        responses=evidence.responses,
        strays=find_strays(evidence, membership, rival_id),
        unreadable=list(evidence.unreadable.items()),
        rival_id=rival_id,
        in_use=[data.host for data in evidence.data if data.position.is_reported and not data.position.has_log],
    )
