"""Finds a member's installation (its unit, container or pod), also if its host has a new address.

A member that is not at its listed address is looked for on this machine, on the endpoints' hosts and, if hosts may have
exchanged addresses, on those of the other silent members. A match there counts only if that host lacks an address at
which the member listens or is listed.

`inspect_installation` raises nothing: its result has a `problem` instead. `NotInstalled` means that the host has no
etcd, and `OnlyOtherMembers` that it has only the settings of other members.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import OnlyOtherMembers, Problem
from balsad.balsadm.cluster.identity import Addressed, shares_peer_url
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.local_clusters import find_installed, listen_addresses
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.network import assigned_addresses, resolve_name
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    Server,
)

_THIS_MACHINE: Final = "127.0.0.1"


def find_installation(
    member: Server, settings: Mapping[str, str], facts: Facts, *, has_new_address: bool
) -> Installation:
    """Look for the member on its host, and elsewhere if that host's address may have changed.

    `settings` say how to reach the host. `has_new_address`: the operator has named it with `--address`.
    A failure is not raised, but returned as the installation's `problem`.
    """
    installation = inspect_installation(member, settings)
    if has_new_address and installation.problem is not None and installation.server is None:
        # No server there has the listed URL. The operator may have put the new address into its settings already.
        return inspect_installation(member, settings, has_new_address=True)
    # A founding member has never joined: only settings name it, or it is listed by name but has never started.
    is_founding_member = not member.has_id or (member.health is Health.UNSTARTED and member.has_name)
    if is_founding_member and (namesake := find_stopped_namesake(member, installation)) is not None:
        # Its URL comes from `initial-cluster`. Its other settings have another one, which is why it cannot start.
        return inspect_installation(member, {**settings, "data-dir": namesake.host.data_dir})

    if installation.problem is None:
        return installation
    # It cannot have moved if it is a pod, if its host is set explicitly, or if it runs at its listed address.
    is_location_certain = bool(installation.host.pod) or "ssh" in settings or member.health.is_running
    if is_location_certain:
        return installation
    for address in possible_new_hosts(member, installation.problem, facts):
        moved = inspect_installation(member, {**settings, "ssh": ssh_to(address)})
        if moved.problem is None and _has_moved(member, moved):
            return moved
    return installation


def _has_moved(member: Server, installation: Installation) -> bool:
    """Whether the host lacks an address at which the member listens, or it and the settings have a new address."""
    return bool(addresses_if_moved(installation) or configured_address(member, installation))


def addresses_in_settings(member: Server, installations: Iterable[Installation]) -> list[str]:
    """List the hosts that `initial-cluster` in these installations has for the member, except the listed ones."""
    listed = set(map(hostname_of, member.peer_urls))
    addresses = []
    for installation in installations:
        server = installation.next_start or installation.running  # the process may still have the old settings
        for name, url in server.initial_peers if server else ():
            if name == member.name and hostname_of(url) not in listed and not is_loopback(hostname_of(url)):
                addresses.append(hostname_of(url))
    return list(dict.fromkeys(addresses))


def find_stopped_namesake(member: Server, unmatched: Installation) -> Installation | None:
    """Find a stopped server that is meant to be this member, on a host where no server has the member's peer URL.

    `unmatched` is the failed inspection of that host. A server is meant to be the member if its `initial-cluster` has
    the member's URL under the server's own name. It must also have a data dir, and a unit or a manifest.
    """
    if unmatched.server is not None or not isinstance(unmatched.problem, OnlyOtherMembers | NotInstalled):
        return None
    with suppress(Problem):  # the caller reports the problem of `unmatched`
        for server in find_installed(unmatched.host, with_containers=False):
            is_intended = any(name == server.name and url in member.peer_urls for name, url in server.initial_peers)
            if is_intended and not server.is_running and server.data_dir and (server.unit or server.manifest):
                service = server.unit or unmatched.host.service
                host = replace(unmatched.host, data_dir=server.data_dir, service=service, manifest=server.manifest)
                return Installation(host=host, next_start=server)
    return None


def find_unclaimed_servers(member: Addressed, host: MemberHost, members: Sequence[Server]) -> list[EtcdServer]:
    """List the servers on a member's host that name this cluster in `initial-cluster`, and are no other member.

    A wrong URL may keep an inspection from recognizing the member's own. Raises Problem.
    """
    listed = {url for other in members for url in other.peer_urls}
    unclaimed = []
    for installed in find_installed(host, with_containers=False):
        names_a_member = any(url in listed for _, url in installed.initial_peers)
        if names_a_member and not any(_is_server_of(other, installed, member) for other in members):
            unclaimed.append(installed)
    return unclaimed


def _is_server_of(other: Server, found: EtcdServer, member: Addressed) -> bool:
    """Whether a server on the member's host is another member, and not a copy of that member's settings."""
    if other.name == member.name or not shares_peer_url(other, found):
        return False
    shares_host = not set(map(hostname_of, other.peer_urls)).isdisjoint(map(hostname_of, member.peer_urls))
    return shares_host or found.is_running


def possible_new_hosts(member: Server, problem: Problem, facts: Facts) -> list[str]:
    """List the addresses at which to look for a member that was not found at its own."""
    if isinstance(problem, HostUnreachable):
        listed = {hostname_of(url) for other in facts.members for url in (*other.peer_urls, *other.client_urls)}
        # The operator may have named a host at its new address. If a member responds, the endpoints are just aliases.
        given = [] if facts.responding else [hostname_of(url) for url in facts.endpoints]
        return [_THIS_MACHINE, *(host for host in dict.fromkeys(given) if host not in listed and not is_loopback(host))]
    if not isinstance(problem, OnlyOtherMembers):
        return []
    # Another member's host has its address, so the hosts may have exchanged addresses.
    silent = [other for other in facts.members if not other.responds and other.peer_urls]
    addresses = {hostname_of(other.peer_urls[0]) for other in silent} - set(map(hostname_of, member.peer_urls))
    return [_THIS_MACHINE, *sorted(addresses)]


# ---- whether a host has moved. These functions raise Problem.


def addresses_if_moved(installation: Installation) -> tuple[str, ...]:
    """Return the host's addresses if it lacks one at which the member listens, and otherwise none."""
    server, host = installation.server, installation.host
    if server is None or not supervisor_of(host).runs_on_host(server):
        return ()
    needed = _external_listen_addresses(server)
    if not needed:
        return ()
    assigned = assigned_addresses(machine_of(host))
    if set(needed) <= set(assigned):
        return ()
    return tuple(address for address in assigned if _is_external(address))


def configured_address(member: Server, installation: Installation) -> str | None:
    """Return the address to which both the host and the member's settings have moved, unlike the member list."""
    server, host = installation.server, installation.host
    if server is None or not server.peer_urls or not supervisor_of(host).runs_on_host(server):
        return None
    listed, new_url = set(map(hostname_of, member.peer_urls)), server.peer_urls[0]
    has_listed_address = not listed.isdisjoint(map(hostname_of, server.peer_urls))
    was_reached_at_listed_address = bool(host.ssh) and SshAddress.parse(host.ssh).host in listed
    if not listed or has_listed_address or was_reached_at_listed_address or is_loopback(hostname_of(new_url)):
        return None

    machine = machine_of(host)
    assigned = set(assigned_addresses(machine))

    def is_assigned(name: str) -> bool:
        return name in assigned or not assigned.isdisjoint(resolve_name(machine, name))

    if any(map(is_assigned, listed)) or not is_assigned(hostname_of(new_url)):
        return None
    is_translated = member.health.is_running and machine.can_connect(member.peer_urls[0])
    return None if is_translated else hostname_of(new_url)


def _external_listen_addresses(server: EtcdServer) -> list[str]:
    return list(dict.fromkeys(address for address, _ in listen_addresses(server) if _is_external(address)))


def _is_external(text: str) -> bool:
    """Whether the text is an IP address at which other hosts can reach this one."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified or address.is_link_local)
