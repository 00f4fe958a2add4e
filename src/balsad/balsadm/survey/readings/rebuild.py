"""What the hosts' records say about a rebuild that has not finished, and about this machine's retired server."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, StrEnum, auto


class WaitingHost(Enum):
    """What the host of a waiting member shows."""

    NOT_VISITED = auto()
    READY = auto()
    """Its own record also says that it waits for this cluster."""
    UNCONFIRMED = auto()
    """Its record is missing, damaged or unreadable, or it has data although it is not listed."""
    LOST = auto()
    """It is unreachable, or has no etcd."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WaitingMember:
    """A planned member of a rebuilt cluster that has not become a voter."""

    name: str
    peer_url: str
    host: WaitingHost = WaitingHost.NOT_VISITED
    learner: str = ""
    """Its name in `Facts.members`, if it was added as a learner. That is its ID until it has started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedRebuild:
    operation: str
    machine: str
    """Where it ran."""
    cluster_id: str
    waiting: tuple[WaitingMember, ...] = ()
    control_planes: tuple[str, ...] = ()
    """The voters on whose hosts it has not restarted Kubernetes. Only a thorough survey finds them."""
    is_restore: bool = False

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(member.name for member in self.waiting)


class RetiredBecause(StrEnum):
    """The values select a text, and appear in JSON output."""

    LEFT_OUT = "left-out"
    REMOVED = "removed"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class RetiredServer:
    """A server that balsadm has stopped, and for which no rebuild is known to wait."""

    name: str
    peer_url: str
    reason: RetiredBecause
    has_control_plane: bool = False
