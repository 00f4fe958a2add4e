"""What a member's host shows about it, as plain values. `host_evidence.py` gathers them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.balsadm.survey.member_files.positions import DataPosition


class HostAccess(StrEnum):
    """How far the examination of a host got. Some values are the last part of the text ID `evidence.VALUE`."""

    NOT_VISITED = "not-visited"
    EXAMINED = "examined"
    UNREACHABLE = "unreachable"
    DENIED = "denied"
    """The host is up, but ssh gets no shell there."""
    CHANGED_KEY = "changed-key"
    BLANK = "blank"
    """It has no unit, container, manifest or process of any etcd."""
    UNCLEAR = "unclear"
    """It has a shell, but the member's installation could not be confirmed."""
    UNMANAGED = "unmanaged"
    """A distribution runs the member, and has no unit on the host that could be examined."""


class DataState(Enum):
    UNKNOWN = auto()
    PRESENT = auto()
    """Its files exist, and nothing that was read shows damage."""
    MISSING = auto()
    DAMAGED = auto()
    OUTDATED = auto()
    """The files belong to a removed member, or to another cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Obstacle:
    """An observed cause outside a member's data. `id` and `facts` select and fill the text `evidence.ID`."""

    id: str
    command: str
    """What removes it or, if only the operator can decide that, what shows it."""
    facts: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEvidence:
    access: HostAccess = HostAccess.NOT_VISITED
    host: str = ""
    """Its name in messages."""
    reason: str = ""
    """Why the host was not examined, why the data is not usable, or the fatal line of the log."""
    command: str = ""
    """What would let the examination go further."""
    is_refused: bool = False
    """Whether only the access has failed, so that nothing suggests that the host is lost."""
    is_pod: bool = False
    """Only `recover` reads its files, because that starts a helper pod."""
    is_running: bool = False
    has_failed: bool = False
    """Whether its last run ended with a fatal error."""
    has_failed_on_settings: bool = False
    """Whether that error is known to have nothing to do with its data."""
    log_command: str = ""
    data: DataState = DataState.UNKNOWN
    lacks_log: bool = False
    """Whether its WAL is absent, rather than unreadable."""
    data_dir: str = ""
    other_data_dir: str = ""
    """A directory nearby that has a member's data, if its own has none."""
    position: DataPosition | None = None
    """What its files show, if they were read."""
    installed_name: str = ""
    """The name in its settings. The member list has it only once the member has joined."""
    revision: int = 0
    """Of its data; 0 if unknown."""
    data_of: str = ""
    """The ID of the member whose data it has, if that is another one."""
    stop_command: str = ""
    """Only with `data_of` or `skips_entries`."""
    skips_entries: bool = False
    """Whether it serves with a db file that is ahead of its log. It takes new entries for ones that it has applied."""
    has_served: bool = False
    """Whether its data says that it has published its name, which a member does when it first serves."""
    log_end: tuple[int, int] = (0, 0)
    """The term and index of its last entry; zeros if unknown."""
    obstacle: Obstacle | None = None
    addresses: tuple[str, ...] = ()
    """The host's addresses, only if it no longer has the one at which the member listens."""
    forces_new_cluster: bool = False
    """Whether its next start would remove all other members."""
    deleted_path: str = ""
    """The db file or the log of a serving member, if that was deleted since its start."""
    full_disk: Obstacle | None = None
    """Of a serving member, which exits when one of its files must grow."""
    logs_rejection: bool = False
    """Whether its log says that a peer's certificate is from an unknown CA."""
    has_bad_certificate: bool = False
    """Whether its log says that a certificate has expired or lacks an address."""

    @property
    def is_hidden_from_clients(self) -> bool:
        """Whether its obstacle keeps only clients away, and not its peers."""
        return self.obstacle is not None and self.obstacle.id in ("client-url-unserved", "connection-limit")


@dataclass(frozen=True, slots=True, kw_only=True)
class Rival:
    """A server with writes of another cluster or history, whose member list shares an address with this cluster's."""

    name: str
    endpoint: str
    cluster_id: str
    revision: int
    is_member: bool = False
    """Whether it also follows this cluster's leader."""
    is_apart: bool = False
    """Whether only the settings on the hosts connect it with this cluster's members."""
