"""The members that the settings on the hosts name, for a cluster whose data lists none."""

from __future__ import annotations

from contextlib import suppress
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import configured_host, survey_host
from balsad.balsadm.hosts.transport.machine import on_all


def configured_members(session: ClusterSession) -> list[KnownMember]:
    """The members in the settings on the endpoints' hosts. Only those that were found there have client URLs."""
    endpoints = session.connection.endpoints
    configured = [member for found in on_all(endpoints, lambda url: _configured_at(session, url)) for member in found]
    # A member's own settings come last and win: `initial-cluster` elsewhere may have an old address.
    configured.sort(key=lambda member: bool(member.client_urls))
    return sorted({member.name: member for member in configured}.values(), key=lambda member: member.name)


def _configured_at(session: ClusterSession, endpoint: str) -> list[KnownMember]:
    """The member whose settings name this endpoint, and those in its `initial-cluster`."""
    url = endpoint if "://" in endpoint else f"//{endpoint}"
    config = session.connection.cluster
    names = ["", *(config.settings.get("hosts", {}) if config is not None else ())]
    for name in names:
        host = configured_host(name or endpoint, [url], session.connection.host_settings(name))
        with suppress(Problem):
            for server in survey_host(host).servers:
                urls = [*server.endpoints, *server.flags.get("listen-client-urls", "").split(",")]
                if urlsplit(url).netloc in {urlsplit(item).netloc for item in urls}:
                    own = KnownMember(name=server.name, peer_urls=server.peer_urls, client_urls=server.endpoints)
                    pairs = [item.partition("=") for item in server.flags.get("initial-cluster", "").split(",")]
                    return [*(KnownMember(name=peer, peer_urls=(at,)) for peer, _, at in pairs if at), own]
    return []
