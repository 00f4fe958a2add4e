"""Examines the host of one member: how it is installed, why it does not run, and what its data is. Changes nothing.

`all_hosts.py` calls `HostExaminer.visit` for several members in parallel, after their API was probed (`member.health`).
A visit finds the member's installation (its unit, container or pod, with the settings), and then takes one path:

    no installation is confirmed   `_examine_unconfirmed`   why not
    the member serves              `_examine_serving`       faults that would only show later
    it does not                    `_examine_failing`       its log, its data, and causes outside the data

An `Obstacle` is such a cause, for example a full disk.
A line in a log may describe a cause that has been removed since. So an `Obstacle` is reported only if it is observed
now; otherwise the member counts as one that has failed, and starting it again shows more.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from balsad.balsadm.base.problem import DataOffVolume, OnlyOtherMembers, Problem, SettingsUnreadable
from balsad.balsadm.base.urls import urls_of
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import start_command
from balsad.balsadm.hosts.rejoining import forces_new_cluster
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.rounds import in_one_round
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.usage import find_embedded_server
from balsad.balsadm.hosts.wrong_keys import read_wrong_keys
from balsad.balsadm.survey.host_visits import obstacles
from balsad.balsadm.survey.host_visits.bootstrap import read_bootstrap
from balsad.balsadm.survey.host_visits.cause_search import CauseSearch
from balsad.balsadm.survey.host_visits.data_check import DATA_MESSAGES, DataCheck
from balsad.balsadm.survey.host_visits.failed_visits import evidence_of_failure, unknown_because
from balsad.balsadm.survey.host_visits.logged_errors import (
    is_about_client_certificate,
    with_logged_error,
    with_named_settings,
)
from balsad.balsadm.survey.host_visits.misplaced_data import find_misplaced_data
from balsad.balsadm.survey.host_visits.process_state import (
    has_live_process,
    is_known_to_be_stopped,
)
from balsad.balsadm.survey.host_visits.readers import failing_readers, serving_readers
from balsad.balsadm.survey.host_visits.rejected_clients import find_rejected_clients
from balsad.balsadm.survey.host_visits.restarts import find_restarts
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, diagnose_member
from balsad.balsadm.survey.member_files.remote_db import DbInUse, applied_index, read_db
from balsad.balsadm.survey.member_search.installation_search import find_installation, find_stopped_namesake
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.host import (
    DataState,
    HostAccess,
    HostEvidence,
    Obstacle,
)
from balsad.balsadm.texts import Texts


@dataclass(frozen=True, slots=True, kw_only=True)
class HostExaminer:
    texts: Texts
    depth: Depth
    facts: Facts
    """What the members' API has shown."""
    data_check: DataCheck

    def visit(self, member: Server, settings: Mapping[str, str], *, has_new_address: bool = False) -> Server:
        """Return the member with what its host shows. What could not be examined is part of that evidence."""
        installation = find_installation(member, settings, self.facts, has_new_address=has_new_address)
        member = replace(member, installation=installation)
        try:
            return self._examine(member, installation)
        except Problem as problem:
            return replace(member, host=evidence_of_failure(self.texts, installation.host, problem))

    @property
    def _peer_hosts(self) -> frozenset[str]:
        return frozenset(hostname_of(url) for member in self.facts.members for url in member.peer_urls)

    @property
    def _will_search_copies(self) -> bool:
        """Whether the survey will probably list the copies on each host. After a usual outage, it does not."""
        facts = self.facts
        all_serve = all(member.health.is_serving for member in facts.members)
        return facts.repair is None and (all_serve or not facts.has_quorum)

    def _examine(self, member: Server, installation: Installation) -> Server:
        if installation.distribution_service is not None:  # a distribution such as k3s runs etcd from its own unit
            installation = _with_embedded_server(installation)
            member = replace(member, installation=installation)
        elif installation.installer.owns_files:  # a distribution without a unit that could be examined
            return _unmanaged(member, installation)

        if installation.problem is not None:
            return self._examine_unconfirmed(member, installation, installation.problem)
        host, copies = installation.host, self._will_search_copies
        if _counts_as_serving(member, installation):
            with in_one_round([host], lambda _: serving_readers(installation, self.depth, searches_copies=copies)):
                return self._examine_serving(member, installation)
        readers = failing_readers(installation, member.health, self.depth, searches_copies=copies)
        with in_one_round([host], lambda _: readers):
            return self._examine_failing(member, installation)

    def _examine_unconfirmed(self, member: Server, installation: Installation, problem: Problem) -> Server:
        """Examine a host on which the member's installation was not found, or not confirmed."""
        host, diagnosis = installation.host, None
        if installation.server is not None and not member.health.is_serving:
            diagnosis = self._read_log(installation)
        elif not member.health.is_running and (namesake := find_stopped_namesake(member, installation)):
            diagnosis = self._read_log(namesake)  # the setting that has ended it may be the one that identifies it

        evidence = evidence_of_failure(self.texts, host, problem)
        lacks_settings = evidence.access is HostAccess.BLANK or isinstance(problem, OnlyOtherMembers)
        if isinstance(problem, DataOffVolume):  # also if it serves: its data ends with its container
            obstacle = Obstacle(id=problem.id, command=str(problem.facts["command"]), facts=problem.facts)
            evidence = replace(evidence, obstacle=obstacle)
        elif isinstance(problem, SettingsUnreadable) and not member.health.is_serving:
            obstacle = obstacles.setting_obstacle(evidence.reason, evidence.command)
            evidence = replace(evidence, obstacle=obstacle)
        elif member.health in (Health.STOPPED, Health.DOWN) and lacks_settings:
            # Its unit or its settings may have been removed, while its data is still there.
            evidence = replace(evidence, obstacle=obstacles.data_without_settings(member, host))
        return replace(member, host=evidence, diagnosis=diagnosis)

    def _examine_serving(self, member: Server, installation: Installation) -> Server:
        """Look for the faults that balsadm's own requests do not show: for other clients, or at the next start."""
        host = installation.host
        member = replace(member, host=replace(_read_settings_and_mounts(installation), is_running=True))
        if self.depth.is_thorough and installation.distribution_service is None:
            try:
                member = member.with_evidence(restarts=find_restarts(host))
                member = member.with_evidence(rejected_clients=find_rejected_clients(installation))
            except Problem as problem:
                member = member.with_evidence(unread_files=unknown_because(self.texts, problem))
        reads_files = self.depth.is_thorough and not host.pod and installation.server is not None
        if not reads_files:
            return member
        member = member.with_evidence(
            deleted_path=obstacles.deleted_file(installation),
            full_disk=obstacles.full_disk(host, obstacles.GROWTH_BYTES),
        )
        try:
            member = member.with_evidence(wrong_keys=read_wrong_keys(host))
            return member.with_evidence(db_index=read_db(host, applied_index))
        except DbInUse:  # a member that keeps writing its db file does not skip entries
            return member
        except Problem as problem:
            return member.with_evidence(unread_files=unknown_because(self.texts, problem))

    def _examine_failing(self, member: Server, installation: Installation) -> Server:
        """Read the member's settings and log and, unless they already explain the failure, its data."""
        host = installation.host
        if host.pod and self.depth is Depth.REPAIR:
            _wait_for_starting_container(host)
        diagnosis = self._read_log(installation)
        if diagnosis.error and not diagnosis.state:  # not even its supervisor could be asked
            raise Problem("host-failed", host=host.place, reason=diagnosis.error)
        is_retired = _is_retired(host)
        if is_retired:  # each start fails on balsadm's own blocking file, whatever etcd says about it
            diagnosis = replace(
                diagnosis, running=False, is_fatal=False, log_line="", message_id="", settings=(), setting_places=""
            )
        basics = replace(
            with_logged_error(_read_settings_and_mounts(installation), diagnosis, self._peer_hosts),
            is_running=has_live_process(member, installation, diagnosis),
            bootstrap=read_bootstrap(installation, self.texts),
            is_retired=is_retired,
        )

        is_unmounted = basics.obstacle is not None  # the only obstacle that `_read_settings_and_mounts` finds
        if is_unmounted:  # the files at the mount point are not the member's data
            return _with_log(member, basics, diagnosis)
        if not host.pod and (mark := read_wrong_keys(host)):
            # A repair has stopped it, because its keys failed the verification. Neither its log nor its data matter.
            return replace(member, host=replace(basics, wrong_keys=mark))
        evidence = self._find_cause(member, installation, basics, diagnosis.message_id)
        return _with_log(member, evidence, diagnosis)

    def _find_cause(
        self, member: Server, installation: Installation, basics: HostEvidence, message_id: str
    ) -> HostEvidence:
        """Check the data, and then look for an obstacle. Which obstacles matter depends on the state of the data."""
        if basics.is_running:
            with_data = self.data_check.check_running(basics, member, installation.host)
        else:
            with_data = self.data_check.check_stopped(basics, member, installation.host, message_id)
        if member.health is Health.HUNG and with_data.data is DataState.MISSING:  # its attempt has ended meanwhile
            with_data = replace(with_data, waits_without_data=True)
        misplaced = find_misplaced_data(self.data_check, member, installation, with_data)
        return CauseSearch(
            texts=self.texts,
            member=member,
            installation=installation,
            evidence=replace(with_data, misplaced_data=misplaced),
            message_id=message_id,
            has_quorum=self.facts.has_quorum,
        ).run()

    def _read_log(self, installation: Installation) -> MemberDiagnosis:
        """Read the member's last error. A client's bad certificate is no fault of the member, and is left out."""
        diagnosis = diagnose_member(installation.host, self.texts)
        if is_about_client_certificate(diagnosis, self._peer_hosts):
            return replace(diagnosis, log_line="", message_id="")
        return with_named_settings(diagnosis, installation.next_start, self.texts)


def _counts_as_serving(member: Server, installation: Installation) -> bool:
    """Whether the member is healthy, or seems to be behind a firewall and its host does not disprove that."""
    if member.health is Health.UNREACHABLE:
        return not is_known_to_be_stopped(installation)
    return member.health is Health.HEALTHY


def _with_log(member: Server, evidence: HostEvidence, diagnosis: MemberDiagnosis) -> Server:
    """Build the result. Beside another cause, a logged error about the data is dropped: its repair would not help."""
    has_other_cause = evidence.obstacle is not None or evidence.misplaced_data is not None
    if has_other_cause and diagnosis.message_id in (*DATA_MESSAGES, "data-dir-not-accessible"):
        diagnosis = replace(diagnosis, message_id="")
    is_explained = evidence.lacks_descriptors or evidence.rejected_source or evidence.configured_address is not None
    if is_explained and not diagnosis.is_fatal:  # its warnings are only symptoms, and their advice leads away
        diagnosis = replace(diagnosis, log_line="", message_id="")
    return replace(member, host=evidence, diagnosis=diagnosis)


def _is_retired(host: MemberHost) -> bool:
    with suppress(HostFailed):  # the check of its data reports a directory that cannot be read
        return read_records(host).retirement is not None
    return False


def _wait_for_starting_container(host: MemberHost) -> None:
    """Wait until a pod's container has crashed or lasted, so that its log shows the outcome."""
    supervisor_of(host).has_files_in_use()  # it blocks until that is known


# ---- the installation


def _with_embedded_server(installation: Installation) -> Installation:
    """Add the data directory and the process of the etcd that a distribution's unit runs."""
    host = installation.host_with_data()
    process = installation.running or find_embedded_server(machine_of(host), host.name, host.data_dir)
    return replace(installation, host=host, running=process, next_start=None)


def _unmanaged(member: Server, installation: Installation) -> Server:
    host, installer = installation.host, installation.installer
    evidence = HostEvidence(access=HostAccess.UNMANAGED, host=host.place, reason=installer.value)
    return replace(member, host=evidence, start=start_command(installer, host))


def _read_settings_and_mounts(installation: Installation) -> HostEvidence:
    """Begin the evidence for a confirmed installation: its settings, and whether its disk is mounted."""
    host, server = installation.host, installation.server
    evidence = HostEvidence(
        access=HostAccess.EXAMINED,
        host=host.place,
        is_pod=bool(host.pod),
        data_dir=host.data_dir,
        obstacle=obstacles.unmounted(installation),
        forces_new_cluster=forces_new_cluster(installation),
    )
    if server is None:
        return evidence
    peer_listen_urls = tuple(urls_of(server.flags, "listen-peer-urls"))
    return replace(evidence, installed_name=server.name, peer_listen_urls=peer_listen_urls)
