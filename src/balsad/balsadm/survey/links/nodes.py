"""`Node`: the input of the check of the URLs (`check.py`). It is a member with its settings and its host's view.

The caller builds the nodes. `read_nodes` then asks each host once for its `view`: its addresses and listeners,
how it resolves the members' names, which of their ports it can reach, and its certificates. The other functions
are helpers for URLs, which the rules share.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.urls import split_urls
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.peer_names import ALLOWED_NAMES
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.network import NetworkView, Port, view_network
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.survey.readings.links import BrokenLink, Cause

LISTEN_PEER: Final = "listen-peer-urls"
LISTEN_CLIENT: Final = "listen-client-urls"
ADVERTISE_PEER: Final = "initial-advertise-peer-urls"
ADVERTISE_CLIENT: Final = "advertise-client-urls"
_DEFAULTS: Final = {
    LISTEN_PEER: "http://localhost:2380",
    LISTEN_CLIENT: "http://localhost:2379",
    ADVERTISE_PEER: "http://localhost:2380",
    "name": "default",
    "initial-cluster-state": "new",
    "initial-cluster-token": "etcd-cluster",
}
PATIENT_CONNECT_S: Final = 5
"""For a connection whose failure counts."""
_FILES: Final = ("cert-file", "trusted-ca-file", "peer-cert-file", "peer-client-cert-file", "peer-trusted-ca-file")


@dataclass(frozen=True, slots=True, kw_only=True)
class Node:
    name: str
    id: str = ""
    peer_urls: tuple[str, ...] = ()
    """Those of the member list."""
    host: MemberHost | None = None
    """None unless it can be asked."""
    server: EtcdServer | None = None
    """Its settings, if they were found."""
    stored: EtcdServer | None = None
    """The settings of its next start. They are the same object as `server` unless its process runs with others."""
    view: NetworkView = field(default_factory=NetworkView)
    version: str = ""
    """The release of its program. It is read only if a setting's meaning depends on it, and is otherwise empty."""
    serves: bool = False
    is_running: bool = False
    is_new: bool = False
    """Whether it has yet to join."""
    has_own_log: bool = False
    """Whether it has a WAL of this cluster. etcd then ignores the settings for a first start."""
    is_listed: bool = True
    """False for a server that is set up for the cluster, and is not in the member list."""
    has_moved: bool = False
    """Whether its host may have a new address, which a repair gives the member."""
    is_in_container: bool = False
    """Then its host shows its files and its published ports, but not its names and addresses."""
    is_rejected: bool = False
    """Whether the TLS handshake at its client URL has failed."""
    logs_unknown_ca: bool = False
    """Whether its log says that a certificate is signed by an unknown CA."""

    @property
    def place(self) -> str:
        """The name of its host. Beside names that do not resolve, `localhost` would mislead."""
        return self.name if self.host is None else self.host.ssh or socket.gethostname()

    def value(self, setting: str) -> str | None:
        """Return the value of a setting, or its default. None if a start script or the supervisor may supply it."""
        if self.server is None or self.server.settings is None:
            return None
        value = self.server.flags.get(setting)
        if value is None:
            return _DEFAULTS.get(setting, "") if self.server.settings.is_direct else None
        return None if "$" in value or "%" in value else value

    def urls(self, setting: str) -> list[str]:
        """Its TCP URLs in a setting; none if they are unknown."""
        return tcp_urls(split_urls(self.value(setting) or ""))

    def resolve(self, url: str) -> tuple[str, ...]:
        """The addresses to which a URL leads from its host."""
        host = hostname_of(url)
        if host == "localhost":
            return "127.0.0.1", "::1"
        return (address,) if (address := as_address(host)) else self.view.resolved.get(host, ())

    @property
    def addresses(self) -> list[str]:
        """Those at which other hosts may reach its host."""
        addresses = filter(None, map(as_address, self.view.addresses))
        return [
            address
            for address in addresses
            if not is_loopback(address) and not ipaddress.ip_address(address).is_link_local
        ]

    @property
    def uses_proxy(self) -> bool:
        """Whether an HTTP proxy may resolve and connect for it."""
        variables = {} if self.server is None or self.server.settings is None else self.server.settings.environ
        return any(name.upper() in ("HTTP_PROXY", "HTTPS_PROXY") and value for name, value in variables.items())

    def is_beside(self, other: Node) -> bool:
        """Whether both are known to be on one host."""
        return bool(self.view.identity) and self.view.identity == other.view.identity

    def broken(
        self, cause: Cause, setting: str = "", correction: Mapping[str, str] | None = None, /, **facts: object
    ) -> BrokenLink:
        """Describe a fault in its own files."""
        fields = {"machine": self.place, "setting": setting, "value": self.value(setting) or "-", **facts}
        return BrokenLink(cause=cause, member=self.name, setting=setting, facts=fields, correction=correction or {})


def as_address(host: str) -> str | None:
    """Normalize an IP address; None for a name."""
    try:
        return str(ipaddress.ip_address(host))
    except ValueError:
        return None


def tcp_urls(urls: Iterable[str]) -> list[str]:
    """Select the valid http and https URLs that have a host and a port."""
    valid = []
    for url in urls:
        try:
            parts = urlsplit(url)
            if parts.scheme in ("http", "https") and parts.port and parts.hostname and len(url.split()) == 1:
                valid.append(url)
        except ValueError:
            continue  # etcd names an invalid URL itself
    return valid


def port_of(url: str) -> Port:
    """Return the URL's host and port."""
    return hostname_of(url), urlsplit(url).port or 0


def addresses_of(url: str, nodes: Sequence[Node]) -> set[str]:
    """The addresses to which a URL leads from any host, except the loopback ones."""
    return {address for node in nodes for address in node.resolve(url) if not is_loopback(address)}


def leads_to(url: str, node: Node, nodes: Sequence[Node]) -> bool:
    """Whether the URL has an address of the node's host. Behind NAT or a proxy, a correct one has none."""
    return not addresses_of(url, nodes).isdisjoint(node.addresses)


def shares_network(host: MemberHost, server: EtcdServer | None) -> bool:
    """Whether the host's shell sees the names, addresses and files that the member sees."""
    if host.pod or server is None:
        return not host.pod
    runs_container = server.settings is not None and server.settings.runs_container
    return supervisor_of(host).runs_on_host(server) and not runs_container


def read_nodes(nodes: Sequence[Node], *, connect_s: int = 2, connects_to_all: bool = False) -> list[Node]:
    """Ask all hosts at once, and return the nodes with their `view`. A node whose host fails loses host and server.

    Without `connects_to_all`, no connection goes to a host that cannot be asked: it may be off.
    """
    peer_urls = [url for node in nodes for url in tcp_urls(node.peer_urls)]
    for node in nodes:
        if node.is_new and node.server is not None:
            peer_urls += tcp_urls(url for _, url in node.server.initial_peers)
    reached = [node for node in nodes if connects_to_all or node.host is not None]
    targets = {port_of(url) for node in reached for url in tcp_urls(node.peer_urls)}

    def read(node: Node) -> Node:
        if node.host is None:
            return node
        advertised = [*node.urls(ADVERTISE_PEER), *node.urls(ADVERTISE_CLIENT)]
        names = {host for host in map(hostname_of, [*peer_urls, *advertised]) if not as_address(host)} - {"localhost"}
        ports = set(targets)
        if node.is_running and not _has_client_listener(node):  # a proxy on its host may serve that URL
            peer_hosts = set(map(hostname_of, node.peer_urls))
            urls = [url for url in node.urls(ADVERTISE_CLIENT) if not node.serves or hostname_of(url) in peer_hosts]
            ports.update(map(port_of, urls))
        if node.is_in_container:
            names, ports = set(), {port for port in ports if as_address(port[0])}
        server = node.server
        files = {known.path(name) for known in (server, node.stored) if known for name in _FILES} - {""}
        try:
            pid = server.pid if server else ""
            machine = machine_of(node.host)
            view = view_network(machine, names=names, ports=ports, files=files, connect_s=connect_s, pid=pid)
            if server is not None and "," in server.flags.get(ALLOWED_NAMES, "") and not node.is_in_container:
                release = supervisor_of(node.host).release_of(server.program)
                node = replace(node, version="" if release is None else release.version)
        except Problem:  # the survey or the operation reports a host that fails
            return replace(node, host=None, server=None)
        return replace(node, host=None, server=None) if view.has_process_outside else replace(node, view=view)

    return on_all(nodes, read)


def _has_client_listener(node: Node) -> bool:
    """Whether it certainly listens at a URL that it advertises."""
    for listen_url, url in product(node.urls(LISTEN_CLIENT), node.urls(ADVERTISE_CLIENT)):
        if may_serve(listen_url, url) and hostname_of(listen_url) in ("0.0.0.0", "::", hostname_of(url)):
            return True
    return False


def may_serve(listen_url: str, url: str) -> bool:
    """Whether a listener can get the connections to a URL. Behind address translation, their hosts differ."""
    if urlsplit(listen_url).scheme != urlsplit(url).scheme or port_of(listen_url)[1] != port_of(url)[1]:
        return False
    listen_host = hostname_of(listen_url)
    is_loopback_only = listen_host not in ("0.0.0.0", "::") and is_loopback(listen_host)
    return not is_loopback_only or is_loopback(hostname_of(url))
