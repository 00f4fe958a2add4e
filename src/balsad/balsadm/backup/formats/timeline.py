"""The record of a timeline, and the reasons for starting one."""

from __future__ import annotations

import hashlib
import socket
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from balsad.balsadm.base.addresses import address_of


class Reason(StrEnum):
    """Why a timeline was started."""

    FIRST = "first"
    LEGACY = "legacy"
    """Written by a release without timelines."""
    COMPACTED = "compacted"
    """The cluster had compacted the revisions that would prove continuity."""
    UNVERIFIED = "unverified"
    """The target has nothing to compare the cluster with, or the server skipped revisions."""
    CLUSTER_ID = "cluster-id"
    REVISION = "revision"
    """The cluster's revision is lower than a stored one."""
    TERM = "term"
    """The cluster's raft term is lower than a stored one."""
    INDEX = "index"
    """The cluster's raft log is shorter than it was: a restore begins a new log."""
    EVENTS = "events"
    """The cluster has different events under stored revision numbers."""
    RESET = "reset"
    """The cluster has nothing in common with the stored history: it probably lost its data."""


def describe_reason(texts: Callable[[str], str], reason: str) -> str:
    """Why a timeline was started. A reason that only a later release knows is shown as it is."""
    return texts(f"timeline.reason-{reason}") if reason in set(Reason) else reason


DIVERGED: Final = frozenset(
    {Reason.CLUSTER_ID, Reason.REVISION, Reason.TERM, Reason.INDEX, Reason.EVENTS, Reason.RESET}
)
"""Reasons that prove a different history. They raise an alert; the others occur in normal operation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeline:
    """One unbroken history of one cluster."""

    id: str
    sequence: int = 0
    """Allocated in the target, across all its clusters; 0 for data written before timelines existed."""
    cluster: str = ""
    """The name in the cluster file; empty if the cluster was given by its endpoints."""
    cluster_id: str
    directory: str
    """Its segments are in `changes/DIRECTORY/`."""
    addresses: tuple[str, ...] = ()
    reason: str = Reason.FIRST
    """A `Reason`, or one that a later release added."""
    parent: str = ""
    parent_revision: int = 0
    """How far the parent had reached when this timeline was started."""
    parent_complete_ms: int = 0
    """When the cluster was last seen in the parent with no later revision; 0 if unknown."""
    fork_revision: int = 0
    """The last revision that is proved to be shared with the parent; 0 if unknown."""
    start_revision: int = 0
    started_ms: int = 0
    is_restored: bool = False
    """Whether balsadm recorded it, for a cluster ID that it had just created."""
    is_recovered: bool = False
    """Whether that cluster was made of a member's data, and so continues the parent's history."""
    restored_backup: str = ""
    """With `restored_revision`, the point that was restored; empty if the source was no backup."""
    restored_revision: int = 0
    """After a recovery, the revision of the member's data; 0 if unknown."""

    @property
    def label(self) -> str:
        """The value for `--timeline`."""
        return str(self.sequence) if self.sequence else self.id

    @property
    def is_stored(self) -> bool:
        """False for one that is only planned: the target allocates its number and its directory."""
        return bool(self.directory)

    @property
    def has_diverged(self) -> bool:
        return self.reason in DIVERGED

    @property
    def is_emptied(self) -> bool:
        return self.reason == Reason.RESET or (self.has_diverged and self.start_revision == 1)


@dataclass(frozen=True, slots=True)
class ClusterIdentity:
    """What is known about the cluster that a command selects. Each field may be empty."""

    name: str = ""
    cluster_id: str = ""
    addresses: tuple[str, ...] = ()

    def differs_from(self, other: ClusterIdentity) -> bool:
        """Whether the names, or without names the addresses, show that these are two clusters."""
        if self.name and other.name:
            return self.name != other.name
        return bool(self.addresses and other.addresses) and set(self.addresses).isdisjoint(other.addresses)


def record_file(sequence: int) -> str:
    """The file with a timeline's record."""
    return f"timelines/{sequence:08}.json"


def legacy_id(cluster: str, cluster_id: str) -> str:
    """The ID of the timeline of the backups that name none, for a cluster name and ID."""
    return "v1-" + hashlib.sha256(f"{cluster}\0{cluster_id}".encode()).hexdigest()[:8]


def addresses_of(urls: Iterable[str]) -> tuple[str, ...]:
    """Client URLs in a form that can be compared between hosts: a loopback address includes this host's name."""
    addresses = set()
    for url in urls:
        address = address_of(url).lower().replace("localhost:", "127.0.0.1:")
        if url.startswith("unix") or address.startswith(("127.", "0.0.0.0:", "[::1]:", "[::]:")):
            address = f"{socket.gethostname()}/{address}"
        addresses.add(address)
    return tuple(sorted(addresses))
