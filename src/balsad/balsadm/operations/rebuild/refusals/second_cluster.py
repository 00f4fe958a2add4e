"""Refuses a rebuild that would leave a member of the old cluster serving beside the new one.

One host does not know its cluster: `kubeadm init` writes an `initial-cluster` with only its own node. So every address
that any source lists is asked: the endpoints, the records, the source of the data, and the settings on the hosts.
A server that the plan neither stops nor has declared gone belongs to the old cluster if:

    its member list has one of the plan's hosts              that host has lost its data, and forgotten the others
    it is listed, by its ID, together with such a host       that host was also removed from the cluster

A backup of production can therefore still be restored on other hosts, which no list has.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers, likely_client_urls
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.roster_evidence import only_named


def refuse_second_cluster(
    cluster: ClusterClient,
    hosts: Sequence[MemberHost],
    gone: Sequence[KnownMember],
    lists: Sequence[Membership],
    *,
    may_lack_members: bool,
) -> None:
    """Raise Problem if a member of the old cluster serves outside `hosts`. The operation itself checks those in `gone`.

    `lists` are the member lists of the planner and of the source. `may_lack_members` says that no history confirms the
    planner's list. A member without a leader then counts too, because it may have the newest data.
    """
    session = cluster.session
    if session.connection.statefulset is not None:  # it defines all members
        return
    installations = on_all(hosts, reinspect)
    lists = [*lists, *session.recorded, *map(_initial_cluster, installations)]
    # The related members appear in a list together with one of the plan's hosts.
    related = [member for listed in lists if _has_any_host(listed.members, hosts) for member in listed.members]
    related_ids = {member.id for member in related}

    urls = _places_to_ask(cluster, [member for listed in lists for member in listed.members], installations, gone)
    for url, report in cluster.run(ask_servers(cluster.client, urls)).items():
        if not isinstance(report, ServerReport):
            # The server has given no IDs. If it demands a login, it is enough that it serves at a related member's URL.
            if report.needs_login and url in _client_urls(related, hosts) and cluster.serving([url]):
                raise _refusal(url)
            continue
        # Skip the servers that the plan deals with, and those without a leader if the planner's list is confirmed.
        if _is_in_plan(report, installations, gone) or not (report.leader_id or may_lack_members):
            continue
        if _lists_any_host(report, hosts) or report.member_id in related_ids:
            raise _refusal(url)


def refuse_forgotten_members(
    session: ClusterSession, output: Reporter, found: Membership, in_snapshot: Membership, revision: int
) -> None:
    """Raise Problem if the plan would leave out members because this machine's member has forgotten them.

    A member that has lost its data knows only its own settings, which may name no other member. The source of the
    rebuild may still list others. Those do not respond, or they would have been found, but they may serve behind a
    firewall or come back. So the operator must confirm the planned members with --members.

    `found` are the members that the planner has found. `in_snapshot` and `revision` describe the source.
    """
    # `detected` is the member on this machine, if the connection was derived from it.
    detected = session.connection.detected
    if detected is None:
        return
    # Its data can be trusted if it lists other members, or if it is at least as new as the source.
    has_kept_data = len(detected.stored_members) > 1 or (detected.stored_revision or 0) >= revision
    if has_kept_data:
        return
    # Settings have no IDs. So several members with an ID come from a real member list, which can be trusted too.
    if any(member.id for member in found.members) and len(found.members) > 1:
        return
    # The source must list this machine's member. Otherwise it is another cluster's, and its members do not matter.
    is_listed = any(set(member.peer_urls).intersection(detected.peer_urls) for member in in_snapshot.members)
    forgotten = [member.name for member in only_named(in_snapshot.members) if not is_among(member, found.members)]
    if is_listed and len(in_snapshot.members) > 1 and forgotten:
        entries = ",".join(f"{member.name}={url}" for member in found.members for url in member.peer_urls)
        command = output.retry_with().with_arguments(f"--members={entries}")
        problem = Problem("members-forgotten", code=REFUSED, members=", ".join(forgotten), command=command)
        problem.knows_cause = True  # keeps a survey from replacing this advice
        raise problem


def _refusal(endpoint: str) -> Problem:
    command = balsadm("recover", f"--endpoints={endpoint}")
    problem = Problem("old-member-serves", code=REFUSED, endpoint=endpoint, command=command)
    problem.knows_cause = True  # keep this advice: a survey from this host would advise the same rebuild
    return problem


# ---- where to ask


def _initial_cluster(installation: Installation) -> Membership:
    """Return the members that a server's `initial-cluster` setting names; none if its settings were not found."""
    if installation.server is None:
        return Membership()
    peers = installation.server.initial_peers
    return Membership(members=tuple(KnownMember(name=name, peer_urls=(url,)) for name, url in peers))


def _places_to_ask(
    cluster: ClusterClient,
    members: Sequence[KnownMember],
    installations: Sequence[Installation],
    gone: Sequence[KnownMember],
) -> list[str]:
    """List the client URLs outside the plan. Usually there is none, so that no time is spent."""
    hosts, connection = [installation.host for installation in installations], cluster.session.connection
    planned: list[MemberHost | KnownMember] = [*hosts, *gone]
    planned_urls = [url for member in planned for url in (*member.peer_urls, *member.client_urls)]
    planned_addresses = set(map(address_of, planned_urls))

    others = [member for member in members if planned_addresses.isdisjoint(map(address_of, member.peer_urls))]
    urls = [*connection.endpoints, *_client_urls(others, hosts)]
    if connection.detected is not None:
        urls += connection.detected.initial_endpoints
    return [url for url in dict.fromkeys(urls) if address_of(url) not in planned_addresses]


def _client_urls(members: Iterable[KnownMember], hosts: Sequence[MemberHost]) -> list[str]:
    """List the members' client URLs. One that is known only from settings is tried at the hosts' client ports."""
    known_urls = [url for host in hosts for url in host.client_urls]
    urls: list[str] = []
    for member in members:
        urls += routes.member_urls(member.client_urls) or likely_client_urls(member.peer_urls, known_urls)
    return urls


# ---- who has responded


def _is_in_plan(report: ServerReport, installations: Sequence[Installation], gone: Sequence[KnownMember]) -> bool:
    """Whether the plan stops this server, or has declared it gone."""
    entry = report.own_entry
    urls = {*entry.peer_urls, *entry.client_urls}
    for installation in installations:
        host = installation.host
        # A running server of this name on a planned host counts, even if it reports other URLs than the plan has.
        is_moved_on_its_host = host.name == entry.name and installation.running is not None
        if is_moved_on_its_host or urls.intersection((*host.peer_urls, *host.client_urls)):
            return True
    return any(urls.intersection(member.peer_urls) for member in gone)


def _lists_any_host(report: ServerReport, hosts: Sequence[MemberHost]) -> bool:
    """Whether the responding server's member list has the peer URL of one of the plan's hosts."""
    urls = [url for host in hosts for url in host.peer_urls]
    if not is_loopback(hostname_of(report.endpoint)):  # on a remote server, `localhost` is not this machine
        urls = [url for url in urls if not is_loopback(hostname_of(url))]
    return report.member_at(urls) is not None


def _has_any_host(members: Sequence[KnownMember], hosts: Sequence[MemberHost]) -> bool:
    """Whether a list of several members includes one of the hosts.

    A sole member is related to no other. Unrelated ones often share http://localhost:2380, and so their ID.
    """
    urls = {url for host in hosts for url in host.peer_urls}
    return len(members) > 1 and any(urls.intersection(member.peer_urls) for member in members)
