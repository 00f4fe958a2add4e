"""What the result of an operation is compared with: the cluster before it, and the changes that it declares."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.rejoining import forces_new_cluster
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.readings.cluster import Server

TIMEOUT_S: Final = 300.0


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberChange:
    """What a roll does to one member. Without files, the member is only restarted."""

    host: MemberHost
    files: tuple[FileChange, ...] = ()
    version: str = ""
    """The version that it must report afterwards, or only its series ("3.6"); empty for any."""
    timeout_s: float = TIMEOUT_S
    """How long it may take to become healthy."""
    reverses: str = ""
    """The stamp of an earlier roll that changed these files. If it is set, their previous versions are restored."""
    settings: Mapping[str, str | None] = field(default_factory=dict)
    """What its process must have afterwards; None for a setting that it must not have."""
    peer_urls: tuple[str, ...] = ()
    """What the member list gets in place of `host.peer_urls` before the restart; empty if they stay."""
    is_new: bool = False
    """Whether it has yet to join, and so may run without any files."""
    stamp_suffix: str = ""
    """For a second change of the same files in one operation, whose previous versions need other names."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Intent:
    """The changes of an operation. Whatever it does not mention must be as in the `Baseline`."""

    hosts: tuple[MemberHost, ...] = ()
    """The hosts that it changes. It cannot run without their locks."""
    removed: tuple[int, ...] = ()
    """The IDs of members that leave, or that give up their peer URLs."""
    joined: tuple[KnownMember, ...] = ()
    """Members that join, with their peer URLs."""
    restarted: tuple[MemberChange, ...] = ()
    relisted: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By name: the new peer URLs of restarted members, which keep their IDs."""
    installed: tuple[MemberHost, ...] = ()
    """Those of `hosts` that get a new unit and new settings."""
    unforced: tuple[str, ...] = ()
    """The names of those of `joined` from whose settings it removes force-new-cluster."""
    data_version: str = ""
    """The oldest release that can open the data that `joined` get; empty for any."""
    former_version: str = ""
    """The version of the cluster that a new one replaces; empty if it is unknown."""
    clears_alarm: str = ""
    is_new_cluster: bool = False
    """Whether `joined` are all members."""
    left_behind: tuple[KnownMember, ...] = ()
    """Members of the old cluster that cannot be stopped. They must not serve beside the new one."""
    is_verified_on_hosts: bool = False
    """Whether its steps have seen the members healthy from their hosts, because this machine cannot connect."""
    is_manual: bool = False
    """Whether the operator starts `joined` later (--print). No host is contacted."""

    @property
    def started(self) -> set[str]:
        """The names of the members that it starts."""
        return {member.name for member in self.joined} | {change.host.name for change in self.restarted}


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessMark:
    """What tells one process of a member from the next. Its host may not show it, and its metrics may be off."""

    pid: str = ""
    started_at: float = 0.0
    has_responded: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """The cluster when the operation began. The journal stores it."""

    members: tuple[KnownMember, ...] = ()
    """Empty if no member responded."""
    healthy: tuple[str, ...] = ()
    """Member IDs."""
    hosts: tuple[MemberHost, ...] = ()
    """All hosts that could be inspected, including those that do not change."""
    cluster_id: str = ""
    versions: Mapping[str, str] = field(default_factory=dict)
    """By name, of the members that responded."""
    db_bytes: Mapping[str, int] = field(default_factory=dict)
    processes: Mapping[str, ProcessMark] | None = None
    """By name, of the members that are to be restarted. None if the journal lacks this field."""


def observe_process(cluster: ClusterClient, host: MemberHost, member: MemberStatus | None) -> ProcessMark:
    """Identify a member's present process, so that a restart can be verified later. Raises Problem."""
    pid = supervisor_of(host).pid()
    if member is None or not member.is_alive:
        return ProcessMark(pid=pid)
    started_at = cluster.metrics(member).value("process_start_time_seconds") or 0.0
    return ProcessMark(pid=pid, started_at=started_at, has_responded=True)


def take_baseline(cluster: ClusterClient, connection: Connection, output: Reporter, intent: Intent) -> Baseline:
    """Record the cluster's members, versions, hosts and processes before an operation changes anything."""
    members = [] if intent.is_new_cluster else cluster.probe_if_up()
    installations = _inspect_others(connection, members, intent)
    inspected = [found.host for found in installations if found.host.data_dir and found.problem is None]
    # The operation does not change these hosts, so it does not depend on access to them.
    if skipped := [found.name for found in installations if found.host not in inspected]:
        output.find("hosts-not-inspected", severity="info", members=", ".join(skipped))
    alive = {member.name: member for member in members if member.is_alive}
    statuses = {name: member.status for name, member in alive.items() if member.status is not None}
    restarted = [change.host for change in intent.restarted]
    marks = on_all(restarted, lambda host: observe_process(cluster, host, alive.get(host.name)))
    return Baseline(
        cluster_id=f"{members[0].cluster_id:x}" if members else "",
        versions={name: status.version for name, status in statuses.items()},
        db_bytes={name: status.dbSize for name, status in statuses.items()},
        processes={host.name: mark for host, mark in zip(restarted, marks, strict=True)},
        members=tuple(member.known for member in members),
        healthy=tuple(f"{member.member.ID:x}" for member in members if member.is_healthy),
        hosts=(*intent.hosts, *inspected),
    )


def _inspect_others(connection: Connection, members: Sequence[MemberStatus], intent: Intent) -> list[Installation]:
    """Inspect the hosts of the members that the operation neither changes nor removes."""
    changed = {host.name for host in intent.hosts}
    others = [
        member
        for member in members
        # Waiting for the host of a member that is down would delay its repair.
        if member.health not in (Health.DOWN, Health.UNSTARTED) and member.member.ID not in intent.removed
        if member.name not in changed and not intent.is_manual
    ]

    def inspect(member: MemberStatus) -> Installation:
        return inspect_installation(member.known, connection.host_settings(member.name))

    return on_all(others, inspect)


def check_other_members(cluster: ClusterClient, connection: Connection, output: Reporter, intent: Intent) -> None:
    """Report what, on the hosts that do not change, would undo the operation."""
    if intent.joined and not intent.installed and not intent.is_new_cluster:  # `member add` says so itself
        report_forced_members(output, _inspect_others(connection, cluster.probe_if_up(), intent))


def report_forced_members(output: Reporter, members: Iterable[Installation]) -> None:
    """Warn of each member whose next start would remove all others, including the one that is being added.

    A repair by hand with --force-new-cluster often leaves that setting.
    """
    for member in filter(forces_new_cluster, members):
        remedy = balsadm("restart", member.name, "--unset", "force-new-cluster")
        is_editable = member.next_start is not None and member.next_start.settings is not None
        finding = Finding(id="force-new-cluster-set", about=member.name, remedy=remedy, is_risk=True)
        output.report(finding if is_editable else replace(finding, remedy=""))


def require_touched(intent: Intent, members: Sequence[Server]) -> None:
    """Raise Problem if a plan changes single members, but none of those that its finding is about."""
    is_for_whole_cluster = intent.is_new_cluster or not (intent.hosts or intent.removed or intent.joined)
    if members and not is_for_whole_cluster and not any(_touches(intent, member) for member in members):
        names = ", ".join(member.name for member in members)
        raise Problem("plan-misses-fault", code=REFUSED, members=names).suggest(balsadm("doctor"))


def _touches(intent: Intent, member: Server) -> bool:
    """A member that has not joined has no name yet, and one with wrong settings has other URLs than the list."""
    places = {(host.ssh, host.data_dir) for host in intent.hosts}
    own = member.installation.host if member.installation else None
    return (
        member.id in {f"{member_id:x}" for member_id in intent.removed}
        or is_among(member, (*intent.hosts, *intent.joined))
        or (own is not None and (own.ssh, own.data_dir) in places)
    )
