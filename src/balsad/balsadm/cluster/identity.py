"""Identifies what runs at a member's address, from the IDs in a response or in its files.

A member is its ID and its cluster's ID. Its name and its client URLs are only what was last published for that ID:
they can be missing, and a server that runs on a copy of its data overwrites them.

Settings and plans have no IDs, and a replacement gets a new one. There, `is_same_server` compares names and peer URLs.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from typing import NamedTuple, Protocol


class ServerId(NamedTuple):
    """As in etcd's API, no cluster and no member has the ID 0. It stands for one that is not known."""

    cluster_id: int
    member_id: int


class Occupant(Enum):
    """What was found where a certain member was expected."""

    MEMBER = auto()
    OTHER_MEMBER = auto()
    """A present or former member of the same cluster, or a copy of one."""
    OTHER_CLUSTER = auto()
    UNKNOWN = auto()


def identify(found: ServerId, expected: ServerId) -> Occupant:
    """Compare a server's IDs with those of the member that should be at its address."""
    if not found.cluster_id or not expected.cluster_id:
        return Occupant.UNKNOWN
    if found.cluster_id != expected.cluster_id:
        return Occupant.OTHER_CLUSTER
    if not found.member_id or not expected.member_id:
        return Occupant.UNKNOWN
    return Occupant.MEMBER if found.member_id == expected.member_id else Occupant.OTHER_MEMBER


class Addressed(Protocol):
    """Whatever names a server: an entry of a member list, a host in a plan, or the settings on a host."""

    @property
    def name(self) -> str: ...

    @property
    def peer_urls(self) -> Sequence[str]: ...


def shares_peer_url(server: Addressed, other: Addressed) -> bool:
    return not set(server.peer_urls).isdisjoint(other.peer_urls)


def is_same_server(server: Addressed, other: Addressed) -> bool:
    """Whether two servers have the same name, or share a peer URL.

    A member has no name until it has started, and its replacement may have another address.
    """
    has_same_name = bool(server.name) and server.name == other.name
    return has_same_name or shares_peer_url(server, other)


def is_among(server: Addressed, others: Iterable[Addressed]) -> bool:
    return any(is_same_server(server, other) for other in others)
