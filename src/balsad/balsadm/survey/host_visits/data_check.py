"""Determines whether a member's files are present, intact and its own. All methods raise Problem.

`examiner.py` calls `check_stopped` or `check_running` for a member that does not serve. Only `doctor` and repairs
read the files (`depth.is_thorough`). The result is `HostEvidence.data`:

    MISSING    the data directory is empty
    DAMAGED    the WAL or the db file is unreadable or absent, or etcd has logged that it is
    OUTDATED   the files are those of another member (`data_of`), of another cluster, or of a removed member
    PRESENT    none of these
    UNKNOWN    the files were not read, or a running member is writing them
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.identity import Occupant, ServerId, identify
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.statefulset.bitnami import wrong_id_file
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.host_visits import obstacles
from balsad.balsadm.survey.host_visits.failed_visits import unknown_because
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.readings.cluster import (
    Server,
)
from balsad.balsadm.survey.readings.host import (
    DataState,
    HostEvidence,
)

# The IDs of etcd's log messages, from `survey/logs/etcd_messages.py`.
_DAMAGE_MESSAGES: Final = frozenset(
    {"log-lost", "log-broken", "log-missing", "database-broken", "database-missing", "membership-broken"}
)
_OUTDATED_MESSAGES: Final = frozenset({"member-removed", "data-inconsistent", "foreign-history"})
_NO_DATA_MESSAGE: Final = "already-bootstrapped"
DATA_MESSAGES: Final = _DAMAGE_MESSAGES | _OUTDATED_MESSAGES | {_NO_DATA_MESSAGE}


@dataclass(frozen=True, slots=True, kw_only=True)
class DataCheck:
    """Each method returns the evidence so far, with what the files show."""

    output: Reporter
    depth: Depth
    cluster_id: int
    """The cluster that the files should belong to, as in `ServerId`."""
    has_quorum: bool

    def check_stopped(self, evidence: HostEvidence, member: Server, host: MemberHost, message_id: str) -> HostEvidence:
        """Check a member without a process. `message_id` is the last error that it has logged."""
        if not host.pod:
            try:
                evidence = self._read_files(evidence, member, host)
            except HostFailed as problem:  # its log or its host may still show the cause, and it may still start
                return self._with_unread_files(evidence, _presence(host), problem)
            except PermissionMissing as problem:
                if obstacles.foreign_owner(host, message_id) is None:
                    raise  # only balsadm lacks the permission, so the operator is asked for access
                return self._with_unread_files(evidence, DataState.PRESENT, problem)
            if evidence.data in (DataState.MISSING, DataState.DAMAGED) and evidence.revision is None:
                # There is no readable db file, so `data-dir` may point to the wrong place.
                evidence = replace(evidence, other_data_dir=obstacles.data_nearby(host))
        elif self.depth is Depth.REPAIR:  # only `recover` may start a helper pod
            try:
                evidence = self._read_volume(evidence, member, host)
            except FilesInUse:  # Kubernetes has started it meanwhile
                return replace(evidence, is_running=True)
        if evidence.obstacle is not None:  # the pod's user cannot read the files, which explains any logged error
            return evidence
        return self._with_logged_damage(evidence, message_id)

    def check_running(self, evidence: HostEvidence, member: Server, host: MemberHost) -> HostEvidence:
        """Check a member that has a process but does not serve. Files that are being written may only seem damaged."""
        is_explained = member.health in (Health.FOREIGN, Health.CORRUPT)  # its API already shows wrong data
        if member.health is Health.HUNG and not host.pod:
            with suppress(Problem):  # it then counts as hung
                evidence = replace(evidence, waits_without_data=_presence(host) is DataState.MISSING)
        if is_explained or not self.depth.is_thorough or host.pod:
            return evidence
        try:
            with_files = self._read_files(evidence, member, host)
        except Problem as problem:
            return self._with_unread_files(evidence, evidence.data, problem)

        if with_files.data_of:  # with another server's data, it never follows the leader
            return replace(with_files, data=DataState.OUTDATED)
        if self._is_stuck_without_wal(with_files, member):
            return with_files
        # Keep the revision and the index, but no verdict: the files may have changed while they were read.
        return replace(with_files, data=DataState.UNKNOWN, lacks_log=False, reason=evidence.reason)

    def _with_unread_files(self, evidence: HostEvidence, data: DataState, problem: Problem) -> HostEvidence:
        return replace(evidence, data=data, unread_files=unknown_because(self.output.text, problem))

    def _is_stuck_without_wal(self, evidence: HostEvidence, member: Server) -> bool:
        """Whether a process without a WAL cannot get one. It tries to join, which needs a quorum and no old keys."""
        if not evidence.lacks_log or member.responds:
            return False
        has_old_keys = evidence.revision is not None and not evidence.has_empty_store
        return has_old_keys or not self.has_quorum

    def _read_volume(self, evidence: HostEvidence, member: Server, host: MemberHost) -> HostEvidence:
        """Read a pod's files through a helper pod."""
        self.output.add_note("pods.reads-volume", pod=host.pod)
        if obstacle := obstacles.denied_in_pod(host):
            return replace(evidence, data=DataState.PRESENT, obstacle=obstacle)
        evidence = self._read_files(evidence, member, host)
        # A replacement corrects Bitnami's ID file, but needs a quorum. Without one, the data may be the best there is.
        if evidence.data is DataState.PRESENT and self.has_quorum and (path := wrong_id_file(host, member.id)):
            return replace(evidence, data=DataState.OUTDATED, reason=self.output.text("evidence.id-file", path=path))
        return evidence

    def _with_logged_damage(self, evidence: HostEvidence, message_id: str) -> HostEvidence:
        """Believe etcd's own error if the files show no fault. It reads more of them than a survey does."""
        if evidence.data not in (DataState.PRESENT, DataState.UNKNOWN):
            return evidence
        if message_id in _DAMAGE_MESSAGES:
            return replace(evidence, data=DataState.DAMAGED, reason=self.output.text(f"means.{message_id}"))
        if message_id in _OUTDATED_MESSAGES:
            return replace(evidence, data=DataState.OUTDATED, reason=self.output.text(f"means.{message_id}"))
        if message_id == _NO_DATA_MESSAGE and evidence.data is DataState.UNKNOWN:
            return replace(evidence, data=DataState.MISSING)
        return evidence

    def _read_files(self, evidence: HostEvidence, member: Server, host: MemberHost) -> HostEvidence:
        """Read the WAL and the db file, which takes seconds. A quick survey only tests that they exist."""
        if not self.depth.is_thorough:
            return replace(evidence, data=_presence(host))
        try:
            (position,) = read_positions([host])
        except OSError as error:  # this machine has no space for a copy of the WAL
            return replace(evidence, data=_presence(host), unread_files=Unknown(str(error)))
        evidence = self.judge_files(evidence, member, position)
        if evidence.data_of:
            evidence = replace(evidence, stop_command=supervisor_of(host).stop_command())
        return evidence

    def judge_files(self, evidence: HostEvidence, member: Server, position: DataPosition) -> HostEvidence:
        """Decide whose files these are, and then whether they are intact. Contacts no host."""
        owner_id, cluster_id = f"{position.member_id:x}", f"{position.cluster_id:x}"
        evidence = replace(
            evidence,
            data=DataState.PRESENT,
            position=position,
            revision=position.db_revision or None,  # `DataPosition` has 0 for what it could not read
            log_index=position.index or None,
            has_served=any(listed.id == owner_id and listed.client_urls for listed in position.members),
        )
        if not position.has_files:
            return replace(evidence, data=DataState.MISSING, lacks_log=position.is_leftover)

        # The owner comes first: a copy of a running member's directory is often damaged too.
        expected = ServerId(self.cluster_id, int(member.id, 16))
        occupant = identify(ServerId(position.cluster_id, position.member_id), expected)
        if occupant in (Occupant.OTHER_MEMBER, Occupant.OTHER_CLUSTER):
            reason = self.output.text("evidence.other-identity", cluster=cluster_id, member=owner_id)
            evidence = replace(evidence, data=DataState.OUTDATED, reason=reason, data_of=owner_id)
        if occupant is Occupant.OTHER_CLUSTER:
            evidence = replace(evidence, other_cluster_id=cluster_id)

        damage = self._find_damage(position)
        runs_on_foreign_data = bool(evidence.data_of) and evidence.is_running  # files in use may only seem damaged
        if damage is None or runs_on_foreign_data:
            return evidence
        return replace(
            evidence, data=DataState.DAMAGED, reason=damage, lacks_log=placement.lacks_log(position.fingerprint)
        )

    def _find_damage(self, position: DataPosition) -> str | None:
        """Say why a member could not start with these files."""
        if reason := position.reason or position.db_reason:
            return reason
        if not position.db_revision:
            return self.output.text("evidence.no-database")
        if position.is_log_truncated:
            return self.output.text("evidence.log-truncated", index=position.index, applied=position.db_index)
        return None


def _presence(host: MemberHost) -> DataState:
    """Test whether there is data. Only a db file without a WAL is opened, because it may be blank."""
    files = placement.fingerprint(host)
    if placement.lacks_log(files):
        with suppress(Problem, OSError):
            return DataState.PRESENT if read_positions([host])[0].has_files else DataState.MISSING
    return DataState.PRESENT if files else DataState.MISSING
