"""Decides where `roster_search.py` looks next for the members of a cluster that is down. Contacts no host.

A lead is a place at which a member may be, written as an incomplete `KnownMember`. The most precise kind comes first:

    kind         from                                       example
    member       the newest member list, or the record      name="n1", with its ID and URLs
    endpoint     an endpoint that no member advertises      name="https://10.0.0.2:2379", for lack of a real name
    host name    `hosts` in the cluster file                name="n3", and nothing else
    configured   the settings on the endpoints' hosts       name="n4", with its peer URL
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.member_search.roster_cluster import newest_list
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence


def known_members(evidence: RosterEvidence) -> list[KnownMember]:
    """List the members in the newest list found, and those that balsadm has last seen. One may appear twice."""
    return [*newest_list(evidence).members, *evidence.record.members]


def next_leads(
    evidence: RosterEvidence,
    *,
    configured: Sequence[KnownMember],
    visited: Sequence[KnownMember],
    gone: Collection[str],
) -> list[KnownMember]:
    """Return the unvisited leads of the first kind that has any. `gone` has the names, IDs and hosts to leave out."""
    members = known_members(evidence)
    urls = [url for url in evidence.endpoints_without(members) if hostname_of(url) not in gone]
    found_names = {member.name for member in members} | {data.host.name for data in evidence.data if data.is_exact}
    kinds = [
        members,
        [_endpoint_as_lead(url) for url in urls],
        [KnownMember(name=name) for name in evidence.host_names if name not in found_names],
    ]
    if not members:
        # Those with client URLs are on the endpoints' hosts, which are leads already.
        kinds.append([member for member in configured if not member.client_urls])

    for leads in kinds:
        if unvisited := _unvisited(leads, visited, gone):
            return unvisited
    return []


def _unvisited(
    leads: Sequence[KnownMember], visited: Sequence[KnownMember], gone: Collection[str]
) -> list[KnownMember]:
    """Select the leads that are new. Two with the same name and peer URLs are one place."""
    visited_places = {(lead.name, lead.peer_urls) for lead in visited}
    by_place = {}
    for lead in leads:
        place = (lead.name, lead.peer_urls)
        is_gone = lead.name in gone or lead.id in gone
        if is_gone or place in visited_places:
            continue
        by_place[place] = lead
    return list(by_place.values())


def _endpoint_as_lead(url: str) -> KnownMember:
    """Make a lead whose name is the URL. Its peer URL only selects the host."""
    return KnownMember(name=url, peer_urls=(f"//{address_of(url)}",), client_urls=(url,))
