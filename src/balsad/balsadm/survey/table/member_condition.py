"""The condition of one member, from the survey and the operator's answers. `situations.py` combines them.

For example, a member that refuses connections is STOPPED if its host has its data, WITHOUT_DATA if its data directory
is empty, and BLOCKED if that is because a disk is not mounted. `member.health` is what its API has shown, and
`member.host` what the visit to its host has found.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.host import DataState, HostAccess
from balsad.balsadm.survey.readings.links import BrokenLink, Cause


class Condition(Enum):
    """What a member's API and its host show together."""

    SERVING = auto()
    WAITING = auto()
    """It runs, and cannot reach a leader."""
    LAGGING = auto()
    REJECTING = auto()
    """TLS or authentication fails with it."""
    NOT_LISTENING = auto()
    """It has a process, but its client URL does not lead to it."""
    STOPPED = auto()
    """It has its data, and no process."""
    HUNG = auto()
    BLOCKED = auto()
    """Its host shows an obstacle, such as a full disk."""
    MOVED = auto()
    """Its host has another address now."""
    WITHOUT_DATA = auto()
    """Its data is missing, damaged, divergent or not its own."""
    ABSENT = auto()
    """Its host does not respond, or was declared lost."""
    BLANK = auto()
    """Its host has no etcd."""
    UNVISITED = auto()
    """It does not respond, and this survey does not visit its host."""
    UNEXAMINED = auto()
    """It does not respond, and the visit to its host has failed."""
    UNMANAGED = auto()
    """It does not respond, and only a Kubernetes distribution can control it."""
    UNSTARTED = auto()
    """The member list has no client URL for it, and usually no name."""
    ZOMBIE = auto()
    """It was removed, and is listed again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answers:
    """What the operator has said: `--gone`, `--address`, `--from` and `--new-cluster`."""

    gone: frozenset[str] = frozenset()
    addresses: Mapping[str, str] = field(default_factory=dict)
    """By member: the new address of its host or, if that is lost, the host that replaces it."""
    source: str = ""
    """The member, file or backup whose data to keep; empty without `--from`."""
    is_new: bool = False
    """Whether the cluster has never had data, so that its members may start empty."""

    def without(self, names: Collection[str]) -> Answers:
        """Return the answers without what they say about the hosts of these members."""
        addresses = {name: address for name, address in self.addresses.items() if name not in names}
        return replace(self, gone=self.gone.difference(names), addresses=addresses)

    def new_host_of(self, name: str) -> str | None:
        """Return the address to which a member's host has moved, without the ssh user."""
        if name not in self.addresses or name in self.gone:
            return None
        return SshAddress.parse(self.addresses[name]).host


def returned_members(facts: Facts, lost: Mapping[str, str]) -> list[str]:
    """Name those of the `lost` members (IDs by name) that respond again, or whose hosts do and have their data."""
    members = [member for member in facts.members if lost.get(member.name) == member.id]
    return [member.name for member in members if member.is_alive or member.host.data is DataState.PRESENT]


_BY_HEALTH: Final = {
    Health.TLS_REJECTED: Condition.REJECTING,
    Health.ACCESS_DENIED: Condition.REJECTING,
    Health.LAGGING: Condition.LAGGING,
    Health.NO_QUORUM: Condition.WAITING,
    Health.PARTITIONED: Condition.WAITING,
}


def condition_of(member: Server, facts: Facts, answers: Answers) -> Condition:
    """Classify a member. The first test that applies decides, so causes come before their symptoms."""
    if member.is_zombie:
        return Condition.ZOMBIE
    if member.name in answers.gone and not member.is_alive:
        return Condition.ABSENT
    condition, obstacle = _condition_apart_from_links(member, facts, answers), member.host.obstacle
    if obstacle is not None and obstacle.link is not None and _blocks(obstacle.link, condition, facts, answers):
        return Condition.BLOCKED
    return condition


def _blocks(link: BrokenLink, condition: Condition, facts: Facts, answers: Answers) -> bool:
    """Whether a broken link must be corrected first. It is reported in any case."""
    if condition is Condition.STOPPED:  # a start changes no data, and may bring the quorum back
        return link.prevents_start
    if link.cause not in (Cause.FIRST_START, Cause.OTHER_PEER_URL):
        return True
    if facts.has_quorum:  # `recover member` writes the other settings for a first start
        return link.setting in ("name", "initial-advertise-peer-urls")
    # There is no quorum. A restore also writes those settings, so they do not block one that is chosen or possible.
    has_copy = bool(facts.restorable_revision) or any(copy.has_keys for copy in facts.copies)
    return not answers.source and (condition is Condition.UNSTARTED or not has_copy)


def _condition_apart_from_links(member: Server, facts: Facts, answers: Answers) -> Condition:
    host, health = member.host, member.health
    if health is Health.UNSTARTED and not facts.has_quorum:
        return Condition.UNSTARTED  # whatever else keeps it from joining
    if host.obstacle is not None and host.obstacle.link is None:
        return Condition.BLOCKED
    if host.addresses_after_move or has_new_address(member, answers):
        return Condition.MOVED
    if _runs_with_wrong_data(member, facts):
        return Condition.WITHOUT_DATA
    if health.is_serving:  # also one that takes part in the cluster, and that only this machine cannot reach
        return Condition.SERVING
    if health is Health.UNSTARTED:
        return Condition.UNSTARTED
    if host.wrong_keys is not None:  # its keys have failed a repair's verification, and a start would serve them
        return Condition.WITHOUT_DATA
    if host.lacks_log and not member.responds:  # in a crash loop, it seems in turn stopped, hung and without a leader
        return Condition.WITHOUT_DATA
    return _BY_HEALTH.get(health) or _condition_on_host(member)


def _runs_with_wrong_data(member: Server, facts: Facts) -> bool:
    """Whether the member is corrupt, or runs on the data of another member or cluster."""
    if member.health is Health.UNSTARTED:
        return False  # it cannot be replaced by its name, so it has a rule of its own
    if member.health in (Health.CORRUPT, Health.FOREIGN):
        return True
    if facts.alarms.get(member.id) == "CORRUPT" or member.name in facts.divergent:
        return True
    return member.host.is_running and member.host.data is DataState.OUTDATED


def has_new_address(member: Server, answers: Answers) -> bool:
    """Whether the operator has given another address for the member's host, and the member was found there."""
    new_host = answers.new_host_of(member.name)
    if new_host is None or member.host.access is not HostAccess.EXAMINED:
        return False
    return all(urlsplit(url).hostname != new_host for url in member.peer_urls)


def _condition_on_host(member: Server) -> Condition:
    """Classify a member that does not respond by what its host shows."""
    access = member.host.access
    if access is HostAccess.EXAMINED:
        return _condition_on_examined_host(member)
    if access is HostAccess.NOT_VISITED:
        is_host_silent = member.health is Health.DOWN and not member.crashes
        return Condition.ABSENT if is_host_silent else Condition.UNVISITED
    if access is HostAccess.UNMANAGED:
        return Condition.UNMANAGED
    if member.health is Health.HUNG:  # it accepts connections, so its host is neither off nor blank
        return Condition.UNEXAMINED
    if access is HostAccess.UNREACHABLE:
        return Condition.ABSENT
    return Condition.BLANK if access is HostAccess.BLANK else Condition.UNEXAMINED


def _condition_on_examined_host(member: Server) -> Condition:
    host = member.host
    is_data_unknown = host.data is DataState.UNKNOWN
    if host.is_pod and is_data_unknown:  # its volume was not read
        return Condition.UNEXAMINED
    if host.is_running:
        return Condition.HUNG if member.health is Health.HUNG else Condition.NOT_LISTENING
    if is_data_unknown:
        return Condition.UNEXAMINED
    return Condition.STOPPED if host.data is DataState.PRESENT else Condition.WITHOUT_DATA
