"""Describes the source of a new cluster to the data gate, which compares each member's old data with it.

the source                               is read from
a snapshot, or salvaged data             its mark in the plan, and the new db
a survivor, before FETCH                 its host, because its log may still grow
a survivor, after FETCH                  the copy of its data dir beside the journal
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.key_sets import read_file_keys
from balsad.balsadm.history.v2_keys import read_v2
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.displaced_keys import read_source_keys
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.new_data import NEW_DB
from balsad.balsadm.operations.recover.survivors import COPY, choose
from balsad.balsadm.operations.recover.v2_data import V2Comparison, read_kept, supports_v2
from balsad.balsadm.survey.member_files.histories import has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition, read_copy, read_positions
from balsad.balsadm.survey.member_files.sampled_writes import look_up_in_file, look_up_on_host
from balsad.balsadm.survey.write_loss.kept_data import Kept, KeptLog
from balsad.balsadm.survey.write_loss.kept_evidence import examine_snapshot, with_samples
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.server.storage import DataDir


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

    def describe(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        """Return the data that survives, with the evidence of how each member's data relates to it."""
        plan = self._plan
        if not plan.is_from_survivor:
            return examine_snapshot(plan.mark, hosts, positions)
        if RebuildStep.FETCH in self._journal.done:
            db = DataDir(self._journal.path(COPY)).db
            return with_samples(
                KeptLog(self._copied_log()), hosts, positions, lambda sample: look_up_in_file(sample, db)
            )
        source = self._expected_source(positions)
        if any(log.cluster_id == source.cluster_id and log.end > source.end for log in positions):
            # While clients write, the log that was read last is the longest. Only what the source still lacks is lost.
            (again,) = read_positions([plan.host_of(source.name)], or_ask=self._cluster)
            source = again if again.has_log else source
        kept = KeptLog(source, follows_source=True, follows_newest=not plan.is_fixed)
        return with_samples(kept, hosts, positions, lambda sample: look_up_on_host(sample, plan.host_of(source.name)))

    def read_keys(self) -> KeySet:
        """Read all keys of the source."""
        plan = self._plan
        source_has_old_data = plan.is_from_survivor and RebuildStep.PLACE not in self._journal.begun
        if source_has_old_data and not self.is_db_current():
            return read_source_keys(self._cluster, plan.host_of(plan.source))
        # The new db has a raised revision, which would make it seem ahead of every member.
        return replace(read_file_keys(self._journal.path(NEW_DB)), revision=plan.mark.revision)

    def lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        """Return the members that have keys of the v2 API which the new cluster does not get."""
        plan, done = self._plan, self._journal.done
        if not supports_v2(plan.former_version):
            return []
        if not plan.is_from_survivor:
            return self._v2.losses(hosts, positions, read_kept(self._journal.directory), log=None)

        if RebuildStep.MAKE in done:
            source, kept = self._copied_log(), read_kept(self._journal.directory)
            is_whole_tree = plan.keeps_v2
        elif RebuildStep.FETCH in done:
            source, kept = self._copied_log(), read_v2(self._journal.path(COPY))
            is_whole_tree = kept.is_complete
        else:
            source = self._expected_source(positions)
            kept = self._v2.read(plan.host_of(source.name), source)
            is_whole_tree = kept.is_complete
        return self._v2.losses(hosts, positions, kept, log=source if is_whole_tree else None)

    def is_db_current(self) -> bool:
        """Whether the new db exists, and has everything that the surviving member has now."""
        plan = self._plan
        if not plan.has_new_db or not os.path.exists(self._journal.path(NEW_DB)):
            return False
        (log,) = read_positions([plan.host_of(plan.source)])
        copy = self._copied_log()
        if not log.has_log or log.end != copy.end or copy.end != plan.applied_log:
            return False
        return has_same_history(copy, log) and log.db_revision <= copy.revision

    def newer_logs(self, hosts: Sequence[MemberHost]) -> list[DataPosition]:
        """Return the logs on these hosts that could be the source, and have writes that the copy lacks."""
        if self._plan.is_fixed:
            hosts = [host for host in hosts if host.name == self._plan.source]
        copy = self._copied_log()
        logs = read_positions(hosts, or_ask=self._cluster)
        return [log for log in logs if log.cluster_id == copy.cluster_id and KeptLog(copy).lacks(log)]

    def _expected_source(self, positions: Sequence[DataPosition]) -> DataPosition:
        """Return the log that FETCH would take if all members stopped now."""
        plan = self._plan
        if plan.is_fixed:
            return choose(positions, wanted=plan.source)
        return choose(planned_first(positions, plan.source), cluster_id=plan.cluster_id)

    def _copied_log(self) -> DataPosition:
        return read_copy(self._plan.source, self._journal.path(COPY))


def planned_first(logs: Sequence[DataPosition], source: str) -> list[DataPosition]:
    """Order logs so that the planned source wins a tie. Only its data has been verified."""
    return sorted(logs, key=lambda log: log.name != source)
