"""Reads the server behind a *lead*: an address that settings or files still name, but that the member list lacks.

search.py calls this, because a former member may have writes that the cluster lacks, or may have to rejoin it.

    the server at that address is                   it could rejoin    its data is
    a member that is listed at a wrong peer URL     yes                that member's, and not read here
    a member that has moved                         no                 that member's, and not read here
    of another cluster, or unreadable               no                 reported as skipped
    a former member whose name was taken over       no                 a copy of the kind DIRECTORY
    any other former member                         yes                a copy of the kind UNLISTED
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from balsad.balsadm.base.problem import NotOnLoopback, OnlyOtherMembers, Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.evidence import NotInstalled, UnitMasked
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.context import SearchContext, has_readable_files
from balsad.balsadm.survey.copies.leads import initial_members, peer_addresses
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.second_clusters import with_second_clusters
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind
from balsad.balsadm.survey.table.case import names_of


class LeadResult(NamedTuple):
    server: Installation | None = None
    """Set if it could rejoin."""
    data: ReadCopy | None = None
    """Set for a former member."""


def read_lead(context: SearchContext, lead: Installation, peers: set[str]) -> LeadResult:
    """Apply the table above. `peers` are this cluster's peer addresses. A host that cannot be read is skipped."""
    host = lead.host
    label = f"{host.name} ({host.place})"
    if not has_readable_files(lead):
        if lead.problem is not None and not (_shows_server_is_gone(lead.problem) or _was_replaced(context.facts, lead)):
            context.report_failure(label, lead.problem)
        return LeadResult()
    with context.skipping(label):  # a failed read ends the block, and is recorded for the report
        if _has_client_url_of_member(context.facts, lead):
            return LeadResult(server=lead)  # a member, which a restore by hand has listed at a wrong peer URL
        if _has_data_dir_of_member(context, lead):
            return LeadResult()  # the old address of a member

        (position,) = read_positions([host])
        if _is_of_this_cluster(context.facts, peers, lead, position):
            return _read_former_member(context.facts, lead, position)
        if position.has_files and not position.has_log:  # only a log would show their cluster
            context.report_omission(label, position.reason)
        elif position.has_writes:
            context.report_omission(label, context.sources.output.text("copy.foreign"))
    return LeadResult()  # of another cluster, or unreadable


def _shows_server_is_gone(problem: Problem) -> bool:
    """Whether the host was searched, and has no such server. That is normal after a removal, and is not reported."""
    return isinstance(problem, NotInstalled | OnlyOtherMembers | NotOnLoopback) and not isinstance(problem, UnitMasked)


def _was_replaced(facts: Facts, lead: Installation) -> bool:
    """Whether a lost host has a successor with its name. `initial-cluster` keeps the old address for good."""
    is_lost = isinstance(lead.problem, HostUnreachable) and lead.problem.may_be_lost
    return is_lost and any(member.name == lead.name and member.health.is_serving for member in facts.members)


def _has_client_url_of_member(facts: Facts, lead: Installation) -> bool:
    return any(set(member.client_urls) & set(lead.host.client_urls) for member in facts.members)


def _has_data_dir_of_member(context: SearchContext, lead: Installation) -> bool:
    return any((host.ssh, host.data_dir) == (lead.host.ssh, lead.host.data_dir) for host in context.hosts.values())


def _read_former_member(facts: Facts, lead: Installation, position: DataPosition) -> LeadResult:
    """Sample the data of a former member. Raises Problem."""
    host = lead.host
    read = reading.of_server(CopyKind.UNLISTED, host, position)
    if host.name in names_of(facts.members):
        # A new member has taken over its name. It cannot rejoin, and only its path can select its data.
        copy = replace(read.copy, kind=CopyKind.DIRECTORY, name=reading.name_of_path(host, read.copy.path))
        return LeadResult(data=replace(read, copy=copy))
    copy = replace(read.copy, peer_url=host.peer_urls[0], is_running=lead.running is not None)
    return LeadResult(server=lead, data=replace(read, copy=copy))


def _is_of_this_cluster(facts: Facts, peers: set[str], lead: Installation, position: DataPosition) -> bool:
    """Whether a server names one of our peers, or has our cluster ID. Its address may have been reused."""
    if peers & peer_addresses([*position.members, *initial_members(lead)]):
        return True
    if not position.has_log:
        return False
    # Two members that were forced apart list none of each other's peers, but keep the cluster ID.
    for member in facts.members:
        stored = member.host.position
        if member.cluster_id == f"{position.cluster_id:x}" or (stored and stored.cluster_id == position.cluster_id):
            return True
    return False


def _is_stopped_for_good(facts: Facts, server: Installation) -> bool:
    """Whether it is retired, and cannot be waiting for a rebuild whose plan is unknown. Raises Problem."""
    retirement = read_records(server.host).retirement
    if retirement is None:
        return False
    return retirement.is_removed or facts.has_rebuild_record or not facts.may_be_rebuilt


def with_unlisted(context: SearchContext, servers: Sequence[Installation]) -> Facts:
    """Return the facts with the servers that could rejoin. A running one is asked whether it has another history."""
    installed, retired = [], set()
    for server in servers:
        endpoints = () if server.running is None else tuple(server.running.endpoints)
        installed.append(KnownMember(name=server.name, peer_urls=server.host.peer_urls, client_urls=endpoints))
        with suppress(Problem):  # it is then offered back, on the condition that it was not removed on purpose
            if server.running is None and _is_stopped_for_good(context.facts, server):
                retired.add(server.name)
    examined = {hostname_of(url) for member in installed for url in member.peer_urls}
    silent = tuple(url for url in context.facts.silent_callers if hostname_of(url) not in examined)
    facts = replace(context.facts, installed=tuple(installed), retired=frozenset(retired), silent_callers=silent)

    running = [member.client_urls[0] for member in installed if member.client_urls]
    if running and facts.responding:
        return with_second_clusters(facts, context.session, asks_former=True, related=running)
    return facts
