"""The clients that closing the plain URLs would cut off. All functions raise Problem."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.hosts.api_servers import read_api_servers
from balsad.balsadm.hosts.client_traffic import ClientAddresses, watch_clients
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.secure.wanted import is_plain, with_tls
from balsad.balsadm.survey.readings.cluster import is_loopback


@dataclass(frozen=True, slots=True, kw_only=True)
class PlainClients:
    plain: tuple[str, ...] = ()
    """Addresses. A loopback address is followed by the name of its member."""
    unknown: tuple[str, ...] = ()
    """Those whose connections were all idle."""
    unwatched: tuple[str, ...] = ()
    """The members whose hosts could not tell."""
    api_servers: tuple[tuple[str, str], ...] = ()
    """Of each Kubernetes API server with plain URLs: the member on its host, and its --etcd-servers with TLS."""


def find_plain_clients(members: Sequence[Installation]) -> PlainClients:
    def watch(member: Installation) -> ClientAddresses | None:
        return None if member.running is None else watch_clients(member.host, member.running)

    plain: set[str] = set()
    unknown: set[str] = set()
    tls: set[str] = set()
    unwatched = []
    for member, found in zip(members, on_all(members, watch), strict=True):
        if found is None:
            unwatched.append(member.name)
            continue
        for known, addresses in ((plain, found.plain), (unknown, found.unknown), (tls, found.tls)):
            known.update(_label(address, member.name) for address in addresses)
    api_servers = [
        (member.name, ",".join(with_tls(server.etcd_urls)))
        for member, servers in zip(members, on_all(members, lambda member: read_api_servers(member.host)), strict=True)
        for server in servers
        if any(is_plain(url) and _leads_to(url, member, members) for url in server.etcd_urls)
    ]
    return PlainClients(
        plain=tuple(sorted(plain)),
        unknown=tuple(sorted(unknown - plain - tls)),
        unwatched=tuple(unwatched),
        api_servers=tuple(api_servers),
    )


def _label(address: str, member: str) -> str:
    return f"{address} ({member})" if address == "::1" or address.startswith("127.") else address


def _leads_to(url: str, local: Installation, members: Sequence[Installation]) -> bool:
    """Whether a URL on the host of `local` is one of this cluster."""
    url = url.rstrip("/")
    if is_loopback(url):
        port = url.rpartition(":")[2]
        return local.server is not None and any(own.endswith(f":{port}") for own in local.server.endpoints)
    return any(
        url in (*member.host.client_urls, *(member.server.endpoints if member.server else ())) for member in members
    )
