"""Examines the host of one member: how it is installed, why it does not run, and what its data is. Changes nothing.

A line in a log may describe a cause that has been removed since. So an `Obstacle` is reported only if it is observed
now; otherwise the member counts as one that has failed, and starting it again shows more.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import call_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled, PermissionMissing
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.installed_program import require_program
from balsad.balsadm.hosts.local_clusters import find_installed, listen_addresses
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of, is_loopback
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import start_command
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.hosts.network import assigned_addresses
from balsad.balsadm.hosts.rejoining import forces_new_cluster, require_intact_files, require_rejoins
from balsad.balsadm.hosts.supervisors.statefulset.bitnami import wrong_id_file
from balsad.balsadm.hosts.transport.interface import Refusal
from balsad.balsadm.hosts.transport.logins import sudo_error, sudo_refusal
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostSkipped, HostUnreachable, SshMissing, machine_of
from balsad.balsadm.hosts.usage import find_embedded_server
from balsad.balsadm.survey.host_visits import obstacles
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, diagnose_member
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.remote_db import applied_index, read_db
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence, Obstacle
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.commands import commands_in

_OF_DAMAGE: Final = frozenset(
    {"log-lost", "log-broken", "log-missing", "database-broken", "database-missing", "membership-broken"}
)
_OF_OUTDATED_DATA: Final = frozenset({"member-removed", "data-inconsistent", "foreign-history"})
_OF_DATA: Final = _OF_DAMAGE | _OF_OUTDATED_DATA | {"already-bootstrapped"}
_OF_SETTINGS: Final = frozenset(
    {"flag-invalid", "file-not-accessible", "address-in-use", "unit-not-started", "read-only-disk"}
)
_OF_CERTIFICATES: Final = frozenset({"certificate-expired", "certificate-names"})
_REQUIRED_NAME: Final = re.compile(r"(?:, not|validate certificate for) ([^\s\"]+)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Visit:
    evidence: HostEvidence
    installation: Installation
    diagnosis: MemberDiagnosis | None = None
    start: str = ""
    """The command that starts the member, or restarts one that hangs; empty if unknown."""
    db_index: int = 0
    """Of the last entry that the db file of a serving member has applied; 0 if it was not read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostExaminer:
    texts: Texts
    cluster_id: str
    """Empty if unknown."""
    peer_urls: frozenset[str]
    """Of all members."""
    reads_data: bool
    """Whether to read the log and the database of a stopped member, which takes seconds."""
    announce_helper: Callable[[str], None] | None = None
    """Receives the name of a pod before a helper pod is started to read its volume. Without it, no volume is read."""
    has_quorum: bool = False

    def visit(self, member: MemberFacts, settings: Mapping[str, str], *, has_new_address: bool = False) -> Visit:
        """Raises no Problem: what could not be examined is part of the evidence."""
        known = KnownMember(name=member.name, id=member.id, peer_urls=member.peer_urls)
        installation = inspect_installation(known, settings)
        if has_new_address and installation.problem is not None and installation.server is None:
            installation = inspect_installation(known, settings, has_new_address=True)
        elif _is_unreachable(installation) and "ssh" not in settings and not member.health.is_running:
            # This machine may be its host, and have lost the address.
            here = inspect_installation(known, {**settings, "ssh": ""})
            installation = here if here.problem is None and self._lost_address(here) else installation
        try:
            return self._examine(member, installation)
        except Problem as problem:
            return Visit(evidence=self._unexamined(installation, problem), installation=installation)

    def _examine(self, member: MemberFacts, installation: Installation) -> Visit:
        host = installation.host
        if installation.service is not None:
            host = installation.host_with_data()
            process = installation.running or find_embedded_server(machine_of(host), host.name, host.data_dir)
            installation = replace(installation, host=host, running=process, next_start=None)
        elif installation.installer.owns_files:
            evidence = HostEvidence(access=HostAccess.UNMANAGED, host=host.place, reason=installation.installer.value)
            start = start_command(installation.installer, host)
            return Visit(evidence=evidence, installation=installation, start=start)
        is_serving = member.health is Health.HEALTHY or (
            member.health is Health.UNREACHABLE and not _is_down(installation)
        )
        if host.pod and self.announce_helper and not is_serving and installation.problem is None:
            supervisor_of(host).has_files_in_use()  # waits until a container that is starting has crashed or lasted
        diagnosis = None
        if not is_serving and (installation.server is not None or installation.problem is None):
            diagnosis = diagnose_member(host, self.texts)
            if is_about_other_certificate(diagnosis, frozenset(map(hostname_of, self.peer_urls))):
                diagnosis = replace(diagnosis, log_line="", message_id="")
        if installation.problem is not None:
            evidence = self._unexamined(installation, installation.problem)
            if evidence.access is HostAccess.UNCLEAR and member.health is Health.UNSTARTED and not host.pod:
                evidence = replace(evidence, obstacle=self._other_peer_url(member, host))
            elif evidence.access is HostAccess.BLANK or installation.problem.id == "data-of-others":
                is_down = member.health in (Health.STOPPED, Health.DOWN)
                evidence = replace(
                    evidence, obstacle=obstacles.data_without_settings(member, host) if is_down else None
                )
            return Visit(evidence=evidence, installation=installation, diagnosis=diagnosis)
        evidence = HostEvidence(access=HostAccess.EXAMINED, host=host.place, is_pod=bool(host.pod))
        evidence = replace(evidence, data_dir=host.data_dir, obstacle=obstacles.unmounted(installation))
        evidence = replace(evidence, forces_new_cluster=forces_new_cluster(installation))
        evidence = replace(evidence, installed_name="" if installation.server is None else installation.server.name)
        if diagnosis is None:
            db_index = 0
            if self.reads_data and not host.pod and installation.server is not None:
                evidence = _with_deleted_files(evidence, installation)
                evidence = replace(evidence, full_disk=obstacles.full_disk(host, is_serving=True))
                with suppress(Problem):
                    db_index = read_db(host, applied_index) or 0
            return Visit(evidence=replace(evidence, is_running=True), installation=installation, db_index=db_index)
        if diagnosis.error and not diagnosis.state:
            raise Problem("host-failed", host=host.place, reason=diagnosis.error)
        is_running = diagnosis.running and not (diagnosis.is_fatal and not member.health.is_running)
        if installation.service is not None:  # the unit runs more than etcd
            is_running = installation.running is not None
        evidence = replace(
            evidence,
            is_running=is_running,
            has_failed=diagnosis.is_fatal,
            has_failed_on_settings=diagnosis.is_fatal and diagnosis.message_id in _OF_SETTINGS,
            reason=diagnosis.log_line or diagnosis.state if diagnosis.is_fatal else "",
            log_command=diagnosis.log_command,
            logs_rejection=diagnosis.message_id == "authority-unknown" and "client endpoint" not in diagnosis.log_line,
            has_bad_certificate=diagnosis.message_id in _OF_CERTIFICATES,
        )
        if evidence.obstacle is None:
            evidence = self._with_causes(evidence, member, installation, diagnosis)
        if evidence.obstacle is not None and diagnosis.message_id in _OF_DATA:  # its advice is a repair of the data
            diagnosis = replace(diagnosis, message_id="")
        return Visit(evidence=evidence, installation=installation, diagnosis=diagnosis)

    def _unexamined(self, installation: Installation, problem: Problem) -> HostEvidence:
        host = installation.host
        if isinstance(problem, HostSkipped):
            return HostEvidence()
        if host.pod:
            reason = self.texts.reason(problem.id, problem.facts)
            evidence = HostEvidence(access=HostAccess.UNCLEAR, host=host.place, is_pod=True, reason=reason)
            with suppress(Problem):
                evidence = replace(evidence, log_command=supervisor_of(host).log_command())
            return evidence
        if isinstance(problem, HostUnreachable | SshMissing) or (isinstance(problem, PermissionMissing) and host.ssh):
            return self._without_access(host, problem)
        is_remote = bool(host.ssh) or not all(is_loopback(hostname_of(url)) for url in host.peer_urls)
        if isinstance(problem, NotInstalled) and problem.id == "no-data-dir" and is_remote:
            return HostEvidence(access=HostAccess.BLANK, host=host.place)
        reason = self.texts(f"problem.{problem.id}", **problem.facts)
        commands = [command for command in commands_in(problem.id, problem.facts) if not command.subcommand]
        return HostEvidence(access=HostAccess.UNCLEAR, host=host.place, reason=reason, command="".join(commands[:1]))

    def _without_access(self, host: MemberHost, problem: Problem) -> HostEvidence:
        reason, test = str(problem.facts.get("reason", "")).rstrip("."), ssh_command(host.ssh, "true")
        refusal = problem.refusal if isinstance(problem, HostUnreachable) else Refusal(test)
        if isinstance(problem, PermissionMissing):
            reason, refusal = self.texts("access.no-sudo", path=problem.facts["path"]), sudo_refusal(host.ssh)
            reason += f" ({error})" if (error := sudo_error(host.ssh)) else ""
        if refusal is None:
            return HostEvidence(access=HostAccess.UNREACHABLE, host=host.place, reason=reason, command=test)
        return HostEvidence(
            access=HostAccess.CHANGED_KEY if refusal.has_changed_key else HostAccess.DENIED,
            host=host.place,
            reason=self.texts("access.needs-terminal", reason=reason) if refusal.needs_terminal else reason,
            command=refusal.test,
            is_refused=not (isinstance(problem, HostUnreachable) and problem.may_be_lost),
        )

    def _with_causes(
        self, evidence: HostEvidence, member: MemberFacts, installation: Installation, diagnosis: MemberDiagnosis
    ) -> HostEvidence:
        host, message = installation.host, diagnosis.message_id
        if not evidence.is_running:
            evidence = self._with_data(evidence, member, host, message)
        elif member.health not in (Health.FOREIGN, Health.CORRUPT) and self.reads_data and not host.pod:
            # It never follows the leader with another member's data, or with committed entries that the leader lacks.
            with suppress(Problem):
                found = self._read_files(evidence, member, host)
                is_foreign = found.data is DataState.OUTDATED  # files that are being written may only seem damaged
                # Without a WAL it tries to join, which needs a quorum and an empty db file.
                cannot_join = found.lacks_log and (found.revision > 1 or not self.has_quorum)
                if is_foreign or (cannot_join and not member.responds):
                    evidence = found
                evidence = replace(evidence, revision=found.revision, log_end=found.log_end, position=found.position)
        if host.pod:  # its settings and its network are Kubernetes' matter
            return evidence
        is_repairable = evidence.data in (DataState.DAMAGED, DataState.OUTDATED)  # moving it aside may free the disk
        obstacle = None if is_repairable else obstacles.full_disk(host, is_logged=message == "disk-full")
        if installation.service is not None:  # the distribution writes the settings at each start
            return replace(evidence, obstacle=obstacle)
        if obstacle is None and evidence.lacks_log and not self.has_quorum:
            obstacle = obstacles.log_elsewhere(host)
        if obstacle is None and not evidence.is_running:
            if addresses := self._lost_address(installation):
                if any(hostname_of(url) in addresses for url in member.peer_urls):  # the host has not moved
                    return replace(evidence, obstacle=obstacles.other_settings(member, installation))
                return replace(evidence, addresses=addresses)
            obstacle = obstacles.taken_port(installation, message) or obstacles.foreign_owner(host, message)
            obstacle = obstacle or self._setting(installation)
            if obstacle is None and evidence.data is DataState.PRESENT:
                obstacle = obstacles.broken_program(installation)
        would_rejoin = evidence.data is DataState.PRESENT or (self.has_quorum and member.health is not Health.UNSTARTED)
        if obstacle is None and (evidence.is_running or would_rejoin) and not member.leader_id:
            obstacle = obstacles.unserved_peer_url(member, installation, is_running=evidence.is_running)
        if obstacle is None and evidence.is_running and member.health is Health.STOPPED:
            obstacle = obstacles.unserved_client_url(member, installation)
        elif obstacle is None and evidence.is_running and not member.responds:
            obstacle = obstacles.connection_limit(installation)
        return replace(evidence, obstacle=obstacle)

    def _with_data(self, evidence: HostEvidence, member: MemberFacts, host: MemberHost, message: str) -> HostEvidence:
        if not host.pod:
            evidence = self._read_files(evidence, member, host)
            if evidence.data in (DataState.MISSING, DataState.DAMAGED) and not evidence.revision:
                evidence = replace(evidence, other_data_dir=obstacles.data_nearby(host))
        elif self.announce_helper is not None:
            self.announce_helper(host.pod)
            try:
                if obstacle := obstacles.denied_in_pod(host):
                    return replace(evidence, data=DataState.PRESENT, obstacle=obstacle)
                evidence = self._read_files(evidence, member, host)
                # A replacement puts it right, but needs a quorum. Without one, the data may be the best there is.
                if evidence.data is DataState.PRESENT and self.has_quorum and (path := wrong_id_file(host, member.id)):
                    return replace(evidence, data=DataState.OUTDATED, reason=self.texts("evidence.id-file", path=path))
            except FilesInUse:
                return replace(evidence, is_running=True)
        if evidence.data in (DataState.PRESENT, DataState.UNKNOWN) and message in _OF_DAMAGE | _OF_OUTDATED_DATA:
            data = DataState.DAMAGED if message in _OF_DAMAGE else DataState.OUTDATED
            return replace(evidence, data=data, reason=self.texts(f"means.{message}"))
        if evidence.data is DataState.UNKNOWN and message == "already-bootstrapped":
            return replace(evidence, data=DataState.MISSING)
        return evidence

    def _read_files(self, evidence: HostEvidence, member: MemberFacts, host: MemberHost) -> HostEvidence:
        if not self.reads_data:
            return replace(evidence, data=DataState.PRESENT if placement.fingerprint(host) else DataState.MISSING)
        try:
            (position,) = read_positions([host])
        except OSError:  # this machine has no room for a copy of the log
            return replace(self, reads_data=False)._read_files(evidence, member, host)
        evidence = replace(evidence, revision=position.db_revision, log_end=(position.term, position.index))
        own = [known for known in position.members if known.id == f"{position.member_id:x}"]
        evidence = replace(evidence, position=position, has_served=any(known.client_urls for known in own))
        if not position.fingerprint:
            return replace(evidence, data=DataState.MISSING)
        if position.reason or position.db_reason or not position.db_revision:
            reason = position.reason or position.db_reason or self.texts("evidence.no-database")
            evidence = replace(evidence, lacks_log=placement.lacks_log(position.fingerprint))
            return replace(evidence, data=DataState.DAMAGED, reason=reason)
        if position.is_log_truncated:
            reason = self.texts("evidence.log-truncated", index=position.index, applied=position.db_index)
            return replace(evidence, data=DataState.DAMAGED, reason=reason)
        identity = f"{position.cluster_id:x}", f"{position.member_id:x}"
        if self.cluster_id and identity != (self.cluster_id, member.id):
            reason = self.texts("evidence.other-identity", cluster=identity[0], member=identity[1])
            stop = supervisor_of(host).stop_command()
            return replace(evidence, data=DataState.OUTDATED, reason=reason, data_of=identity[1], stop_command=stop)
        return replace(evidence, data=DataState.PRESENT)

    def _lost_address(self, installation: Installation) -> tuple[str, ...]:
        """The host's addresses, if it lacks one at which the member listens."""
        server, host = installation.server, installation.host
        if server is None or not supervisor_of(host).runs_on_host(server):
            return ()
        listened = [address for address, _ in listen_addresses(server) if obstacles.is_global(address)]
        assigned = assigned_addresses(machine_of(host)) if listened else []
        return () if set(listened) <= set(assigned) else tuple(filter(obstacles.is_global, assigned))

    def _other_peer_url(self, member: MemberFacts, host: MemberHost) -> Obstacle | None:
        """A server on the host that is set up for this cluster, at another peer URL than the member was added with."""
        for installed in find_installed(host):
            server, initial = installed.server, {url for _, url in installed.initial_peers}
            if server.peer_urls and self.peer_urls.isdisjoint(server.peer_urls) and initial & self.peer_urls:
                remove = command_line("balsadm", "member", "remove", member.id, "--gone")
                add = command_line("balsadm", "recover", "member", server.name, "--peer-url", server.peer_urls[0])
                facts = {"listed": member.peer_urls[0], "name": server.name, "url": server.peer_urls[0]}
                return Obstacle(id="other-peer-url", command=f"{remove} && {add}", facts=facts)
        return None

    def _setting(self, installation: Installation) -> Obstacle | None:
        """What the repairs, too, require of a member that they start."""
        try:
            supervisor_of(installation.host).require_startable()
            require_rejoins(installation, {}, ())
            require_program(installation)
        except HostUnreachable:
            raise
        except Problem as problem:
            commands = commands_in(problem.id, problem.facts)
            command = next(iter(commands), supervisor_of(installation.host).log_command())
            reason = self.texts(f"problem.{problem.id}", **problem.facts)
            return Obstacle(id="setting", command=command, facts={"reason": reason})
        return None


def is_about_other_certificate(diagnosis: MemberDiagnosis, peer_hosts: frozenset[str]) -> bool:
    """Anyone can connect to a member, also balsadm itself. A rejection of that says nothing about the members."""
    if diagnosis.message_id not in _OF_CERTIFICATES or diagnosis.is_fatal:
        return False
    if name := _REQUIRED_NAME.search(diagnosis.log_line):
        return name[1] not in peer_hosts
    return "on client endpoint" in diagnosis.log_line


def _with_deleted_files(evidence: HostEvidence, installation: Installation) -> HostEvidence:
    try:
        require_intact_files(installation)
    except Problem as problem:
        if problem.id != "files-deleted":
            raise
        return replace(evidence, deleted_path=str(problem.facts["path"]))
    return evidence


def _is_down(installation: Installation) -> bool:
    """For a member whose client URL does not lead to it from here, such as one that serves only on loopback."""
    if installation.problem is not None or installation.running is not None:
        return False
    supervisor = supervisor_of(installation.host)
    return installation.service is not None or (supervisor.starts_stored_settings and not supervisor.state().running)


def _is_unreachable(installation: Installation) -> bool:
    return isinstance(installation.problem, HostUnreachable) and not installation.host.pod


def with_skipped_entries(session: ClusterSession, member: MemberFacts, visit: Visit) -> Visit:
    """etcd starts a new log beside an old db file if its WAL was deleted. It then serves reads, and applies nothing."""
    if member.health is Health.HEALTHY and visit.db_index > member.applied:
        with suppress(Problem):  # asked again, because it may have applied entries since its probe
            status = session.call(
                call_endpoint(
                    session.client, member.endpoint, lambda own: own.maintenance.status(timeout=session.timeout_s)
                )
            )
            if visit.db_index > max(status.raftIndex, status.raftAppliedIndex):
                stop = supervisor_of(visit.installation.host).stop_command()
                return replace(visit, evidence=replace(visit.evidence, skips_entries=True, stop_command=stop))
    return visit


def closed_peer_port(member: MemberFacts, own: Visit, others: Sequence[Visit]) -> Obstacle | None:
    """A peer port that the member's own host can connect to, and another member's host cannot."""
    urls = [url for url in member.peer_urls if url.startswith("http")]
    hosts = [visit.installation.host for visit in others if visit.evidence.access is HostAccess.EXAMINED]
    host = own.installation.host
    witness = next((other for other in hosts if other.ssh != host.ssh), None)
    if not urls or witness is None or host.pod or own.evidence.access is not HostAccess.EXAMINED:
        return None
    with suppress(Problem):
        if machine_of(host).can_connect(urls[0]) and not machine_of(witness).can_connect(urls[0]):
            facts = {"url": urls[0], "other": witness.place}
            command = "; ".join(end.command_from_here("iptables-save") for end in (host, witness))
            return Obstacle(id="peer-port", command=command, facts=facts)
    return None
