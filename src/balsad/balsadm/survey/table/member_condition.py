"""The condition of one member, from the survey and the operator's answers. `situations.py` combines them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.host import DataState, HostAccess


class Condition(Enum):
    SERVING = auto()
    WAITING = auto()
    """It runs, and cannot reach a leader."""
    LAGGING = auto()
    REJECTING = auto()
    NOT_LISTENING = auto()
    """It has a process, but its client URL does not lead to it."""
    STOPPED = auto()
    HUNG = auto()
    BLOCKED = auto()
    MOVED = auto()
    WITHOUT_DATA = auto()
    ABSENT = auto()
    BLANK = auto()
    UNVISITED = auto()
    UNEXAMINED = auto()
    UNMANAGED = auto()
    UNSTARTED = auto()
    ZOMBIE = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Answers:
    """What the operator has said: `--gone`, `--address` and `--from`."""

    gone: frozenset[str] = frozenset()
    addresses: Mapping[str, str] = field(default_factory=dict)
    """By member: the new address of its host or, if that is lost, the host that replaces it."""
    source: str = ""


_BY_HEALTH: Final = {
    Health.TLS_REJECTED: Condition.REJECTING,
    Health.ACCESS_DENIED: Condition.REJECTING,
    Health.LAGGING: Condition.LAGGING,
    Health.NO_QUORUM: Condition.WAITING,
    Health.PARTITIONED: Condition.WAITING,
}


def condition_of(member: MemberFacts, facts: Facts, answers: Answers) -> Condition:
    host, health = member.host, member.health
    if member.is_zombie:
        return Condition.ZOMBIE
    if member.name in answers.gone and not member.is_alive:
        return Condition.ABSENT
    if health is Health.UNSTARTED and not facts.has_quorum:
        return Condition.UNSTARTED  # whatever else keeps it from joining
    if host.obstacle is not None:
        return Condition.BLOCKED
    if host.addresses or has_new_address(member, answers):
        return Condition.MOVED
    is_corrupt = health is Health.CORRUPT or facts.alarms.get(member.id) == "CORRUPT" or member.name in facts.divergent
    if is_corrupt or health is Health.FOREIGN or (host.is_running and host.data is DataState.OUTDATED):
        return Condition.WITHOUT_DATA
    if health in (Health.HEALTHY, Health.UNREACHABLE):
        return Condition.SERVING
    if health is Health.UNSTARTED:
        return Condition.UNSTARTED
    if host.lacks_log and not member.responds:  # in a crash loop, it seems in turn stopped, hung and without a leader
        return Condition.WITHOUT_DATA
    return _BY_HEALTH.get(health) or _condition_on_host(member)


def has_new_address(member: MemberFacts, answers: Answers) -> bool:
    address = SshAddress.parse(answers.addresses.get(member.name, "")).host
    is_other = bool(address) and all(urlsplit(url).hostname != address for url in member.peer_urls)
    return is_other and member.host.access is HostAccess.EXAMINED and member.name not in answers.gone


def _condition_on_host(member: MemberFacts) -> Condition:
    """Of a member that does not respond."""
    host, is_hung = member.host, member.health is Health.HUNG
    match host.access:
        case HostAccess.EXAMINED if host.is_pod and host.data is DataState.UNKNOWN:
            return Condition.UNEXAMINED
        case HostAccess.EXAMINED if host.is_running:
            return Condition.HUNG if is_hung else Condition.NOT_LISTENING
        case HostAccess.EXAMINED:
            return Condition.STOPPED if host.data is DataState.PRESENT else Condition.WITHOUT_DATA
        case HostAccess.NOT_VISITED:
            return Condition.ABSENT if member.health is Health.DOWN and not member.crashes else Condition.UNVISITED
        case HostAccess.UNREACHABLE if not is_hung:
            return Condition.ABSENT
        case HostAccess.BLANK if not is_hung:
            return Condition.BLANK
        case HostAccess.UNMANAGED:
            return Condition.UNMANAGED
    return Condition.UNEXAMINED
