"""What a member's host shows about it, as plain values. `host_visits` gathers them.

The defaults mean "not observed": `is_running` is also False for a host that was not visited. Test `access` first.
`ForeignServer` and `SecondCluster` describe other servers at the members' addresses, as `member_search` finds them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import Advice

if TYPE_CHECKING:
    from balsad.balsadm.base.unknown import Unknown
    from balsad.balsadm.hosts.wrong_keys import WrongKeys
    from balsad.balsadm.survey.member_files.data_position import DataPosition
    from balsad.balsadm.survey.readings.links import BrokenLink

EMPTY_REVISION: Final = 1
"""The revision of a store to which no key was ever written."""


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

    @property
    def has_failed(self) -> bool:
        """Whether a visit was attempted, and got no shell."""
        return self in (HostAccess.UNREACHABLE, HostAccess.DENIED, HostAccess.CHANGED_KEY)


class DataState(Enum):
    """Whether a member could start with its files."""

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
    command: Advice
    """What removes it or, if only the operator can decide that, what shows it."""
    facts: Mapping[str, object] = field(default_factory=dict)
    link: BrokenLink | None = None
    """Set if the check of the URLs has found it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MisplacedData:
    """A member's own data, where its settings do not point. `cause` selects `evidence.data-elsewhere.CAUSE`."""

    path: str
    cause: str
    places: str
    """Where `data-dir` is set, or the misspelled setting that has `path`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Restarts:
    """A serving member keeps dying. `cause` selects the text `situation.restarting.CAUSE`."""

    cause: str
    count: int = 0
    log_line: str = ""
    log_command: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RejectedClients:
    """A serving member rejects other clients. `cause` selects the text `situation.clients-rejected.CAUSE`."""

    cause: str
    command: Advice
    """What shows those clients."""
    clients: tuple[str, ...] = ()
    """Their addresses, if the cause is their certificates."""
    facts: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Bootstrap:
    """The settings with which a member without data would form a cluster. The token is never shown."""

    values: Mapping[str, str] = field(repr=False)
    places: Mapping[str, str]
    """By setting: where it is stored; empty if it has its default."""
    start_command: str
    stop_command: str
    reset_command: str
    """Stops the member, and moves aside the files in which its first start has recorded these settings."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostEvidence:
    """The result of a visit to one member's host. Only the first group is meaningful unless `access` is EXAMINED."""

    # ---- the visit
    access: HostAccess = HostAccess.NOT_VISITED
    host: str = ""
    """The host's name in messages."""
    reason: str = ""
    """Why the host was not examined, why the data is not usable, or the fatal line of the log.

    If `access` is UNMANAGED, it is the name of the distribution.
    """
    command: str = ""
    """A command that would let the examination go further."""
    is_refused: bool = False
    """Whether only the access has failed, so that nothing suggests that the host is lost."""
    is_pod: bool = False
    """Whether the member is a pod. Only `recover` reads its files, because that starts a helper pod."""
    obstacle: Obstacle | None = None

    # ---- the member's process and its log messages
    is_running: bool = False
    has_failed: bool = False
    """Whether its last run ended with a fatal error."""
    has_failed_on_settings: bool = False
    """Whether that error is known to have nothing to do with its data."""
    has_failed_to_join: bool = False
    """Whether that error is about its data, or about its place in the cluster."""
    has_run_out_of_memory: bool = False
    fatal_error: str = ""
    """The line of that error or, without one, the state of its supervisor."""
    setting_places: str = ""
    """Where the settings are stored that this error names."""
    logs_rejection: bool = False
    """Whether it logs that a peer's certificate is from an unknown CA."""
    rejected_source: str = ""
    """The address from which it keeps rejecting a peer, because that is not the one in the peer's certificate."""
    has_bad_certificate: bool = False
    """Whether it logs that a certificate has expired or lacks an address."""
    has_early_certificate: bool = False
    """Whether that certificate is not valid yet, by its host's clock."""
    log_command: str = ""
    stop_command: str = ""
    """The command that stops it. It is set only together with `data_of` or `skips_entries`."""

    # ---- its settings
    installed_name: str = ""
    """The name in its settings. The member list has it only once the member has joined."""
    peer_listen_urls: tuple[str, ...] = ()
    addresses_after_move: tuple[str, ...] = ()
    """The host's addresses, only if it no longer has the one at which the member listens or is listed."""
    configured_address: str | None = None
    """Set if its host has moved, and its own settings already have this new address."""
    suggested_address: str | None = None
    """The address that another member's `initial-cluster` has for it, if that is not the listed one."""
    bootstrap: Bootstrap | None = None
    """It is read only for a member that does not serve."""
    forces_new_cluster: bool = False
    """Whether its next start would remove all other members."""

    # ---- its data
    data: DataState = DataState.UNKNOWN
    data_dir: str = ""
    is_retired: bool = False
    """Whether balsadm's blocking file is in the place of its data."""
    other_data_dir: str = ""
    """A directory nearby that has a member's data, if its own has none."""
    misplaced_data: MisplacedData | None = None
    unread_files: Unknown | None = None
    """Why an attempt to read its files has failed."""
    position: DataPosition | None = None
    """What its files show, if they were read."""
    revision: int | None = None
    """The revision of its db file, if that was read."""
    log_index: int | None = None
    """The index of the last entry of its WAL, if that was read."""
    wrong_keys: WrongKeys | None = None
    """The mark that a repair has left on its data, because the verification of its keys has failed."""
    lacks_log: bool = False
    """Whether its WAL is absent, rather than unreadable."""
    db_index: int | None = None
    """The last entry that the db file of a serving member has applied, if that was read."""
    waits_without_data: bool = False
    """Whether its process serves no port, and has no data yet. It is still asking its peers who the members are."""
    has_served: bool = False
    """Whether its data says that it has published its name, which a member does when it first serves."""
    data_of: str = ""
    """The member ID in its data, if that data is another member's or another cluster's."""
    other_cluster_id: str | None = None
    """The cluster ID in its data, if that is another cluster."""

    # ---- faults of a member that still serves
    skips_entries: bool = False
    """Whether its db file is ahead of its WAL. It then takes new entries for ones that it has applied."""
    deleted_path: str = ""
    """Its db file or its WAL, if that was deleted since its start."""
    full_disk: Obstacle | None = None
    """Set if its disk is full, so that it exits when one of its files must grow."""
    restarts: Restarts | None = None
    rejected_clients: RejectedClients | None = None

    @property
    def has_empty_store(self) -> bool:
        return self.revision == EMPTY_REVISION

    @property
    def has_only_bootstrap_data(self) -> bool:
        """Whether its files show that it has been started, but has never had a leader or a key."""
        return self.position is not None and self.position.has_never_served

    @property
    def has_died_before_joining(self) -> bool:
        """Whether an error has ended its first start. The empty db file that this leaves is no damage."""
        has_no_keys = self.data is DataState.MISSING or self.has_only_bootstrap_data
        return has_no_keys and self.has_failed and not self.has_failed_to_join and not self.is_running

    @property
    def lacks_descriptors(self) -> bool:
        """Whether it has as many connections as it accepts, even if it responds to balsadm."""
        is_blocked = self.obstacle is not None and self.obstacle.id == "connection-limit"
        return is_blocked or (self.rejected_clients is not None and self.rejected_clients.cause == "descriptors")

    @property
    def is_hidden_from_clients(self) -> bool:
        """Whether its obstacle keeps only clients away, and not its peers."""
        return self.obstacle is not None and self.obstacle.id in ("client-url-unserved", "connection-limit")


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignServer:
    """A server of another cluster that runs at the address of a member without a name."""

    name: str
    cluster_id: str


@dataclass(frozen=True, slots=True, kw_only=True)
class SecondCluster:
    """A running server that belongs to this cluster by its address or its settings, but has a history of its own."""

    name: str
    endpoint: str
    cluster_id: str
    revision: int
    is_member: bool = False
    """True if it follows our leader, with extra writes in its db file. False if it serves a second cluster."""
    is_apart: bool = False
    """Whether only the settings on the hosts connect it with this cluster's members."""
    is_clone: bool = False
    """Whether it has the same IDs as a member, because both were created alone with etcd's default peer URL."""
    listed_peer_url: str | None = None
    """The peer URL of the member without a name at whose address it runs; None if there is no such member."""

    @property
    def is_empty(self) -> bool:
        return self.revision <= EMPTY_REVISION
