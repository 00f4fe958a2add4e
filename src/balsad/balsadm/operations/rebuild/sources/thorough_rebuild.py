"""A survivor whose data dir is copied to this machine, where the new db is made.

    its data dir -fetch-> COPY -apply_log-> SNAPSHOT -make_data-> NEW_DB, and an archive with each member's log

The planner verifies the member by doing the first two:

    the copy                                 the member    the copy
    restores, and the files did not change   is accepted   is kept: the planner makes the new data from it
    restores, but the files changed          is accepted   is made again once the member has stopped
    fails, but its API sends a snapshot      is accepted   likewise: it runs, so the copy may just be inconsistent
    fails, and there is no valid snapshot    is rejected

A running pod is asked for a snapshot first, because opening its files needs the operator's confirmation.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.problem import DoesNotRestore, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.v2_keys import V2State, read_v2
from balsad.balsadm.history.opening.verifier import verify_source
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.operations.engine.displaced_keys import read_source_keys
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.sources.file import SourceFile, make_from_file
from balsad.balsadm.operations.rebuild.sources.interface import with_db_described
from balsad.balsadm.operations.rebuild.sources.survivor import SurvivorSource
from balsad.balsadm.operations.rebuild.sources.survivor_logs import COPY, SNAPSHOT, apply_whole_log
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.local_positions import read_copy
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_file
from balsad.client.messages import Member
from balsad.errors import RequestError
from balsad.server.storage.datadir import DataDir

_BACKUP: Final = "before.db"


class SurvivorDamagedError(Exception):
    """A member's files do not restore. Its text says why."""


class ThoroughRebuildSource(SurvivorSource):
    def prepare(self, found: DataPosition) -> bool:
        """Verify the member by its files or by its snapshot. Raises SurvivorDamagedError."""
        is_running_pod = found.is_reported
        # A pod's files are unchecked, and may not outlast the stop, so its snapshot is kept as a backup.
        keep_as = self._journal.path(_BACKUP) if is_running_pod else None
        if is_running_pod and self._verify_snapshot(found, keep_as):
            return True
        try:
            self._copy_and_restore()
        except SurvivorDamagedError:
            if not self._verify_snapshot(found, keep_as):
                raise
        return True

    def _copy_and_restore(self) -> None:
        """Copy the member's files, and apply their whole log. The result is kept only if they have not changed."""
        copy_dir = self._journal.path(COPY)
        fingerprint_before = placement.fingerprint(self.host)
        try:
            self.fetch()
            is_unchanged = placement.fingerprint(self.host) == fingerprint_before
            applied = self.apply_log()
        except Problem as problem:
            self._discard_copy()
            if not isinstance(problem, DoesNotRestore):
                raise
            raise SurvivorDamagedError(str(problem.facts["reason"]).replace(f"{copy_dir}/", "")) from problem

        plan = replace(applied, stages_first=True) if is_unchanged else self.plan
        self.plan = with_db_described(plan, self._journal.path(SNAPSHOT))
        if not is_unchanged:
            self._discard_copy()  # it may mix two states, without any damage that shows

    def _discard_copy(self) -> None:
        shutil.rmtree(self._journal.path(COPY), ignore_errors=True)
        self._journal.discard(SNAPSHOT)

    def _verify_snapshot(self, log: DataPosition, keep_as: str | None) -> bool:
        """Verify a snapshot from any of the member's URLs. Returns False if it does not run, or sends no valid one."""
        cluster = self._work.cluster
        member = next(member for member in self.plan.old_members if member.name == log.name)
        for url in member.client_urls:
            with suppress(RequestError, DoesNotRestore):  # after either failure, try the next URL
                status = cluster.at(url, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
                if status.header.cluster_id == log.cluster_id:
                    self._download_and_verify(MemberStatus(Member(name=log.name), endpoint=url, status=status), keep_as)
                    return True
        return False

    def _download_and_verify(self, sender: MemberStatus, keep_as: str | None) -> None:
        """Verify one snapshot. It is then moved to the path `keep_as`, or else deleted."""
        with tempfile.TemporaryDirectory(dir=self._journal.directory) as scratch:
            path = os.path.join(scratch, "db")
            save_snapshot(self._work.cluster, sender, path)
            verify_source(path, sender.name)
            self.plan = with_db_described(self.plan, path)
            if keep_as is not None:
                os.replace(path, keep_as)

    # ---- making the new data

    def fetch(self) -> ClusterPlan:
        HostWork(self.host, self.plan.stamp).fetch_data_dir(self._journal.path(COPY))
        return self.plan

    def apply_log(self) -> ClusterPlan:
        """Write SNAPSHOT with the whole log of the copy, including the entries above its commit index."""
        journal = self._journal
        uncommitted_entries = apply_whole_log(journal.path(COPY), journal.path("work"), journal.path(SNAPSHOT))
        return replace(self.plan, uncommitted_entries=uncommitted_entries, applied_log=self.copied_log().end)

    def make_data(self) -> ClusterPlan:
        db = self._journal.path(SNAPSHOT)
        if not os.path.exists(db):
            return self.plan  # its files are changing, so the steps copy them once it has stopped
        file = SourceFile(db, self.plan.survivor, self.way_back, is_from_member=True, may_exceed_quota=True)
        return make_from_file(self.plan, file, self._work)

    # ---- reading the copy

    def copied_log(self) -> DataPosition:
        return read_copy(self.plan.survivor, self._journal.path(COPY))

    def _look_up(self, sample: Sample) -> Sampled:
        return look_up_in_file(sample, DataDir(self._journal.path(COPY)).db)

    def _copied_v2_keys(self) -> tuple[V2State, bool]:
        if RebuildStep.MAKE in self._journal.done:
            return super()._copied_v2_keys()
        kept = read_v2(self._journal.path(COPY))
        return kept, kept.is_complete

    def read_keys(self) -> KeySet:
        """Read the new db, or the survivor's host if that db is missing or outdated."""
        # Once PLACE has begun, the survivor's host may already have the new cluster's data.
        if RebuildStep.PLACE not in self._journal.begun and not self.is_current():
            return read_source_keys(self._work.cluster, self.host)
        return super().read_keys()

    @property
    def remaining_copy(self) -> str:
        return self._journal.path(COPY)
