"""Lists the servers that a rebuild must stop. One that is overlooked may keep serving old data beside the new cluster.

Those are the members, and the servers that the member list lacks:

    the peers of the source    it may be in another cluster than the endpoints
    strays                     a fix by hand can drop a server from the list, and leave it running with its data
    declared gone              the hosts and nameless members that the operator has given up
    waiting                    an earlier rebuild has stopped them, and not added them again
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from balsad.balsadm.cluster.member_records import KnownMember, Membership, lists_of, newest
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD, quorum_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.survey.member_search.roster import Roster
from balsad.balsadm.survey.member_search.roster_evidence import only_named
from balsad.balsadm.survey.member_search.waiting_members import read_cluster_record


def list_old_servers(
    session: ClusterSession, roster: Roster, known: Membership, gone: Collection[str], source: str | None
) -> tuple[KnownMember, ...]:
    """Return the `known` members and the others, sorted by name. `source` names the member whose data is used."""
    others = (*_peers_of(source, roster), *roster.strays, *roster.declared_gone, *_waiting(session, known, gone))
    unlisted = {member.name: member for member in others if member.name not in known.names}
    return tuple(sorted((*known.members, *unlisted.values()), key=lambda member: member.name))


def _peers_of(source: str | None, roster: Roster) -> tuple[KnownMember, ...]:
    for response in roster.responses:
        if source and name_of_responder(response, response.members) == source:
            return only_named(response.members)
    return ()


def name_of_responder(response: Membership, members: Sequence[KnownMember]) -> str | None:
    """Return the name of the member that has sent this member list; None if it is not among `members`."""
    return next((member.name for member in members if member.id == response.responder_id), None)


def _waiting(session: ClusterSession, known: Membership, gone: Collection[str]) -> list[KnownMember]:
    if known.index < REVISIONS_AHEAD:  # a rebuild also raises the Raft index
        return []
    present = [member for member in known.members if member.name not in gone]
    former = []
    if not present and (config := session.connection.cluster):  # only the hosts that wait have the record
        former = [member for listed in session.recorded[-2:] for member in listed.members]
        former += [KnownMember(name=name) for name in config.settings.get("hosts", {})]
    former = [member for member in former if member.name not in known.names]
    record = read_cluster_record(session, present, known.cluster_id, former)
    return [] if record is None or record.rebuild is None else record.rebuild.missing_from(known.members)


def with_names(session: ClusterSession, listed: Membership, gone: Collection[str]) -> Membership:
    """Give the members that a snapshot has without a name the one in the settings on their hosts."""

    def named(member: KnownMember) -> KnownMember:
        is_asked = not member.own_name and member.id not in gone
        server = inspect_member(session, member).server if is_asked else None
        return member if server is None else replace(member, name=server.name)

    return replace(listed, members=tuple(on_all(listed.members, named)))


def unstopped_majority(
    session: ClusterSession, serving: Sequence[Membership], hosts: Sequence[MemberHost]
) -> list[KnownMember]:
    """Return the old voters that are on none of these hosts, if they could form a quorum by themselves.

    `serving` are the member lists at the endpoints that have a quorum.
    """
    old = newest(lists_of([*serving, *session.recorded[-1:]], session.recorded_id))
    if old is None:
        return []
    voters = [member for member in old.members if not member.is_learner]
    stopped_urls = {url for host in hosts for url in (*host.peer_urls, *host.client_urls)}
    unlisted = [voter for voter in voters if stopped_urls.isdisjoint((*voter.peer_urls, *voter.client_urls))]
    return unlisted if len(unlisted) >= quorum_of(len(voters)) else []
