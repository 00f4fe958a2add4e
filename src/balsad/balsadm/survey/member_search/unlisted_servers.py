"""Finds the servers that are set up for a cluster, but are not in its member list.

A fix by hand, such as --force-new-cluster, drops members from that list, although their disks may have the newest data.
The search for copies therefore calls these steps, and reads the data of each former member:

    find_leads       the unlisted names and peer URLs in `initial-cluster`, in the members' files and in the records
    inspect_leads    the installation at each
    identify_lead    what that server is to the cluster: its `Standing`
    with_unlisted    adds those that could rejoin to the facts
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from typing import Final

from balsad.balsadm.base.problem import NotOnLoopback, OnlyOtherMembers, Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.evidence import NotInstalled, UnitMasked
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.leads import initial_members, peer_addresses, recent_members
from balsad.balsadm.survey.member_search.second_clusters import with_second_clusters
from balsad.balsadm.survey.readings.cluster import Facts, address
from balsad.balsadm.survey.table.case import names_of

_LEADS_MAX: Final = 12


class Standing(Enum):
    """What the server at a lead's address is to the cluster."""

    NONE = auto()
    """There is none, or it is a listed member at its old address."""
    MISLISTED = auto()
    """A member that is listed at a wrong peer URL, as after a restore by hand."""
    FORMER = auto()
    """A former member."""
    SUPERSEDED = auto()
    """A former member whose name a new one has taken over."""
    UNRELATED = auto()
    """Its files are of another cluster, or do not show which one."""

    @property
    def could_rejoin(self) -> bool:
        return self in (Standing.MISLISTED, Standing.FORMER)


def find_leads(
    session: ClusterSession, facts: Facts, in_files: Iterable[KnownMember]
) -> tuple[list[KnownMember], list[KnownMember]]:
    """Select from the servers that call a member, or that a setting, a file or a record names: see `select_leads`."""

    def identify_caller(url: str) -> KnownMember:
        unnamed = KnownMember(name=hostname_of(url), peer_urls=(url,))
        server = inspect_installation(unnamed, session.connection.host_settings("")).server
        return unnamed if server is None else KnownMember(name=server.name, peer_urls=tuple(server.peer_urls))

    leads = on_all(facts.silent_callers, identify_caller)
    for installation in facts.installations.values():
        leads += initial_members(installation)
    return select_leads(facts, [*leads, *in_files, *recent_members(session)])


def select_leads(facts: Facts, leads: Iterable[KnownMember]) -> tuple[list[KnownMember], list[KnownMember]]:
    """Keep one lead per address at which no member is listed. Returns those to follow, and those over the limit."""
    listed = peer_addresses(facts.members)
    unlisted: dict[str, KnownMember] = {}
    for lead in filter(None, (facts.removed_here, *leads)):  # that one is known to exist, so it comes first
        if lead.name and lead.peer_urls and listed.isdisjoint(map(address, lead.peer_urls)):
            unlisted.setdefault(address(lead.peer_urls[0]), lead)
    ordered = list(unlisted.values())
    return ordered[:_LEADS_MAX], ordered[_LEADS_MAX:]


def inspect_leads(session: ClusterSession, facts: Facts, leads: Sequence[KnownMember]) -> list[Installation]:
    def inspect(lead: KnownMember) -> Installation:
        # If a listed member has taken over the name, the cluster file describes its host, and not the lead's.
        is_reused = lead.name in names_of(facts.members)
        return inspect_installation(lead, session.connection.host_settings("" if is_reused else lead.name))

    return on_all(leads, inspect)


def identify_lead(facts: Facts, lead: Installation) -> tuple[Standing, DataPosition | None]:
    """Return a server's standing, and its files if they were read for that. Raises Problem, OSError."""
    if not has_readable_files(lead):
        if lead.problem is not None and not (_shows_server_is_gone(lead.problem) or _was_replaced(facts, lead)):
            raise lead.problem
        return Standing.NONE, None
    if _has_client_url_of_member(facts, lead):
        return Standing.MISLISTED, None
    if _has_data_dir_of_member(facts, lead):
        return Standing.NONE, None
    (position,) = read_positions([lead.host])
    if not _is_of_this_cluster(facts, lead, position):
        return Standing.UNRELATED, position
    return Standing.SUPERSEDED if lead.name in names_of(facts.members) else Standing.FORMER, position


def has_readable_files(installation: Installation) -> bool:
    host = installation.host
    return bool(host.data_dir) and not host.pod and not isinstance(installation.problem, HostUnreachable)


def _shows_server_is_gone(problem: Problem) -> bool:
    """Whether the host was searched, and has no such server. That is normal after a removal, and is not reported."""
    return isinstance(problem, NotInstalled | OnlyOtherMembers | NotOnLoopback) and not isinstance(problem, UnitMasked)


def _was_replaced(facts: Facts, lead: Installation) -> bool:
    """Whether a lost host has a successor with its name. `initial-cluster` keeps the old address for good."""
    is_lost = isinstance(lead.problem, HostUnreachable) and lead.problem.may_be_lost
    return is_lost and any(member.name == lead.name and member.health.is_serving for member in facts.members)


def _has_client_url_of_member(facts: Facts, lead: Installation) -> bool:
    return any(set(member.client_urls) & set(lead.host.client_urls) for member in facts.members)


def _has_data_dir_of_member(facts: Facts, lead: Installation) -> bool:
    hosts = [installation.host for installation in facts.installations.values() if has_readable_files(installation)]
    return any((host.ssh, host.data_dir) == (lead.host.ssh, lead.host.data_dir) for host in hosts)


def _is_of_this_cluster(facts: Facts, lead: Installation, position: DataPosition) -> bool:
    """Whether a server names one of our peers, or has our cluster ID. Its address may have been reused."""
    if listed_peers(facts) & peer_addresses([*position.members, *initial_members(lead)]):
        return True
    if not position.has_log:
        return False
    # Two members that were forced apart list none of each other's peers, but keep the cluster ID.
    for member in facts.members:
        stored = member.host.position
        if member.cluster_id == f"{position.cluster_id:x}" or (stored and stored.cluster_id == position.cluster_id):
            return True
    return False


def listed_peers(facts: Facts) -> set[str]:
    """Return the members' peer addresses, from the member list and from their own settings."""
    servers = filter(None, (member.server for member in facts.members))
    return peer_addresses([*facts.members, *servers])


def _is_stopped_for_good(facts: Facts, server: Installation) -> bool:
    """Whether it is retired, and cannot be waiting for a rebuild whose plan is unknown. Raises Problem."""
    retirement = read_records(server.host).retirement
    if retirement is None:
        return False
    return retirement.is_removed or facts.has_rebuild_record or not facts.may_be_rebuilt


def with_unlisted(session: ClusterSession, facts: Facts, servers: Sequence[Installation]) -> Facts:
    """Return the facts with the servers that could rejoin. A running one is asked whether it has another history."""
    installed, retired = [], set()
    for server in servers:
        endpoints = () if server.running is None else tuple(server.running.endpoints)
        installed.append(KnownMember(name=server.name, peer_urls=server.host.peer_urls, client_urls=endpoints))
        with suppress(Problem):  # it is then offered back, on the condition that it was not removed on purpose
            if server.running is None and _is_stopped_for_good(facts, server):
                retired.add(server.name)
    examined = {hostname_of(url) for member in installed for url in member.peer_urls}
    silent = tuple(url for url in facts.silent_callers if hostname_of(url) not in examined)
    facts = replace(facts, installed=tuple(installed), retired=frozenset(retired), silent_callers=silent)

    running = [member.client_urls[0] for member in installed if member.client_urls]
    if running and facts.responding:
        return with_second_clusters(facts, session, asks_former=True, related=running)
    return facts
