"""Finds a member's installation (its unit, container or pod), also if its host has a new address.

A member that is not at its listed address is looked for on this machine, on the endpoints' hosts and, if hosts may have
exchanged addresses, on those of the other silent members. A match there counts only if that host lacks an address at
which the member listens or is listed.

`inspect_installation` raises nothing: its result has a `problem` instead. `NotInstalled` means that the host has no
etcd, and `OnlyOtherMembers` that it has only the settings of other members.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import OnlyOtherMembers, Problem
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.local_clusters import find_installed
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.host_visits import listeners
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
    return bool(listeners.addresses_if_moved(installation) or listeners.configured_address(member, installation))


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
