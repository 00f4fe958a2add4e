"""What the two kinds of *survivor* share. A survivor is a member whose intact data is the source.

    its data dir -> COPY, beside the journal -> NEW_DB or NEW_PATCH

Either can become outdated: members run until the operation stops them, and may be started after an interruption. So
until the step FETCH is done, the data gate gets a description of the member's host, and then one of the copy.
"""

from __future__ import annotations

import os
from abc import abstractmethod
from collections.abc import Sequence

from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.sources.interface import RebuildSource
from balsad.balsadm.operations.rebuild.sources.present_auth import UserSearch
from balsad.balsadm.operations.rebuild.sources.survivor_logs import COPY, choose_survivor
from balsad.balsadm.operations.rebuild.sources.v2_data import read_kept
from balsad.balsadm.operations.rebuild.sources.way_back import WayBack
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Sampled, may_share_history
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_on_host
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.kept_evidence import with_samples
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss


class SurvivorSource(RebuildSource[DataPosition]):
    """`RebuildSource` in interface.py describes the methods that it overrides."""

    can_change = True
    stage_text_id = "step.stage-survivor"

    @property
    def host(self) -> MemberHost:
        return self.plan.host_of(self.plan.survivor)

    @property
    def way_back(self) -> WayBack | None:
        """None if the member's data has every acknowledged write."""
        if (gap := self.plan.possible_gap) is None:
            return None
        cluster = self._work.cluster
        users = UserSearch(self.plan.hosts, BackupSettings(cluster.session, {}), is_from_member=True)
        return WayBack(
            time_s=gap.since_s,
            cluster=cluster if gap.is_present_served else None,
            users=users if gap.may_lack_users else None,
            restores_leases=gap.restores_leases,
        )

    # ---- what the two kinds do differently

    @abstractmethod
    def fetch(self) -> ClusterPlan | None:
        """Read the stopped member's data, and return the updated plan; None if another kind must be used."""

    @abstractmethod
    def copied_log(self) -> DataPosition:
        """The position of the member's files when they were read."""

    @abstractmethod
    def _look_up(self, sample: Sample) -> Sampled:
        """Look up some writes of another member in the source's db file, after FETCH."""

    def _copied_v2_keys(self) -> tuple[V2State, bool]:
        """After FETCH: the v2 keys that the new cluster gets, and whether they are all of the source's."""
        return read_kept(self._journal.directory), self.plan.keeps_all_v2_keys

    # ---- whether the new data is still current

    def newest_member(self) -> str:
        """Return the member in --from, or else the one with the newest log, now that no log can grow any more."""
        plan = self.plan
        if plan.is_survivor_named:
            return plan.survivor
        logs = read_positions(plan.hosts, self._journal.directory)
        # Raises if the planned survivor has become unreadable: another log may lack acknowledged writes.
        choose_survivor(logs, wanted=plan.survivor)
        return self._expected_source(logs).name

    def is_current(self) -> bool:
        """Whether the new db exists, and has everything that the member has now."""
        if not self.plan.has_new_db or not os.path.exists(self._journal.path(self.work_file)):
            return False
        (log,) = read_positions([self.host])
        copy = self.copied_log()
        if copy.end != self.plan.applied_log:
            return False  # the db was made from an earlier copy
        if not log.has_log or log.end != copy.end:
            return False  # the member has run since the copy, or its log can no longer rule that out
        # Equal ends do not prove equal data: the log or the db file may have been replaced.
        return may_share_history(copy, log) and log.db_revision <= copy.revision

    def newer_logs(self, hosts: Sequence[MemberHost]) -> list[DataPosition]:
        """A member without a readable log cannot be the source. If its db is ahead, the data gate states that loss."""
        if self.plan.is_survivor_named:  # the operator has named the source with --from
            hosts = [host for host in hosts if host.name == self.plan.survivor]
        copy = self.copied_log()
        logs = read_positions(hosts, or_ask=self._work.cluster)
        return [log for log in logs if log.cluster_id == copy.cluster_id and KeptLog(copy).lacks(log)]

    def _find_lost_copy(self) -> str:
        path = self._journal.path(COPY)
        try:
            copy = self.copied_log()
        except (FileNotFoundError, ValueError):
            return path
        # An earlier release has not recorded the applied log.
        return "" if copy.has_log and self.plan.applied_log in (copy.end, (0, 0)) else path

    # ---- for the data gate

    def describe(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        if RebuildStep.FETCH not in self._journal.done:
            return self._describe_on_host(hosts, positions)
        return with_samples(KeptLog(self.copied_log()), hosts, positions, self._look_up)

    def _describe_on_host(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> Kept:
        """Describe a survivor that may still run. Its later writes are kept too, because FETCH follows the stop."""
        plan, source = self.plan, self._expected_source(positions)
        host = plan.host_of(source.name)
        if any(log.cluster_id == source.cluster_id and log.end > source.end for log in positions):
            # While clients write, the source may be read at index 100, and another member just after it at 103.
            # The source is read again, so that 101 to 103 are not reported as lost.
            (reread,) = read_positions([host], or_ask=self._work.cluster)
            source = reread if reread.has_log else source
        # Until the stop, the kept data grows with the source and, without --from, with any log that overtakes it.
        kept = KeptLog(source, follows_source=True, follows_newest=not plan.is_survivor_named)
        return with_samples(kept, hosts, positions, lambda sample: look_up_on_host(sample, host))

    def lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        plan, v2 = self.plan, self._work.v2
        if RebuildStep.FETCH in self._journal.done:
            source = self.copied_log()
            kept, keeps_all = self._copied_v2_keys()
        else:
            source = self._expected_source(positions)
            is_recorded = plan.has_new_db and (source.name, source.end) == (plan.survivor, plan.applied_log)
            if is_recorded and plan.keeps_all_v2_keys:  # saves a second search of its whole log
                kept = read_kept(self._journal.directory)
            else:
                kept = v2.read(plan.host_of(source.name), source)
            keeps_all = kept.is_complete
        # If all v2 keys of the source are kept, the members whose logs are behind its own need no comparison.
        return v2.losses(hosts, positions, kept, source_log=source if keeps_all else None)

    def _expected_source(self, positions: Sequence[DataPosition]) -> DataPosition:
        """Return the log that FETCH would take if all members stopped now."""
        plan = self.plan
        if plan.is_survivor_named:  # the operator has named the source with --from
            return choose_survivor(positions, wanted=plan.survivor)
        # The planned source wins a tie, because only its data has been verified.
        planned_first = sorted(positions, key=lambda log: log.name != plan.survivor)
        return choose_survivor(planned_first, cluster_id=plan.old_cluster_id)
