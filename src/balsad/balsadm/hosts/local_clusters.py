"""The clusters that have a member on this machine, whether it runs or not.

A member appears as a process, as a unit, manifest or container, or as both. Members belong to one cluster if the
`initial-cluster` of one names the peer URL of the other. A package's default unit that nobody has configured or started
is no member.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.urls import urls_of
from balsad.balsadm.cluster.containers import shares_namespace
from balsad.balsadm.hosts.detection import survey_host
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.servers import EtcdServer

DEFAULT_LISTEN_URLS: Final = {
    "listen-client-urls": "http://127.0.0.1:2379",
    "listen-peer-urls": "http://127.0.0.1:2380",
}


@dataclass(frozen=True, slots=True)
class PortConflict:
    """A member that cannot start, because another server on its host listens at one of its addresses."""

    member: EtcdServer
    holder: EtcdServer
    address: str

    @property
    def finding(self) -> Finding:
        unit, port = self.holder.unit, self.address.rpartition(":")[2]
        words = ("systemctl", "disable", "--now", unit) if unit else ("ss", "-ltnp", "sport", "=", port)
        facts = {"source": self.member.runner, "address": self.address, "holder": self.holder.runner}
        return Finding(id="port-taken", about=self.member.name, remedy=command_line(*words), facts=facts)


def find_installed(
    host: MemberHost | None = None, *, proc: str = "/proc", with_containers: bool = True
) -> list[EtcdServer]:
    """The members on a host, by default this machine; running ones first. Raises Problem."""
    host = host or MemberHost(name="-")
    servers = survey_host(host, proc=proc).servers
    members = installed_members(servers)
    # Asking the container runtimes is slow. It is needed only for a process in a container, or if nothing was found.
    is_explained = any(member.is_configured and member.data_dir for member in members)
    has_container = any(server.container_id and not server.manifest for server in servers)
    if with_containers and (has_container or not is_explained):
        members = installed_members(survey_host(host, with_containers=True, proc=proc).servers)
    if host.ssh or proc != "/proc":
        return members
    # /proc also shows the processes of pods and of system containers, which are machines of their own.
    own = [member for member in members if not _is_guest(member)]
    return own or [member for member in members if member.container_id]


def _is_guest(server: EtcdServer) -> bool:
    """Whether it is a process with its own network and mounts, which no known container or static pod explains."""
    if not server.pid or server.container or server.manifest:
        return False
    return not shares_namespace(server.pid, "net") and not shares_namespace(server.pid, "mnt")


def installed_members(servers: Sequence[EtcdServer]) -> list[EtcdServer]:
    """Merge a host's processes and stored settings into one entry for each member, the running ones first.

    Servers with unparsable settings are returned only if there is no other member.
    """
    processes = [server for server in servers if server.pid]
    stored = [server for server in servers if not server.pid and server.endpoints]
    members = []
    for process in processes:
        origin = next((server for server in stored if _describes(server, process)), None)
        # Another user's environment cannot be read, and an invalid config file gives no settings.
        is_readable = bool(process.endpoints) and process.is_configured
        members.append(process if is_readable or origin is None else replace(origin, has_process=True))

    units_of_containers = {server.unit for server in stored if server.container and server.unit}
    for server in stored:
        only_runs_container = not server.container and server.unit in units_of_containers
        is_unused = not server.is_configured and (server.is_stopped or not server.unit)
        is_running = any(_describes(server, process) for process in processes)
        if not (only_runs_container or is_unused or is_running):
            members.append(server)

    unparsable = (
        replace(server, endpoints=(DEFAULT_LISTEN_URLS["listen-client-urls"],))
        for server in servers
        if server.obstacle is not None and not server.endpoints
    )
    members = [member for member in members if member.endpoints]
    return members or list(unparsable)


def _describes(stored: EtcdServer, process: EtcdServer) -> bool:
    """Whether the stored settings belong to the process: they have started it, or name its data directory."""
    has_same_data = bool(stored.data_dir) and stored.data_dir == process.data_dir
    return stored.is_origin_of(process) or has_same_data


def group_by_cluster(members: Sequence[EtcdServer]) -> list[list[EtcdServer]]:
    """Partition the members into clusters. A member that is a peer of several groups joins them into one."""
    clusters: list[list[EtcdServer]] = []
    for member in members:
        related = [cluster for cluster in clusters if any(_are_peers(member, other) for other in cluster)]
        clusters = [cluster for cluster in clusters if cluster not in related]
        clusters.append([*(other for cluster in related for other in cluster), member])
    return clusters


def _are_peers(first: EtcdServer, second: EtcdServer) -> bool:
    def lists(member: EtcdServer, other: EtcdServer) -> bool:
        return any(url in other.peer_urls for _, url in member.initial_peers)

    # Two servers with one peer URL cannot both be members. An unused unit may repeat the settings of the real one.
    if first.name == second.name:
        return bool(first.peer_urls) and first.peer_urls == second.peer_urls
    return lists(first, second) or lists(second, first)


def port_conflicts(members: Sequence[EtcdServer]) -> Iterator[PortConflict]:
    """Find the stopped members whose port a running non-peer holds.

    A container may have its own network, and is skipped.
    """
    on_host = [member for member in members if not member.is_in_container]
    for member in (member for member in on_host if not member.is_running):
        for holder in (other for other in on_host if other.is_running and not _are_peers(member, other)):
            if address := _shared_address(member, holder):
                yield PortConflict(member, holder, address)
                break


def listen_addresses(server: EtcdServer) -> list[tuple[str, int]]:
    """The hosts and ports of its client and peer listeners."""
    urls = (url for name, default in DEFAULT_LISTEN_URLS.items() for url in server.flags.get(name, default).split(","))
    addresses = []
    for url in map(str.strip, urls):
        if not url.startswith("http"):
            continue
        parts = urlsplit(url)
        port = parts.netloc.rpartition(":")[2]
        if port.isdecimal():
            host = parts.hostname or ""
            addresses.append(("127.0.0.1" if host == "localhost" else host, int(port)))
    return addresses


def _shared_address(wanted: EtcdServer, holder: EtcdServer) -> str:
    """Return HOST:PORT of a listener of `wanted` that collides with one of `holder`; empty if none does."""
    for host, port in listen_addresses(wanted):
        for other_host, other_port in listen_addresses(holder):
            has_wildcard = not {host, other_host}.isdisjoint(("0.0.0.0", "::"))
            if port == other_port and (host == other_host or has_wildcard):
                return f"{host}:{port}"
    return ""


def loopback_endpoints(server: EtcdServer) -> list[str]:
    """Return at most one loopback URL of a server that advertises none, and uses no TLS.

    Its advertised URL may not lead to it from this machine.
    """
    urls = urls_of(server.flags, "listen-client-urls")
    if not all(url.startswith("http://") for url in (*urls, *server.endpoints)):
        return []
    local = (url.replace("//0.0.0.0:", "//127.0.0.1:") for url in urls if is_loopback(hostname_of(url)))
    return [] if any(is_loopback(hostname_of(url)) for url in server.endpoints) else list(local)[:1]
