"""What is known about a cluster, as immutable values: the input of the doctor's checks and of `situations.py`.

`Facts` is the root, with one `Server` for each member. It is filled in stages, each of which returns a new copy:

    api_facts.py    the members' statuses            always
    host_visits/    `Server.host`               for failed members; in `doctor` and `recover`, for all
    copies/         the other copies of the data     in `doctor` and `recover`
    doctor/         hashes, certificates, backups    if a selected check needs them

A field keeps its default if its stage has not run, so an empty one does not prove that there is nothing to find.
`Facts.unread` lists the readings that have failed. IDs in strings are hexadecimal, and times are Unix times.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Self

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD, ClusterState, Health
from balsad.balsadm.survey.readings.copies import DataCopy
from balsad.balsadm.survey.readings.host import (
    DataState,
    ForeignServer,
    HostAccess,
    HostEvidence,
    Obstacle,
    SecondCluster,
)
from balsad.balsadm.survey.readings.rebuild import RetiredServer, UnfinishedRebuild

if TYPE_CHECKING:
    from balsad.balsadm.backup.protection.health import BackupHealth
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.balsadm.cluster.progress_record import Setback
    from balsad.balsadm.hosts.model.installation import Installation
    from balsad.balsadm.hosts.model.servers import EtcdServer
    from balsad.balsadm.hosts.tls_move import TlsMove
    from balsad.balsadm.hosts.transport.interface import Refusal
    from balsad.balsadm.performance.samples import ClusterSample
    from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
    from balsad.balsadm.survey.readings.corrections import Correction


@dataclass(frozen=True, slots=True, kw_only=True)
class Server(KnownMember):
    """A member's entry in the list, with all that a survey knows about it: its verdict, its status and its host.

    It is never stored. A journal or a record takes a plain `KnownMember`.
    """

    error: str = ""
    start: str = ""
    """The command that starts it, or restarts it if it runs; empty if its service manager is unknown."""
    endpoint: str = ""
    """The endpoint at which it responded."""
    role: str = "no-answer"
    """As in `MemberStatus.role`. Use `responds` and `is_foreign` for its two special values."""
    cluster_id: str = ""
    health: Health = Health.DOWN
    is_zombie: bool = False
    """Whether it was removed from the cluster and is listed again."""
    host: HostEvidence = field(default_factory=HostEvidence)
    installation: Installation | None = field(default=None, compare=False, repr=False)
    """Its unit, container or pod, with the stored and the running settings. None if its host was not visited."""
    diagnosis: MemberDiagnosis | None = None
    """What its supervisor and its log say, if it does not serve."""
    foreign_server: ForeignServer | None = None
    """The server of another cluster that runs in its place, if it has never joined."""
    crashes: int = 0
    """How often it was restarted, if it is in a crash loop."""
    crash_log: str = ""
    """The command that shows its last crash."""
    peer_error: str = ""
    """Why none of its peer URLs accepts a connection from this machine; empty if one does, or if none was tried."""
    is_reached_by_peer: bool = False
    """Whether another member's host has connected to its peer URL."""

    # ---- its own status: meaningful only if it `responds`
    leader_id: int = 0
    """0 if it knows no leader."""
    rejects_tokens: bool = False
    """Whether no login works there, because of a defect in its release."""
    version: str = ""
    size: int = 0
    in_use: int = 0
    """How many of the `size` bytes of its db file are not free pages."""
    quota: int = 0
    """Its quota in bytes; 0 if it reports none. The status has it from etcd 3.6 on; the metrics always have it."""
    revision: int = 0
    applied: int = 0
    """The index of the last Raft entry that it has applied."""
    term: int = 0
    metrics: Metrics | None = None
    clock: tuple[float, float] | None = None
    """Bounds of its clock minus this machine's monotonic clock; only comparable between members."""

    @property
    def server(self) -> EtcdServer | None:
        """Its process, or else what would be started. None if its host has shown neither."""
        return None if self.installation is None else self.installation.server

    def with_evidence(self, **fields: Any) -> Self:
        return replace(self, host=replace(self.host, **fields))

    @property
    def has_id(self) -> bool:
        """Whether its ID is known. That of a member which only settings name is not."""
        return self.id != "0"

    @property
    def has_name(self) -> bool:
        """Whether the member list has a unique name for it. Otherwise `name` is its ID."""
        return self.name != self.id

    @property
    def known_revision(self) -> int | None:
        """The revision that it reports, or else that of its db file."""
        return self.revision if self.responds else self.host.revision

    @property
    def last_index(self) -> int | None:
        """The last entry that it is known to have. The log of a running member may be longer."""
        return self.applied or self.host.log_index

    @property
    def responds(self) -> bool:
        return self.role != "no-answer"

    @property
    def is_hidden(self) -> bool:
        """Whether it seems to take part in the cluster, and only this machine cannot reach it."""
        return self.health is Health.UNREACHABLE

    @property
    def is_foreign(self) -> bool:
        """Whether a server of another cluster responds at its address."""
        return self.role == "stranger"

    @property
    def is_alive(self) -> bool:
        """Whether it responds as a member of its cluster. It may still be unhealthy."""
        return self.responds and not self.is_foreign

    @property
    def minor_version(self) -> tuple[int, ...]:
        """(3, 5) for 3.5.37; empty without a response."""
        return tuple(int(part) for part in self.version.split(".")[:2] if part.isdigit())


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyHash:
    """A member's hash of all keys at one revision, which is the same for all members that were asked."""

    member: str
    revision: int
    hash: int
    compacted: int
    """Its compaction revision."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Divergence:
    """How a member's data differs from that of the others."""

    other: str
    """The name of a member that has the reference data."""
    revision: int
    is_outvoted: bool
    """Whether a majority has other data. False in a tie, where the leader's hash is the reference."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFacts:
    """A certificate. `about` is a member or a file. `host` is the address that presented it, empty for a file."""

    about: str
    expires_at: float
    starts_at: float | None = None
    names: tuple[str, ...] = ()
    host: str = ""
    is_for_host: bool = True
    is_peer: bool = False
    issuer: str = ""
    usages: tuple[str, ...] = ("serverAuth", "clientAuth")


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFacts:
    """One stored snapshot: when it was taken, from which member, and its size in bytes."""

    taken: float
    state: str
    """It is "proven" once the snapshot has passed its restore test."""
    revision: int = 0
    member: str = ""
    size: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class CronLine:
    path: str
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class OldDataDir:
    """Data that was moved aside."""

    path: str
    moved_at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineFacts:
    """This machine. `flags` are those of its member of the cluster, from wherever they are set."""

    flags: Mapping[str, str] = field(default_factory=dict)
    cron: tuple[CronLine, ...] = ()
    old_data_dirs: tuple[OldDataDir, ...] = ()
    port_findings: tuple[Finding, ...] = ()
    """Installed members that cannot start, because another etcd has their port."""
    shares_disk: bool = False
    """Whether the backup directory is on the same disk as the data dir."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OpenRepair:
    """An operation that is running, or was interrupted."""

    id: str
    is_running: bool
    changed_members: frozenset[str] | None = None
    """The members that it may have stopped on purpose; None for all."""
    admits_renewal: bool = False
    """Whether certificates may be renewed before it has finished."""

    def may_have_changed(self, member: str) -> bool:
        return self.changed_members is None or member in self.changed_members


@dataclass(frozen=True, slots=True, kw_only=True)
class Unread:
    """A source of facts that could not be read. It is reported, and the checks that need it find nothing."""

    source: str
    """The kind of reading, such as "hosts" or "backups". `about` is the member, path or URL."""
    about: str
    reason: str
    is_fault: bool = True
    """False if the source was skipped or is not configured."""
    is_replaced_data: bool = False
    """Whether it is the data from before a recent restore by hand, which was not found."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """Everything that is known about one cluster: the input of the checks and of the table of situations."""

    # ---- known before any member is contacted
    now: float
    title: str = ""
    recorded_id: str = ""
    """The cluster ID in the cluster file; empty if it has none."""
    has_record: bool = False
    """Whether balsadm has seen this cluster serve."""
    host_names: tuple[str, ...] = ()
    """The names in the cluster file's `hosts`."""
    endpoints: tuple[str, ...] = ()
    credentials: Mapping[str, str] = field(default_factory=dict)
    """The ETCDCTL_* variables that select balsadm's TLS files and user. They never contain a password."""
    repair: OpenRepair | None = None
    failed_repairs: Mapping[str, float] = field(default_factory=dict)
    """When repairs have recently failed on this machine, by `repair_checks.failure_key`."""

    # ---- from the survey
    state: ClusterState | None = None
    """None if the members are not known."""
    members: tuple[Server, ...] = ()
    foreign_endpoints: Mapping[str, str] = field(default_factory=dict)
    """Cluster IDs by endpoint, for configured endpoints that no member advertises."""
    second_clusters: tuple[SecondCluster, ...] = ()
    """Running servers with a history of their own, as after --force-new-cluster."""
    copies: tuple[DataCopy, ...] = ()
    """The places with this cluster's data: members, backups, snapshots and old data directories."""
    discarded_writes: Mapping[str, int] = field(default_factory=dict)
    """By member: how many writes --force-new-cluster has cut from its log that no other log has."""
    are_copies_read: bool = False
    """Whether the search for `copies` has run. Single copies may still be in `unread`."""
    retired: frozenset[str] = frozenset()
    """The names of those in `installed` that balsadm is known to have stopped for good."""
    installed: tuple[KnownMember, ...] = ()
    """The servers that are set up for this cluster at peer URLs that its member list lacks.

    Only those that run have client URLs.
    """
    broken_links: tuple[Obstacle, ...] = ()
    """The faults of URLs that keep no listed member from serving now. The others are in `HostEvidence.obstacle`."""
    corrections: tuple[Correction, ...] = ()
    """The members whose wrong settings have known right values."""
    is_unformed: bool = False
    """Whether no member is known to have served."""
    has_errors: bool = False
    """Whether a check has found an error."""
    load_balancer: str = ""
    """Set if this machine is a control plane behind a load balancer, and no history names the other members."""
    local_obstacle: str = ""
    """Why the unit of this machine's member cannot start, if it has no settings from which to find the cluster."""
    refused_access: Refusal | None = None
    """The refusal of ssh or sudo, if that is why the members or their certificates are unknown."""
    setback: Setback | None = None
    """Set if the cluster serves an earlier state than balsadm has recorded."""
    silent_callers: tuple[str, ...] = ()
    """The peer URLs of unlisted servers that call the only member, and whose data has not been examined."""
    removed_here: KnownMember | None = None
    """This machine's member, if it has data but the cluster does not list it."""
    unfinished_rebuild: UnfinishedRebuild | None = None
    unpromoted: tuple[str, ...] = ()
    """The learners that have replaced a voter, and whose repair has ended before their promotion."""
    tls_move: TlsMove | None = None
    """Set if the hosts record that `secure` has not ended. Only `recover` reads that."""
    has_rebuild_record: bool = False
    """Whether a host has shown which members the rebuild that has made this cluster had planned."""
    retired_here: RetiredServer | None = None
    """This machine's server, if balsadm has stopped it and no rebuild is known to wait for it."""
    alarms: Mapping[str, str] = field(default_factory=dict)
    """Alarms by the member's id."""
    behind: Mapping[str, Divergence] = field(default_factory=dict)
    """By name: the members that have applied the whole log, and still lack revisions that a quorum has."""

    # ---- mostly from the doctor, for the checks that need it
    has_users: bool | None = None
    """Whether authentication is enabled; None if unknown."""
    hashes: tuple[KeyHash, ...] = ()
    unknown_hashes: Mapping[str, Unknown] = field(default_factory=dict)
    """By member: why its hash is missing."""
    certificates: tuple[CertificateFacts, ...] = ()
    ca_file: tuple[str, str] | None = None
    """The path of --cacert, and the PEM text of its relevant CAs."""
    has_expired_ca: bool = False
    held_member: str = ""
    """The member that an upgrade from this machine keeps on the old series until it is finalized."""
    backups: tuple[BackupFacts, ...] | None = None
    """None if the backups were not listed; empty if there are none."""
    backup_target: str = ""
    backup_findings: tuple[Finding, ...] = ()
    """What the backup target shows about continuous backup, verification and timelines."""
    election_findings: tuple[Finding, ...] = ()
    """About the elections of Patroni that balsadm has closed."""
    host_findings: tuple[Finding, ...] = ()
    """What would block a repair on the members' hosts."""
    replica_findings: tuple[Finding, ...] = ()
    """How the replicas of a StatefulSet differ from the members."""
    missing_members: Finding | None = None
    """Members that the cluster file lists, and that the cluster has lost."""
    backup_health: BackupHealth | None = None
    copy_health: BackupHealth | None = None
    """The health of the second target."""
    machine: MachineFacts | None = None
    sample: ClusterSample | None = None
    """The load of the last few seconds."""
    unread: tuple[Unread, ...] = ()

    @property
    def installations(self) -> dict[str, Installation]:
        """By name, of the members whose hosts were visited."""
        return {member.name: member.installation for member in self.members if member.installation is not None}

    @property
    def diagnoses(self) -> list[MemberDiagnosis]:
        return [member.diagnosis for member in self.members if member.diagnosis is not None]

    @property
    def responding(self) -> list[Server]:
        return [member for member in self.members if member.responds]

    @property
    def leader(self) -> Server | None:
        return next((member for member in self.members if member.role == "leader"), None)

    @property
    def voters(self) -> list[Server]:
        return [member for member in self.members if not member.is_learner]

    @property
    def has_quorum(self) -> bool:
        return self.state not in (None, ClusterState.NO_QUORUM, ClusterState.UNKNOWN)

    @property
    def may_be_rebuilt(self) -> bool:
        """Whether a member has one of the revisions at which a rebuild starts."""
        return any((member.known_revision or 0) >= REVISIONS_AHEAD for member in self.members)

    @property
    def waiting_names(self) -> tuple[str, ...]:
        """The members that a rebuild has stopped, and that have not become voters."""
        return () if self.unfinished_rebuild is None else self.unfinished_rebuild.names

    @property
    def may_be_new(self) -> bool:
        """Whether nothing shows that the cluster has ever had data."""
        return self.has_no_data and not self.has_record

    @property
    def has_no_data(self) -> bool:
        """Whether every host was searched, and no member, copy or backup has a key."""
        if self.has_quorum or not self.are_copies_read:
            return False
        if self.restorable_revision or self.unknown_backups:
            return False
        if any(copy.has_keys for copy in self.copies):
            return False
        for host in (member.host for member in self.members):
            is_empty = host.data is DataState.MISSING or host.has_only_bootstrap_data
            if not is_empty or host.bootstrap is None:
                return False
        return True

    @property
    def newest_backups(self) -> BackupHealth | None:
        """The target that `restore latest` uses."""
        first, second = self.backup_health, self.copy_health
        return second if second is not None and (first is None or second.is_better_than(first)) else first

    @property
    def restorable_revision(self) -> int | None:
        """The revision that `restore latest` would yield, if it would succeed."""
        health = self.newest_backups
        if health is None or health.is_of_other_cluster:
            return None
        return health.latest_revision or None

    @property
    def unknown_backups(self) -> Unknown | None:
        """Why no backup target could be read, although one is configured."""
        if self.newest_backups is None:
            for unread in self.unread:
                if unread.source == "backups" and unread.is_fault:
                    return Unknown(unread.reason.rstrip("."))
        return None

    @property
    def expired_certificates(self) -> list[CertificateFacts]:
        return [certificate for certificate in self.certificates if certificate.expires_at <= self.now]

    @property
    def early_certificates(self) -> list[CertificateFacts]:
        """Those that are not valid yet, by this machine's clock."""
        return [item for item in self.certificates if item.starts_at is not None and item.starts_at > self.now]

    @property
    def has_missed_copies(self) -> bool:
        """Whether a copy has, or may have, writes that the cluster lacks."""
        return any(copy.needs_decision for copy in self.copies)

    @property
    def may_lack_keys(self) -> bool:
        """Whether a loss is possible, but not proven: a copy has keys of its own, or replaced data was not found."""
        has_own_keys = any(copy.is_possible_loss for copy in self.copies)
        return has_own_keys or any(unread.is_replaced_data for unread in self.unread)

    def copy_named(self, name: str) -> DataCopy | None:
        return next((copy for copy in self.copies if copy.name == name), None)

    @property
    def unlisted_servers(self) -> list[KnownMember]:
        """The servers that are set up for this cluster, and are not members."""
        names = {member.name for member in self.members}
        return [server for server in self.installed if server.name not in names]

    @property
    def mislisted_members(self) -> list[KnownMember]:
        """The members that are listed at another peer URL than their settings have, such as etcd's default."""
        names = {member.name for member in self.members}
        return [server for server in self.installed if server.name in names]

    @property
    def unverified_members(self) -> list[Server]:
        """The members whose hash, host or files could not be read."""
        unverified = []
        for member in self.members:
            host = member.host
            is_unread = host.access.has_failed or host.unread_files is not None
            is_unseen = not member.responds and host.access is not HostAccess.EXAMINED
            if is_unread or is_unseen or member.name in self.unknown_hashes:
                unverified.append(member)
        return unverified

    @property
    def divergent(self) -> dict[str, Divergence]:
        """By name: the members whose data differs from that of the others, by their hashes or else their revisions."""
        divergent: dict[str, Divergence] = {}
        for compacted in sorted({key_hash.compacted for key_hash in self.hashes}):
            # Only hashes with the same compaction revision are comparable.
            divergent |= self._vote([key_hash for key_hash in self.hashes if key_hash.compacted == compacted])
        return divergent or dict(self.behind)

    def _vote(self, hashes: Sequence[KeyHash]) -> dict[str, Divergence]:
        """Find the members that do not have the most common hash. In a tie, the leader's is the reference."""
        counts = Counter(key_hash.hash for key_hash in hashes)
        leader = None if self.leader is None else self.leader.name
        reference = max(hashes, key=lambda key_hash: (counts[key_hash.hash], key_hash.member == leader))
        # A member whose hash is unknown, or is from another compaction, could be on either side.
        is_majority = 2 * counts[reference.hash] > len(self.hashes) + len(self.unknown_hashes)
        divergence = Divergence(other=reference.member, revision=reference.revision, is_outvoted=is_majority)
        return {key_hash.member: divergence for key_hash in hashes if key_hash.hash != reference.hash}

    @property
    def has_skipped_backups(self) -> bool:
        """Whether the search for copies has failed to read the backups, which it calls `latest`."""
        return any((unread.source, unread.about) == ("copies", "latest") for unread in self.unread)

    @property
    def divergent_members(self) -> list[Server]:
        return [member for member in self.members if member.name in self.divergent]

    def etcdctl(self, *arguments: str, endpoints: Sequence[str] = ()) -> str:
        """An etcdctl command that acts on this cluster; by default through its healthy voters."""
        healthy = [member.endpoint for member in self.voters if member.health is Health.HEALTHY]
        return routes.etcdctl(endpoints or healthy or self.endpoints, self.credentials, *arguments)

    @property
    def flags(self) -> Mapping[str, str]:
        """The flags of the member on this machine; empty without one."""
        return {} if self.machine is None else self.machine.flags


def members_of(statuses: Sequence[MemberStatus]) -> tuple[Server, ...]:
    return tuple(map(_member, statuses))


def _member(probed: MemberStatus) -> Server:
    member, status = probed.member, probed.status
    without_status = Server(
        name=probed.name,
        id=f"{max(0, member.ID):x}",
        client_urls=tuple(member.clientURLs),
        peer_urls=tuple(member.peerURLs),
        is_learner=member.isLearner,
        error=probed.error,
        health=probed.health,
    )
    if status is None:
        return without_status
    return replace(
        without_status,
        error="",
        endpoint=probed.endpoint,
        role=probed.role,
        cluster_id=f"{status.header.cluster_id:x}",
        leader_id=status.leader,
        rejects_tokens=probed.probe is not None and probed.probe.rejects_tokens,
        version=status.version,
        size=status.dbSize,
        in_use=status.dbSizeInUse,
        quota=max(0, status.dbSizeQuota),
        revision=status.header.revision,
        applied=status.raftAppliedIndex,
        term=status.raftTerm,
    )


address = address_of


def is_loopback(url: str, *, or_unspecified: bool = False) -> bool:
    """Whether a URL leads to the client's own machine. `or_unspecified` also counts 0.0.0.0 and ::."""
    from ipaddress import ip_address  # imported late: `status` rarely needs it

    host = address(url).rpartition(":")[0].strip("[]")
    try:
        ip = ip_address(host)
    except ValueError:
        return host == "localhost"
    return ip.is_loopback or (or_unspecified and ip.is_unspecified)
