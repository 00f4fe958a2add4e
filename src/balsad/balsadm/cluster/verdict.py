"""The health model: one verdict for each member, and the number of members that the cluster can lose.

`classify` is a pure function of `Probe`s, which `members.probe_cluster` gathers. A voter is healthy only if it served a
linearizable read in time. That read needs a round trip through the leader and a quorum, and the member must have
applied everything that was committed, so it also shows that the member keeps up.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.client.messages import StatusResponse

REVISIONS_AHEAD: Final = 1_000_000_000
"""By how much a rebuild or a restore raises the revision."""

LAG_ENTRIES_MAX: Final = 5000
"""etcd itself rejects new requests when this many committed entries are not applied yet."""


class Health(StrEnum):
    """The verdict on one member. The values appear in JSON output."""

    HEALTHY = "healthy"
    LAGGING = "lagging"
    """It has a leader but is too far behind to serve reads."""
    PARTITIONED = "partitioned"
    """It runs, and the cluster has a quorum that it cannot communicate with."""
    NO_QUORUM = "no-quorum"
    """It runs and waits for a quorum."""
    HUNG = "hung"
    """It accepts connections but does not process requests."""
    STOPPED = "stopped"
    """Its host refuses the connection: nothing listens there."""
    DOWN = "down"
    """Its host does not respond, and nothing shows that the member runs."""
    UNREACHABLE = "unreachable"
    """It takes part in the cluster but cannot be reached from this machine."""
    TLS_REJECTED = "tls-rejected"
    ACCESS_DENIED = "access-denied"
    """It responds but rejects our credentials, so its identity cannot be checked."""
    CORRUPT = "corrupt"
    FOREIGN = "foreign"
    """A member of another cluster responds at its address."""
    UNSTARTED = "unstarted"
    """The member list has no client URL for it, and nothing shows that it takes part in the cluster."""

    @property
    def is_running(self) -> bool:
        """Whether the member's process is known to work. Replacing its data would not fix its connectivity."""
        return self in _RUNNING

    @property
    def is_serving(self) -> bool:
        """Whether the member serves clients, although maybe not those on this machine."""
        return self in (Health.HEALTHY, Health.UNREACHABLE)


_RUNNING: Final = frozenset(
    {Health.HEALTHY, Health.LAGGING, Health.PARTITIONED, Health.NO_QUORUM, Health.UNREACHABLE, Health.CORRUPT}
)
_UNVERIFIED: Final = frozenset({Health.DOWN, Health.UNREACHABLE, Health.TLS_REJECTED, Health.ACCESS_DENIED})
"""Members with these verdicts may be serving other clients."""


class ClusterState(StrEnum):
    """The verdict on the cluster. The values are the last part of text IDs."""

    HEALTHY = "well"
    SINGLE = "alone"
    """Its only voter is healthy."""
    DEGRADED = "degraded"
    """A member is unhealthy, and the cluster can still lose a voter."""
    AT_RISK = "edge"
    """It serves and cannot lose a voter."""
    PARTLY_VISIBLE = "hidden"
    """It serves, and the only members that could not be verified are unreachable from this machine."""
    ALARM = "alarm"
    """It has a quorum but rejects writes because of a NOSPACE or CORRUPT alarm."""
    NO_QUORUM = "no-leader"
    UNKNOWN = "unknown"
    """No quorum is visible from this machine, but the members that it cannot check may form one."""


class Contact(Enum):
    """The result of connecting to a member's client URL."""

    CONNECTED = auto()
    REFUSED = auto()
    FAILED = auto()
    """No TCP connection (timeout, no route, unknown name), or one that broke."""
    SILENT = auto()
    """The TCP connection was accepted, and nothing responded on the client port or on the peer port."""
    PEER_PORT_ONLY = auto()
    """Only the peer port responds. After a start, etcd serves no clients until it has joined a quorum."""
    TLS_ERROR = auto()
    NO_URL = auto()


class Read(Enum):
    """The result of a linearizable read."""

    SERVED = auto()
    """Also a rejection for lack of permission: etcd checks permissions after the quorum has confirmed the read."""
    NO_LEADER = auto()
    TIMED_OUT = auto()
    NOT_TRIED = auto()
    """There was no connection, or the member is a learner, which serves no linearizable reads."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A member's own report of its raft state."""

    leader_id: int
    committed: int
    applied: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Probe:
    """What was observed of one member."""

    member_id: int
    contact: Contact
    endpoint: str = ""
    status: StatusResponse | None = None
    error: str = ""
    """Why there is no status."""
    is_broken: bool = False
    """Whether a connection broke, as it does while a member shuts down."""
    read: Read = Read.NOT_TRIED
    read_s: float = 0.0
    progress: Progress | None = None
    is_learner: bool = False
    is_foreign: bool = False
    is_denied: bool = False
    """Whether it rejected our credentials when asked for its status."""
    rejects_tokens: bool = False
    """Whether it rejects even its own tokens. It still takes part in the cluster."""
    alarms: frozenset[tuple[int, str]] = frozenset()
    """The alarms that it knows of: member ID and NOSPACE or CORRUPT."""
    is_heard: bool | None = None
    """Whether the leader receives raft messages from it; None if that was not measured."""

    @property
    def served(self) -> bool:
        """Whether it proved that this cluster has a quorum."""
        return self.read is Read.SERVED and self.progress is not None and not self.is_foreign


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterHealth:
    state: ClusterState
    members: Mapping[int, Health]
    """By member ID, learners included."""
    voters: int
    healthy_voters: int
    has_quorum: bool
    leader_id: int
    """0 without a quorum."""
    alarms: frozenset[tuple[int, str]]

    def has_alarm(self, name: str) -> bool:
        return any(alarm == name for _, alarm in self.alarms)

    @property
    def can_lose(self) -> int:
        """How many of the healthy voters can fail before the cluster loses its quorum."""
        return max(0, self.healthy_voters - quorum_of(self.voters))


def quorum_of(voters: int) -> int:
    return voters // 2 + 1


def classify(probes: Sequence[Probe]) -> ClusterHealth:
    """The verdict on each member and on the cluster."""
    serving = [probe for probe in probes if probe.served]
    # A member without contact to the leader may still report an alarm that has been cleared.
    alarms = frozenset(alarm for probe in serving for alarm in probe.alarms)
    reports = [probe.progress for probe in serving if probe.progress is not None]
    newest = max(reports, key=lambda progress: (bool(progress.leader_id), progress.committed), default=None)
    members = {probe.member_id: _classify_member(probe, newest, alarms) for probe in probes}
    voters = [probe for probe in probes if not probe.is_learner]
    if serving:
        members |= dict.fromkeys(_needed_for_quorum(voters, members), Health.UNREACHABLE)
    verdicts = [members[probe.member_id] for probe in voters]
    return ClusterHealth(
        state=_state(verdicts, list(members.values()), has_quorum=bool(serving), has_alarm=bool(alarms)),
        members=members,
        voters=len(voters),
        healthy_voters=verdicts.count(Health.HEALTHY),
        has_quorum=bool(serving),
        leader_id=0 if newest is None else newest.leader_id,
        alarms=alarms,
    )


def _classify_member(probe: Probe, cluster: Progress | None, alarms: frozenset[tuple[int, str]]) -> Health:
    """`cluster` is the report of the most advanced member that served a read; None without a quorum."""
    if probe.is_foreign:
        return Health.FOREIGN
    if probe.contact is not Contact.CONNECTED:
        return _classify_unconnected(probe, cluster)
    if (probe.member_id, "CORRUPT") in alarms:
        return Health.CORRUPT
    if probe.served:
        return Health.HEALTHY
    if probe.is_learner and probe.is_heard is False:
        return Health.PARTITIONED  # it may not even report its status: it cannot validate a new token
    if probe.is_denied and probe.read in (Read.SERVED, Read.NOT_TRIED):
        return Health.ACCESS_DENIED
    own = probe.progress
    if own is None and probe.read is not Read.NO_LEADER and not probe.is_denied:
        return Health.HUNG
    if cluster is None:
        return Health.NO_QUORUM
    if own is None or not own.leader_id or probe.is_heard is False:
        return Health.PARTITIONED
    if cluster.applied - own.applied > LAG_ENTRIES_MAX:
        return Health.LAGGING
    if probe.is_learner:
        return Health.HEALTHY
    # A voter that names a leader has failed the read. It is slow if it has entries to apply or is heard.
    return Health.LAGGING if own.applied < own.committed or probe.is_heard else Health.PARTITIONED


def _classify_unconnected(probe: Probe, cluster: Progress | None) -> Health:
    """Return the verdict on a member whose client URL failed, using what the others report about it."""
    is_leader = cluster is not None and cluster.leader_id == probe.member_id
    if probe.contact is Contact.NO_URL:
        return Health.UNREACHABLE if is_leader else Health.UNSTARTED
    if probe.contact is Contact.TLS_ERROR:
        return Health.TLS_REJECTED
    if probe.contact is Contact.PEER_PORT_ONLY:
        if cluster is None:
            return Health.NO_QUORUM
        return Health.LAGGING if probe.is_heard else Health.PARTITIONED
    if probe.is_heard or is_leader:
        return Health.UNREACHABLE
    if probe.contact is Contact.SILENT:
        return Health.HUNG
    return Health.STOPPED if probe.contact is Contact.REFUSED else Health.DOWN


def _needed_for_quorum(voters: Sequence[Probe], members: Mapping[int, Health]) -> list[int]:
    """Voters that seem to be down, although the quorum that served a read must include some of them.

    This is the view through a load balancer or a forwarded port.

    Returns their member IDs.
    """
    working = (Health.HEALTHY, Health.LAGGING, Health.CORRUPT, Health.TLS_REJECTED, Health.ACCESS_DENIED)
    if sum(members[probe.member_id] in working for probe in voters) >= quorum_of(len(voters)):
        return []
    absent = (Health.STOPPED, Health.DOWN)
    return [probe.member_id for probe in voters if members[probe.member_id] in absent and probe.is_heard is None]


def _state(voters: Sequence[Health], everyone: Sequence[Health], *, has_quorum: bool, has_alarm: bool) -> ClusterState:
    """Return the verdict on the cluster from those on its `voters`, and on `everyone`, which includes learners."""
    quorum = quorum_of(len(voters))
    if not has_quorum:
        may_serve = sum(health in _UNVERIFIED for health in voters) >= quorum
        return ClusterState.UNKNOWN if may_serve else ClusterState.NO_QUORUM
    if has_alarm:
        return ClusterState.ALARM
    faults = set(everyone) - {Health.HEALTHY}
    if faults == {Health.UNREACHABLE}:
        return ClusterState.PARTLY_VISIBLE
    if voters.count(Health.HEALTHY) > quorum:
        return ClusterState.DEGRADED if faults else ClusterState.HEALTHY
    return ClusterState.SINGLE if len(voters) == 1 and not faults else ClusterState.AT_RISK
