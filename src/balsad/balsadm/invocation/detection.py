"""Completes a connection from the members' own settings, so that a command needs no flag and no cluster file.

    nothing names a cluster            the one with a member on this machine; several are listed, and none is used
    an https endpoint without files    the CA and the certificate of the member there, read over ssh if necessary

Whatever flags, ETCDCTL_* or the cluster file set stays as it is. No member needs to run.

`detect_cluster` handles the first row, and `borrow_certificates` the second. `given` is the connection as the flags and
files describe it. A member `is_configured` if its settings name a URL. It is *isolated* if it runs in a container with
its own network, which this machine reaches through `ContainerRoutes`.
"""

from __future__ import annotations

import os
import re
import ssl
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import LOCAL, Connection, Detected
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.client_files import borrow_files, client_files
from balsad.balsadm.hosts.container_routes import ContainerRoutes, endpoints_from_here, is_isolated, listens_only_inside
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.local_clusters import (
    find_installed,
    group_by_cluster,
    loopback_endpoints,
    port_conflicts,
)
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installers import find_local_distribution
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.retirement import read_local_records
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.machine import machine_of, visiting
from balsad.balsadm.survey.readings.host import EMPTY_REVISION
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.message import join_messages
from balsad.base.small_files import SETTINGS_BYTES_MAX, read_small_file

_HANDSHAKE_S: Final = 2.0
_VISIT_S: Final = 10.0


def detect_cluster(given: Connection, texts: Texts, command: str) -> Connection:
    """Complete a connection that has no endpoints with those of this machine's cluster.

    Without a member here, it keeps the default 127.0.0.1:2379, which may be a tunnel. If the cluster is ambiguous or
    unreachable, the result carries the problem in `detected.refusal`. `command` is for that problem's advice.
    """
    # A distribution of Kubernetes, such as k3s, has its own endpoints and TLS files.
    if distribution := find_local_distribution():
        installer, settings = distribution
        detected = Detected(member="etcd", source=installer.value)
        return replace(given, endpoints=settings.pop("endpoints"), detected=detected).with_files(settings)
    try:
        members = find_installed()
    except Problem:  # balsad's image has no shell
        return given
    clusters = group_by_cluster(members)
    if len(clusters) > 1 and given.has_credentials:  # As for etcdctl, credentials alone mean the default port.
        clusters = [cluster for cluster in clusters if any(map(_has_default_port, cluster))] or clusters
    if len(clusters) > 1:
        return replace(given, detected=Detected(refusal=_several_clusters(clusters, members, texts, command)))
    return _connection_to(clusters[0], given) if clusters else given


def route_to_containers(endpoints: Sequence[str]) -> None:
    """If one of these endpoints names a container of this machine, its whole cluster is reached here."""
    hosts = {host for host in map(hostname_of, endpoints) if not is_loopback(host)}
    with suppress(Problem):
        for cluster in group_by_cluster([member for member in find_installed() if member.container]):
            if hosts & (containers := ContainerRoutes(cluster)).hosts:
                routes.select_containers(containers)


def _has_default_port(member: EtcdServer) -> bool:
    return any(url.endswith(":2379") for url in member.endpoints)


def _connection_to(members: Sequence[EtcdServer], given: Connection) -> Connection:
    """The connection to one cluster's members on this machine. Their endpoints come first, then those of the peers."""
    first = members[0]
    if listens_only_inside(first):
        refusal = Problem("container-loopback", code=REFUSED, member=first.name, source=first.runner)
        return replace(given, detected=Detected(refusal=refusal))
    if isolated := [member for member in members if is_isolated(member)]:
        routes.select_containers(ContainerRoutes(isolated))
    own = [url for member in members for url in endpoints_from_here(member)] if first.is_configured else [LOCAL]
    if first.is_running and not isolated:
        own += loopback_endpoints(first)
    # The peers come from the member list in the local database. Without a usable one, `initial-cluster` serves.
    initial = list(_initial_endpoints(first))
    stored = _stored_members(first)
    peers = _first_client_urls(stored)
    has_data = _has_data(first, stored)
    if not first.is_running or (stored and not has_data):  # it may run on a list with which it can never join
        peers = peers or initial
    # A rebuild may have stopped this member, or still wait for others. Its settings may then name only itself, so the
    # peers in the rebuild's record on this host are added, unless the stored list has a single member.
    records = read_local_records(first.data_dir)
    is_rebuilding = records.retirement is not None or bool(records.rebuild and records.rebuild.waiting)
    if is_rebuilding and records.rebuild is not None and len(stored) != 1:
        others = [member for member in records.rebuild.members if member.name != first.name]
        peers += _first_client_urls(others)
    endpoints = tuple(dict.fromkeys([*own, *_usable_from_here(peers, first, has_isolated=bool(isolated))]))
    detected = Detected(
        member=first.name,
        source=first.runner,
        peer_urls=first.peer_urls,
        has_data=has_data,
        is_running=first.is_running,
        stored_members=stored,
        may_have_waiting_member=is_rebuilding,
        # The next two are read only if the stored list names no other member.
        load_balancer=_load_balancer(first) if len(stored) <= 1 else "",
        stored_revision=_stored_revision(first) if len(stored) == 1 else None,
        obstacle=None if first.is_configured or first.is_running else _start_obstacle(first),
        initial_endpoints=tuple(url for url in initial if url not in endpoints),
    )
    connection = replace(given, endpoints=endpoints, detected=detected, ssh_by_member=_local_members(members, stored))
    return connection.with_files(client_files(first, machine_of(MemberHost(name=first.name))))


def _first_client_urls(members: Sequence[KnownMember]) -> list[str]:
    return [url for member in members for url in member.client_urls[:1]]


def _usable_from_here(peers: list[str], local: EtcdServer, *, has_isolated: bool) -> list[str]:
    """Select the peers' client URLs that this machine can use; none if the local member's settings name no URL.

    Another member's loopback address is valid only if all members share this machine and none is an isolated container.
    """
    is_one_machine = all(is_loopback(hostname_of(url)) for url in local.peer_urls)
    if not local.is_configured:
        return []
    if is_one_machine and not has_isolated:
        return peers
    return [url for url in peers if not is_loopback(hostname_of(url))]


def _local_members(members: Sequence[EtcdServer], stored: Sequence[KnownMember]) -> dict[str, str]:
    """The members on this machine, by name, each with the empty ssh destination.

    Behind address translation, a peer URL does not show that its member is here.
    """
    here = {member.name: "" for member in members if member.is_running}
    if all(is_loopback(hostname_of(url)) for member in stored for url in member.peer_urls):
        here |= {member.name: "" for member in stored}  # a loopback address is the host on which it was read
    return here


def _has_data(server: EtcdServer, stored: Sequence[KnownMember]) -> bool:
    """Whether the member has ever been part of a cluster: a stored member has published its URLs, or it has writes.

    Files alone do not show that. A first start that has not joined a cluster leaves an empty database too.
    """
    if not os.path.isdir(f"{server.data_dir}/member"):
        return False
    return any(member.client_urls for member in stored) or _stored_revision(server) not in (0, EMPTY_REVISION)


def _start_obstacle(server: EtcdServer) -> Problem | None:
    """Why a member whose settings name no URL cannot start. Its environment file may have been deleted or emptied."""
    if not server.flags and server.obstacle is not None:
        return server.obstacle
    try:
        supervisor_of(MemberHost(name=server.name, service=server.unit)).require_startable()
    except Problem as problem:
        return problem
    return None if os.path.isdir(f"{server.data_dir}/member") else Problem("unit-unconfigured", source=server.source)


def _stored_members(server: EtcdServer) -> tuple[KnownMember, ...]:
    """The member list of its database; empty if that cannot be read."""
    from balsad.balsadm.survey.member_files.member_list import read_stored_members

    return read_stored_members(server.data_dir)


def _load_balancer(server: EtcdServer) -> str:
    """The address in admin.conf, unless it is the control plane's own. kubeadm can then join further ones."""
    if not server.manifest:
        return ""
    with suppress(OSError, ValueError):
        kubeconfig = read_small_file(Path(server.manifest).parent.with_name("admin.conf"), SETTINGS_BYTES_MAX).decode()
        if match := re.search(r"server: https://(\S+)", kubeconfig):
            host = hostname_of(match[1])
            if not is_loopback(host) and host not in map(hostname_of, server.peer_urls):
                return match[1]
    return ""


def _stored_revision(server: EtcdServer) -> int | None:
    from balsad.balsadm.survey.member_files.member_list import read_stored_revision

    return read_stored_revision(server.data_dir)


def _initial_endpoints(member: EtcdServer) -> Iterator[str]:
    """Places to ask: the hosts of its `initial-cluster`, at its own client port. That setting has only peer URLs."""
    own = urlsplit(member.endpoints[0])
    port = own.netloc.rpartition(":")[2]
    hosts = {hostname_of(url) for url in member.peer_urls}
    for _, url in member.initial_peers:
        if (host := hostname_of(url)) not in hosts and not is_loopback(host):
            yield f"{own.scheme}://{bracketed(host)}:{port}"


def _several_clusters(
    clusters: Sequence[Sequence[EtcdServer]], members: Sequence[EtcdServer], texts: Texts, command: str
) -> Problem:
    """Return the refusal that lists this machine's clusters, each with the command that selects it."""
    lines, listed = [], []
    for first, *_ in clusters:
        name, endpoints = first.name, ",".join(endpoints_from_here(first))
        state = "running" if first.is_running else "stopped"
        selecting = balsadm("" if command == "balsadm" else command, f"--endpoints={endpoints}")
        lines.append(texts(f"detected.{state}", member=name, source=first.runner, command=selecting))
        listed.append({"member": name, "source": first.runner, "endpoints": endpoints, "running": first.is_running})
    for finding in (conflict.finding for conflict in port_conflicts(members)):
        lines += [texts.finding(finding.id, finding.about, finding.facts), f"    {finding.remedy}"]
    return Problem("several-local-clusters", code=REFUSED, listing=join_messages("\n", lines), clusters=listed)


# ---- certificates


def borrow_certificates(given: Connection) -> Connection:
    """Give a connection that lacks all TLS files those of a member. It stays as it is if none can be read."""
    with visiting(_VISIT_S, may_prompt=True):
        for url in given.endpoints:
            if _is_publicly_trusted(url):
                break
            with suppress(Problem, OSError):
                host = configured_host("-", [url], given.host_settings(""))
                if files := _files_of_member_at(url, host):
                    return replace(given.with_files(files), borrowed_from=host.ssh)
    ATTENDANCE.note_refusals()
    return given


def _is_publicly_trusted(url: str) -> bool:
    """Whether the system's CAs accept the server at this URL, so that no file has to be borrowed."""
    parts = urlsplit(url)
    with (
        suppress(OSError, ValueError),
        routes.connect(parts.hostname or "", parts.port or 443, _HANDSHAKE_S) as plain,
        ssl.create_default_context().wrap_socket(plain, server_hostname=parts.hostname),
    ):
        return True
    return False


def _files_of_member_at(url: str, host: MemberHost) -> dict[str, str]:
    """The TLS files with which a client reaches the member at `url`; empty if they are not found."""
    servers = find_installed(host)
    named = [server for server in servers if server.has_address([url]) or _listens_at(server, url)]
    # After a change of its host's address, a member's settings still have the old one.
    at_port = [server for server in servers if urlsplit(url).port in {urlsplit(own).port for own in server.endpoints}]
    if not named and len(at_port) != 1:
        return {}
    return borrow_files((named or at_port)[0], host)


def _listens_at(server: EtcdServer, url: str) -> bool:
    return url.rstrip("/") in server.flags.get("listen-client-urls", "").split(",")


def with_local_tls(given: Connection) -> Connection | None:
    """Switch plain endpoints to TLS if this machine's member serves it at one of them, as after `secure`."""
    plain = [url if "://" in url else f"http://{url}" for url in given.endpoints]
    if given.cacert or given.cert or not all(url.startswith("http://") for url in plain):
        return None
    endpoints = tuple(url.replace("http://", "https://", 1).rstrip("/") for url in plain)
    with suppress(Problem):
        for server in find_installed():
            urls = {*server.endpoints, *server.flags.get("listen-client-urls", "").split(",")}
            # A peer URL changes only once all members serve TLS.
            if not urls.isdisjoint(endpoints) and all(url.startswith("https://") for url in server.peer_urls):
                files = client_files(server, machine_of(MemberHost(name=server.name)))
                if files and all(os.access(path, os.R_OK) for path in files.values()):
                    return replace(given, endpoints=endpoints).with_files(files)
    return None
