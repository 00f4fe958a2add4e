"""The members that the settings on the hosts name, for a cluster whose data lists none."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import configured_host, survey_host
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import on_all


def configured_members(session: ClusterSession) -> list[KnownMember]:
    """List the members in the settings on the endpoints' hosts. Only those that were found there have client URLs."""
    found = on_all(session.connection.endpoints, lambda endpoint: _server_at(session, endpoint))
    servers = [server for server in found if server is not None]

    # A member's own settings win, because `initial-cluster` may have its old address, or another name for it.
    own_urls = {url for server in servers for url in server.peer_urls}
    by_name = {}
    for server in servers:
        for member in server.initial_members:
            if own_urls.isdisjoint(member.peer_urls):
                by_name[member.name] = member
    for server in servers:
        by_name[server.name] = KnownMember(name=server.name, peer_urls=server.peer_urls, client_urls=server.endpoints)
    return [by_name[name] for name in sorted(by_name)]


def _server_at(session: ClusterSession, endpoint: str) -> EtcdServer | None:
    """Find the server whose settings name this endpoint: on the endpoint's host, or on one of the cluster file."""
    url = endpoint if "://" in endpoint else f"//{endpoint}"
    connection = session.connection
    hosts = [configured_host(endpoint, [url], {})]  # a loopback address is this machine
    if connection.cluster is not None:
        for name in connection.cluster.settings.get("hosts", {}):
            hosts.append(configured_host(name, [url], connection.host_settings(name)))

    for host in hosts:
        with suppress(Problem):  # another host may have it, and the caller reports if no member is found
            for server in survey_host(host).servers:
                if _has_client_url(server, url):
                    return server
    return None


def _has_client_url(server: EtcdServer, url: str) -> bool:
    own_urls = [*server.endpoints, *server.flags.get("listen-client-urls", "").split(",")]
    return any(urlsplit(own).netloc == urlsplit(url).netloc for own in own_urls)
