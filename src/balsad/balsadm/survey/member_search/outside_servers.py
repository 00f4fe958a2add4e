"""Finds a member of the old cluster that would keep serving beside a rebuilt one.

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
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers, likely_client_urls
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all


def find_serving_outside(
    cluster: ClusterClient,
    hosts: Sequence[MemberHost],
    gone: Sequence[KnownMember],
    lists: Sequence[Membership],
    *,
    may_lack_members: bool,
) -> str | None:
    """Return the endpoint of a member of the old cluster that serves, and is neither in `hosts` nor in `gone`.

    `lists` are the member lists of the planner and of the source. `may_lack_members` says that no history confirms the
    planner's list. A member without a leader then counts too, because it may have the newest data.
    """
    session = cluster.session
    if session.connection.statefulset is not None:  # it defines all members
        return None
    installations = on_all(hosts, reinspect)
    servers = filter(None, (installation.server for installation in installations))
    lists = [*lists, *session.recorded, *(Membership(members=server.initial_members) for server in servers)]
    # The related members appear in a list together with one of the plan's hosts.
    related = [member for listed in lists if _has_any_host(listed.members, hosts) for member in listed.members]
    related_ids = {member.id for member in related}

    urls = _places_to_ask(cluster, [member for listed in lists for member in listed.members], installations, gone)
    for url, report in cluster.run(ask_servers(cluster.client, urls)).items():
        if not isinstance(report, ServerReport):
            # The server has given no IDs. If it demands a login, it is enough that it serves at a related member's URL.
            if report.needs_login and url in _client_urls(related, hosts) and cluster.serving([url]):
                return url
            continue
        # Skip the servers that the plan deals with, and those without a leader if the planner's list is confirmed.
        if _is_in_plan(report, installations, gone) or not (report.leader_id or may_lack_members):
            continue
        if _lists_any_host(report, hosts) or report.member_id in related_ids:
            return url
    return None


# ---- where to ask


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
