"""The places at which a server may be that the member list lacks. Each stage of the search takes them from here.

A *lead* is a name or an address that settings, files or balsadm's records still have. The functions contact nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.cluster.identity import Addressed, is_among
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession

if TYPE_CHECKING:
    from balsad.balsadm.hosts.model.installation import Installation

_RECORDS_MAX: Final = 3
"""How many of the last recorded member lists give leads."""


def unadvertised(urls: Iterable[str], members: Iterable[KnownMember]) -> list[str]:
    """Select the endpoints at whose address none of these members has a client URL."""
    advertised = {address_of(url) for member in members for url in member.client_urls}
    return [url for url in urls if address_of(url) not in advertised]


def has_endpoint(member: KnownMember, endpoint: str) -> bool:
    return not unadvertised([endpoint], [member])


def peer_addresses(members: Iterable[Addressed]) -> set[str]:
    return {address_of(url) for member in members for url in member.peer_urls}


def recent_members(session: ClusterSession) -> list[KnownMember]:
    """List the members that balsadm has recently seen. A host that was declared lost may return with its member."""
    return [member for record in session.recorded[-_RECORDS_MAX:] for member in record.members]


def initial_members(installation: Installation) -> list[KnownMember]:
    """List the members in `initial-cluster`, both of the running server and of its next start."""
    members = []
    for server in filter(None, (installation.running, installation.next_start)):
        for member in server.initial_members:
            (url,) = member.peer_urls
            has_unexpanded_variable = "$" in url
            if url.startswith("http") and not has_unexpanded_variable:
                members.append(member)
    return members


def unlisted_here(session: ClusterSession, members: Sequence[KnownMember]) -> KnownMember | None:
    """Return the server through which the cluster was found on this machine, unless it is one of the members."""
    detected = session.connection.detected
    if detected is None or not detected.peer_urls:
        return None
    server = KnownMember(name=detected.member, peer_urls=detected.peer_urls)
    return None if is_among(server, members) else server
