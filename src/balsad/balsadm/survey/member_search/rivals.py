"""Asks the addresses that no healthy member explains: a second cluster there may accept writes too."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.cluster.members import MemberStatus, reach, run_concurrently, single_endpoint, why_unreachable
from balsad.balsadm.cluster.probing import probe_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import Facts, Unread, address
from balsad.balsadm.survey.readings.host import Rival
from balsad.client.messages import Member, MemberListResponse, StatusResponse
from balsad.errors import RequestError

_CONNECT_S: Final = 1.5
_REQUEST_S: Final = 3.0


@dataclass(frozen=True, slots=True)
class _Response:
    endpoint: str
    status: StatusResponse
    listed: MemberListResponse


def with_rivals(facts: Facts, session: ClusterSession, *, asks_former: bool, related: Sequence[str] = ()) -> Facts:
    """Adds the rivals, the cluster IDs at unexplained endpoints, and the endpoints that do not respond.

    `related` are the endpoints of servers whose settings or files name this cluster's members.
    """
    advertised = {address(url) for member in facts.members for url in member.client_urls}
    unexplained = [url for url in facts.endpoints if address(url) not in advertised]
    leaders = [member.endpoint for member in facts.members if member.role == "leader"]
    suspects = [member.endpoint for member in facts.members if member.health is Health.FOREIGN]
    former = [url for url in _former_endpoints(session) if address(url) not in advertised] if asks_former else []
    former += [url for url in related if address(url) not in advertised]
    urls = list(dict.fromkeys([*unexplained, *suspects, *former, *(leaders if len(leaders) > 1 else ())]))
    if not urls:
        return facts

    async def ask(endpoint: str) -> _Response | str:
        try:
            async with single_endpoint(session.client, endpoint) as client:
                await reach(client, _CONNECT_S)
                status = await client.maintenance.status(timeout=_REQUEST_S)
                return _Response(endpoint, status, await client.cluster.members(linearizable=False, timeout=_REQUEST_S))
        except RequestError as error:
            return why_unreachable(error.__cause__ or error)

    results = dict(zip(urls, session.call(run_concurrently(session.client, map(ask, urls))), strict=True))
    responses = [result for result in results.values() if isinstance(result, _Response)]
    silent = [
        Unread(source="endpoints", about=url, reason=result, is_fault=False)
        for url in unexplained
        if isinstance(result := results[url], str) and session.connection.detected is None
    ]
    rivals = {rival.name: rival for response in responses if (rival := _as_rival(response, facts, related))}
    rivals |= {rival.name: rival for rival in facts.rivals}
    taken = {rival.endpoint for rival in rivals.values()}
    others = [response for response in responses if response.endpoint in unexplained and response.endpoint not in taken]
    return replace(
        facts,
        rivals=tuple(rivals.values()),
        foreign_endpoints={response.endpoint: f"{response.status.header.cluster_id:x}" for response in others},
        unread=(*facts.unread, *silent),
    )


def with_members_ahead(facts: Facts, session: ClusterSession, members: Sequence[MemberStatus]) -> Facts:
    """A member's db file may have writes that the others lost. The hashes at a common revision do not show that.

    No member of one history has reported a higher revision than a linearizable read returns afterwards.
    """
    served = [member for member in members if member.is_healthy and member.probe is not None and member.probe.served]
    if len({member.revision for member in served}) < 2:
        return facts
    lowest = min(served, key=lambda member: member.revision)
    again = session.call(probe_endpoint(session.client, lowest.member, lowest.endpoint, lowest.cluster_id, _REQUEST_S))
    if again.status is None or not again.probe.served:
        return facts
    ahead = [
        Rival(
            name=member.name,
            endpoint=member.endpoint,
            cluster_id=member.cluster_id,
            revision=member.revision,
            is_member=True,
        )
        for member in facts.members
        if member.health is Health.HEALTHY and member.revision > again.status.header.revision
    ]
    return replace(facts, rivals=(*facts.rivals, *ahead))


def _former_endpoints(session: ClusterSession) -> list[str]:
    """A host that was declared lost may return, and its member with it."""
    recorded = [url for record in session.recorded[-3:] for member in record.members for url in member.client_urls[:1]]
    detected = session.connection.detected
    return [*recorded, *(detected.initial_endpoints if detected else ())]


def _as_rival(response: _Response, facts: Facts, related: Sequence[str]) -> Rival | None:
    """--force-new-cluster keeps the cluster ID. Such a server has a leader, and a member list of its own."""
    header, members = response.status.header, response.listed.members
    cluster_id = f"{header.cluster_id:x}"
    own_ids = {member.cluster_id for member in facts.members if member.is_alive}
    is_same_list = {f"{member.ID:x}" for member in members} == {member.id for member in facts.members}
    other_leaders = {member.leader_id for member in facts.members if member.is_alive} - {0, response.status.leader}
    has_split = bool(response.status.leader) and bool(other_leaders) and not is_same_list
    peer_urls = {url for member in facts.members for url in member.peer_urls}
    at_address = [member.name for member in facts.members if member.endpoint == response.endpoint]
    is_related = bool(at_address) or any(url in peer_urls for member in members for url in member.peerURLs)
    own = next((member for member in members if header.member_id == member.ID), Member())
    # A restore without --initial-cluster gives every host the same IDs. Each then publishes its own client URL.
    is_twin = len(members) == 1 and any(
        member.is_alive and member.id == f"{own.ID:x}" and set(member.client_urls).isdisjoint(own.clientURLs)
        for member in facts.members
    )
    if header.revision <= 1 or not (is_related or response.endpoint in related):
        return None
    if cluster_id in own_ids and not (has_split or is_twin):
        return None
    return Rival(
        name=next(iter(at_address), own.name or response.endpoint),
        endpoint=response.endpoint,
        cluster_id=cluster_id,
        revision=header.revision,
        is_apart=is_twin or not is_related,
    )
