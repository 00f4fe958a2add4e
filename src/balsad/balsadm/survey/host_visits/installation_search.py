"""Finds a member's installation (its unit, container or pod), also if its host has a new address.

A member that is not at its listed address is looked for on this machine and, if hosts may have exchanged addresses, on
those of the other silent members. A match there counts only if that host lacks an address at which the member listens.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from balsad.balsadm.base.problem import OnlyOtherMembers, Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import HostUnreachable
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.host_visits import listeners
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    MemberFacts,
)

_THIS_MACHINE: Final = "127.0.0.1"


def find_installation(
    member: MemberFacts, settings: Mapping[str, str], facts: Facts, *, has_new_address: bool
) -> Installation:
    """Look for the member on its host, and elsewhere if that host's address may have changed.

    `settings` say how to reach the host. `has_new_address`: the operator has named it with `--address`.
    A failure is not raised, but returned as the installation's `problem`.
    """
    known = KnownMember(name=member.name, id=member.id, peer_urls=member.peer_urls)
    installation = inspect_installation(known, settings)
    if has_new_address and installation.problem is not None and installation.server is None:
        # The operator may have put the new address into its settings already.
        return inspect_installation(known, settings, has_new_address=True)

    if installation.problem is None:
        return installation
    is_location_certain = bool(installation.host.pod) or "ssh" in settings or member.health.is_running
    if is_location_certain:
        return installation
    for address in possible_new_hosts(member, installation.problem, facts):
        moved = inspect_installation(known, {**settings, "ssh": ssh_to(address)})
        if moved.problem is None and listeners.addresses_if_moved(moved):
            return moved
    return installation


def possible_new_hosts(member: MemberFacts, problem: Problem, facts: Facts) -> list[str]:
    """List the addresses at which to look for a member that was not found at its own."""
    if isinstance(problem, HostUnreachable):
        return [_THIS_MACHINE]
    if not isinstance(problem, OnlyOtherMembers):
        return []
    # Another member's host has its address, so the hosts may have exchanged addresses.
    silent = [other for other in facts.members if not other.responds and other.peer_urls]
    addresses = {hostname_of(other.peer_urls[0]) for other in silent} - set(map(hostname_of, member.peer_urls))
    return [_THIS_MACHINE, *sorted(addresses)]
