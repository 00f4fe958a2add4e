"""Describes the source of a new cluster to the data gate, which refuses to lose writes that the plan has not announced.

`NewCluster.displacement` hands the three public methods to the gate (engine/data_gate.py). The gate compares their
results with each member's old data: for the plan, before it moves that data aside, and after each interruption.

The source is a snapshot or a *survivor*, a member with intact data. A survivor's data moves during the operation: the
step FETCH copies it to this machine, MAKE turns the copy into the new db, and PLACE installs that on the hosts.

    stage      `describe` reads          `lost_v2_keys` reads
    SNAPSHOT   its summary in the plan   the v2 keys that were recorded with the new data
    ON_HOST    the survivor's host       the survivor's host
    COPIED     the local copy            the local copy
    MADE       the local copy            the v2 keys that were recorded with the new data

With a patch, the local copy has no db file. The survivor's own is read instead, also after it was moved aside.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum, auto

from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.key_sets import read_file_keys
from balsad.balsadm.history.v2_keys import read_v2
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.displaced_keys import read_source_keys
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.new_data import NEW_DB
from balsad.balsadm.operations.recover.survivor_copy import copied_log, is_db_current, planned_first
from balsad.balsadm.operations.recover.survivors import COPY, choose_survivor
from balsad.balsadm.operations.recover.v2_data import V2Comparison, read_kept, supports_v2
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_file, look_up_on_host
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.kept_evidence import with_samples
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.server.storage import DataDir


class _Stage(Enum):
    SNAPSHOT = auto()
    """The source is a snapshot or salvaged data. It never changes, so this is its only stage."""
    ON_HOST = auto()
    """The survivor may still run, and its log may grow."""
    COPIED = auto()
    """All members have stopped, and the survivor's data dir has been copied beside the journal."""
    MADE = auto()
    """The members' new data has been made from that copy."""


class KeptSource:
    """`positions` always describe the old data on `hosts`, in the same order. All methods raise Problem."""

    def __init__(self, operation: Operation[ClusterPlan]) -> None:
        self._operation = operation
        self._cluster = operation.cluster
        self._journal = operation.journal
        self._v2 = V2Comparison()

    @property
    def _plan(self) -> ClusterPlan:
        return self._operation.plan

    @property
    def _stage(self) -> _Stage:
        if not self._plan.is_from_survivor:
            return _Stage.SNAPSHOT
        if RebuildStep.FETCH not in self._journal.done:
            return _Stage.ON_HOST
        return _Stage.MADE if self._plan.is_patched or RebuildStep.MAKE in self._journal.done else _Stage.COPIED

    def describe(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        """Return the data that survives, with the evidence of how each member's data relates to it."""
        if self._stage is _Stage.SNAPSHOT:
            return KeptSnapshot(self._plan.mark, positions)
        if self._stage is _Stage.ON_HOST:
            return self._describe_on_host(hosts, positions)
        # `with_samples` looks up some of the members' writes in the source's db file.
        return with_samples(KeptLog(copied_log(self._plan, self._journal)), hosts, positions, self._look_up)

    def _look_up(self, sample: Sample) -> Sampled:
        plan = self._plan
        if not plan.is_patched:
            return look_up_in_file(sample, DataDir(self._journal.path(COPY)).db)
        host = plan.host_of(plan.survivor)
        is_aside = supervisor_of(host).is_moved_aside(plan.stamp)
        return look_up_on_host(sample, host, f"{HostWork(host, plan.stamp).old_data_dir}/snap/db" if is_aside else "")

    def _describe_on_host(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        """Describe a survivor that may still run. Its later writes are kept too, because FETCH follows the stop."""
        plan, source = self._plan, self._expected_source(positions)
        host = plan.host_of(source.name)
        if any(log.cluster_id == source.cluster_id and log.end > source.end for log in positions):
            # While clients write, the source may be read at index 100, and another member just after it at 103.
            # The source is read again, so that 101 to 103 are not reported as lost.
            (reread,) = read_positions([host], or_ask=self._cluster)
            source = reread if reread.has_log else source
        # Until the stop, the kept data grows with the source and, without --from, with any log that overtakes it.
        kept = KeptLog(source, follows_source=True, follows_newest=not plan.is_survivor_named)
        return with_samples(kept, hosts, positions, lambda sample: look_up_on_host(sample, host))

    def read_keys(self) -> KeySet:
        """Read all keys of the source: from the new db, or from the survivor's host if that db is missing or outdated.

        The stage does not show which, because the planner may make the db early, and a member may be restarted later.
        """
        plan = self._plan
        if plan.is_patched:  # the survivor's data is replaced last, after that of all members that are compared with it
            return read_source_keys(self._cluster, plan.host_of(plan.survivor))
        # Once PLACE has begun, the survivor's host may already have the new cluster's data.
        source_has_old_data = plan.is_from_survivor and RebuildStep.PLACE not in self._journal.begun
        if source_has_old_data and not is_db_current(plan, self._journal):
            return read_source_keys(self._cluster, plan.host_of(plan.survivor))
        # The new db has a raised revision, which would make it seem ahead of every member.
        return replace(read_file_keys(self._journal.path(NEW_DB)), revision=plan.mark.revision)

    def lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        """Return the members that have keys of the v2 API which the new cluster does not get."""
        plan, stage = self._plan, self._stage
        if not supports_v2(plan.former_version):
            return []
        if stage is _Stage.SNAPSHOT:
            return self._v2.losses(hosts, positions, read_kept(self._journal.directory), source_log=None)

        if stage is _Stage.MADE:
            source, kept = copied_log(plan, self._journal), read_kept(self._journal.directory)
            keeps_all = plan.keeps_all_v2_keys
        elif stage is _Stage.COPIED:
            source, kept = copied_log(plan, self._journal), read_v2(self._journal.path(COPY))
            keeps_all = kept.is_complete
        else:
            source = self._expected_source(positions)
            is_recorded = plan.has_new_db and (source.name, source.end) == (plan.survivor, plan.applied_log)
            if is_recorded and plan.keeps_all_v2_keys:  # saves a second search of its whole log
                kept = read_kept(self._journal.directory)
            else:
                kept = self._v2.read(plan.host_of(source.name), source)
            keeps_all = kept.is_complete
        # If all v2 keys of the source are kept, the members whose logs are behind its own need no comparison.
        return self._v2.losses(hosts, positions, kept, source_log=source if keeps_all else None)

    def _expected_source(self, positions: Sequence[DataPosition]) -> DataPosition:
        """Return the log that FETCH would take if all members stopped now."""
        plan = self._plan
        if plan.is_survivor_named:  # the operator has named the source with --from
            return choose_survivor(positions, wanted=plan.survivor)
        return choose_survivor(planned_first(positions, plan.survivor), cluster_id=plan.old_cluster_id)
