"""Asks the server at an address who it is, whichever cluster it belongs to."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.identity import ServerId
from balsad.balsadm.cluster.member_records import KnownMember, Membership, known_member, learned_now
from balsad.balsadm.cluster.probing import reach, why_unreachable
from balsad.client.client import Client
from balsad.errors import AuthFailedError, PermissionDeniedError, RequestError, UserEmptyError

_CONNECT_S: Final = 1.5
_REQUEST_S: Final = 3.0


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerReport:
    """What one server says about itself and its cluster."""

    endpoint: str
    id: ServerId
    leader_id: int
    """0 if it has no leader."""
    revision: int
    members: Sequence[KnownMember]
    applied: int = 0
    """The index of the last Raft entry that it has applied."""

    @property
    def cluster_id(self) -> str:
        return f"{self.id.cluster_id:x}"

    @property
    def member_id(self) -> str:
        return f"{self.id.member_id:x}"

    @property
    def membership(self) -> Membership:
        return learned_now(self.members, self.id.cluster_id, self.applied, self.id.member_id, self.endpoint)

    @property
    def own_entry(self) -> KnownMember:
        """Its entry in its own member list; an empty one if it was removed."""
        return next((member for member in self.members if member.id == self.member_id), KnownMember(name=""))

    def member_at(self, peer_urls: Iterable[str]) -> KnownMember | None:
        """Find the entry of its member list that has one of these peer URLs."""
        wanted = set(peer_urls)
        return next((member for member in self.members if wanted.intersection(member.peer_urls)), None)


async def ask_servers(client: Client, endpoints: Iterable[str]) -> dict[str, ServerReport | Unknown]:
    """Ask all endpoints at once. It needs no quorum."""
    tasks = {url: client.loop.create_task(_ask(client, url)) for url in dict.fromkeys(endpoints)}
    return {url: await task for url, task in tasks.items()}


async def _ask(client: Client, endpoint: str) -> ServerReport | Unknown:
    try:
        return await ask_server(client, endpoint, _CONNECT_S)
    except RequestError as error:
        needs_login = isinstance(error, UserEmptyError | PermissionDeniedError | AuthFailedError)
        return Unknown(why_unreachable(error.__cause__ or error), needs_login=needs_login)


async def ask_server(client: Client, endpoint: str, connect_s: float) -> ServerReport:
    """Ask one endpoint. Raises RequestError."""
    single = client.only(endpoint)
    try:
        await reach(single, connect_s)
        status = await single.maintenance.status(timeout=_REQUEST_S)
        listed = await single.cluster.members(linearizable=False, timeout=_REQUEST_S)
    finally:
        await single.close()
    return ServerReport(
        endpoint=endpoint,
        id=ServerId(status.header.cluster_id, status.header.member_id),
        leader_id=status.leader,
        revision=status.header.revision,
        members=tuple(map(known_member, listed.members)),
        applied=status.raftAppliedIndex,
    )


def likely_client_urls(peer_urls: Sequence[str], known_urls: Sequence[str]) -> list[str]:
    """List where a member without a client URL may serve: on its own host, at the ports of the others' `known_urls`."""
    if routes.selected() is not None:  # the endpoints already name every pod
        return []
    urls = []
    for peer_url in peer_urls:
        host = address_of(peer_url).rpartition(":")[0]
        for known in known_urls:
            scheme, port = known.partition("://")[0], address_of(known).rpartition(":")[2]
            if host and scheme in ("http", "https") and port.isdecimal():
                urls.append(f"{scheme}://{host}:{port}")
    return [url for url in dict.fromkeys(urls) if url not in known_urls]
