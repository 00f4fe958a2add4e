"""`take_roster` determines who the members of a cluster are, also while none of them responds.

Repairs call it to learn which hosts they must change, and a survey calls it if no endpoint supplies the member list.
It takes the first of these that yields members:

    1. the list that a cluster with a quorum reports
    2. the newest list in any response or in the files on the hosts, completed from the record
    3. the same, with the list in the files of this machine's member in place of the record
    4. a list that can be salvaged from damaged files

The *record* is the member list as balsadm has last seen it. The *evidence* is all that `RosterSearch` has read.

Example of 2: all members are stopped. The only endpoint leads to n1, whose files list n1 and n2. The record is newer,
and also has n3, so the members are n1, n2 and n3. If the cluster file also names a host n4 that is unreachable, and
too few logs were read to rule out that it has joined, n4 is `unexamined`.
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
    if roster := _from_quorum(search):
        return roster
    evidence = search.visit_hosts()
    if roster := _from_newest_list(session, evidence, gone):
        return roster

    has_local_member = session.connection.detected is not None
    if has_local_member and not evidence.record.members and not evidence.data:
        # If this machine has lost its address, no endpoint leads to its data. Its own files still name its peers.
        search.adopt_local_list()
        if roster := _from_quorum(search):
            return roster
        evidence = search.visit_hosts()
        if roster := _from_newest_list(session, evidence, gone):
            return roster
    return _build_roster(evidence, salvage_member_list(evidence.data))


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
        strays=find_strays(evidence, membership, tied_id),
        unreadable=list(evidence.unreadable.items()),
        tied_id=tied_id,
        in_use=[data.host for data in evidence.data if data.is_silent_pod],
    )
