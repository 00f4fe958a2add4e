"""Finds the servers that are set up for a cluster, but are not in its member list.

A fix by hand, such as --force-new-cluster, drops members from that list, although their disks may have the newest data.
search.py therefore collects *leads*: the names and peer URLs in `initial-cluster`, in raft snapshots and other files,
and in the member lists that balsadm has recorded. This module selects the unlisted ones, and inspects their hosts.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.stored_copies import HostListing
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.readings.cluster import Facts, address

if TYPE_CHECKING:
    from balsad.balsadm.survey.copies.context import SearchContext

_LEADS_MAX: Final = 12


def initial_members(installation: Installation) -> list[KnownMember]:
    """List the members in `initial-cluster`, both of the running server and of its next start."""
    members = []
    for server in (installation.running, installation.next_start):
        if server is None:
            continue
        for name, url in server.initial_peers:
            has_unexpanded_variable = "$" in url
            if url.startswith("http") and not has_unexpanded_variable:
                members.append(KnownMember(name=name, peer_urls=(url,)))
    return members


def former_members(listing: HostListing) -> list[KnownMember]:
    """The members that a member's own files still name, also after `initial-cluster` was shortened."""
    return [KnownMember(name=name, peer_urls=(url,)) for name, url in listing.former_peers]


def calling_members(context: SearchContext) -> list[KnownMember]:
    """Identify, from their hosts, the servers that connect to a member as its peers but do not respond themselves."""

    def identify(url: str) -> KnownMember:
        unnamed = KnownMember(name=hostname_of(url), peer_urls=(url,))
        server = inspect_installation(unnamed, context.session.connection.host_settings("")).server
        return unnamed if server is None else KnownMember(name=server.name, peer_urls=tuple(server.peer_urls))

    return on_all(context.facts.silent_callers, identify)


def select_leads(facts: Facts, leads: Iterable[KnownMember]) -> tuple[list[KnownMember], list[KnownMember]]:
    """Keep one lead per address at which no member is listed. Returns those to follow, and those over the limit."""
    listed = {address(url) for member in facts.members for url in member.peer_urls}
    unlisted: dict[str, KnownMember] = {}
    for lead in filter(None, (facts.removed_here, *leads)):  # that one is known to exist, so it comes first
        if lead.name and lead.peer_urls and listed.isdisjoint(map(address, lead.peer_urls)):
            unlisted.setdefault(address(lead.peer_urls[0]), lead)
    ordered = list(unlisted.values())
    return ordered[:_LEADS_MAX], ordered[_LEADS_MAX:]


def follow_leads(context: SearchContext, leads: Iterable[KnownMember]) -> list[Installation]:
    """Inspect the hosts of the selected leads, and report the others as skipped."""
    session, facts = context.session, context.facts
    selected, excess = select_leads(facts, leads)
    for lead in excess:
        context.report_omission(
            f"{lead.name} ({address(lead.peer_urls[0])})", context.sources.output.text("copy.too-many-leads")
        )

    def inspect(lead: KnownMember) -> Installation:
        # If a listed member has taken over the name, the cluster file describes its host, and not the lead's.
        is_reused = any(member.name == lead.name for member in facts.members)
        return inspect_installation(lead, session.connection.host_settings("" if is_reused else lead.name))

    return on_all(selected, inspect)


def peer_addresses(members: Sequence[KnownMember]) -> set[str]:
    return {address(url) for member in members for url in member.peer_urls}
