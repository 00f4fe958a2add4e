"""The steps that create a new cluster from one source: a surviving member's files, or a snapshot.

    STAGE     send the new db to all hosts, if the planner has made it
    STOP      stop all old members
    FETCH     for a survivor: if its log has grown since the plan, discard the new db and copy its files again
    APPLY     for a survivor, if there is no new db now: apply the whole log of that copy
    MAKE      likewise: make the new db, and a log for each member
    PLACE     move the old data aside, install the new data, and start the members
    COMPARE   wait until all serve; the goal then compares their keys with the source

The runner in engine/ executes `steps()`, and repeats an interrupted step. A step that returns a plan replaces
`self.plan`. These files in the journal's directory carry a survivor's data from step to step:

    its data dir -FETCH-> COPY -APPLY-> SNAPSHOT -MAKE-> NEW_DB, and an archive with each member's log

Usually the planner has already made the new db from unchanged files, and these three steps leave it as it is.
The members get new IDs, so an old member that was overlooked cannot join. Revisions continue far above the old ones.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.journal import END, Journal
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine import verification
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Step, StepState, facts_of
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.cluster_startup import await_new_cluster
from balsad.balsadm.operations.recover.kept_source import KeptSource
from balsad.balsadm.operations.recover.new_data import (
    NEW_DB,
)
from balsad.balsadm.operations.recover.rebuild_goal import RebuildGoal
from balsad.balsadm.operations.recover.rebuild_outcome import describe_outcome
from balsad.balsadm.operations.recover.rebuild_resumption import command_to_start_over, steps_to_repeat
from balsad.balsadm.operations.recover.source_conversion import SourceFile, make_data, with_applied_log
from balsad.balsadm.operations.recover.succession import start_timeline
from balsad.balsadm.operations.recover.survivor_copy import is_db_current, planned_first
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, choose, db_of, is_damage, survey
from balsad.balsadm.operations.recover.v2_data import (
    KEPT_V2,
)

SALVAGED: Final = "salvaged.db"


class NewCluster(Operation[ClusterPlan]):
    """Stops all old members, and starts the chosen ones on new data."""

    KIND = "rebuild"
    PLAN = ClusterPlan
    GOAL = RebuildGoal

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        super().__init__(cluster, journal)
        self._all_hosts = [HostWork(host, self.plan.stamp) for host in self.plan.hosts]
        self._joining = [host for host in self._all_hosts if host.name in self.plan.members]
        self._source = KeptSource(self)

    def intent(self) -> Intent:
        joined = tuple(KnownMember(name=work.name, peer_urls=work.host.peer_urls) for work in self._joining)
        return Intent(
            hosts=self.plan.hosts,
            joined=joined,
            installed=tuple(installation.host for installation in self.plan.relocation.installations),
            unforced=tuple(change.host.name for change in self.plan.relocation.unforced),
            data_version=self.plan.data_version,
            former_version=self.plan.former_version,
            is_new_cluster=True,
            left_behind=self.plan.gone,
        )

    @contextmanager
    def running(self) -> Iterator[None]:
        """Remove the new db only after the verification, because the goal compares the members with it."""
        try:
            yield
        finally:
            if END in self.journal.done and RebuildStep.COMPARE in self.journal.done:
                self.journal.discard(NEW_DB)

    def implied_goal(self) -> RebuildGoal:
        return RebuildGoal(wanted=self.plan.members)

    def displacement(self) -> Displacement | None:
        """Describe the old and the kept data to the data gate, which refuses to lose writes unannounced."""
        if RebuildStep.PLACE in self.journal.done:
            return None
        absent = tuple(member.name for member in self.plan.gone)
        return Displacement(
            hosts=self.plan.hosts,
            kept=self._source.describe,
            kept_keys=self._source.read_keys,
            absent=absent,
            stops_cluster=True,
            lost_v2=self._source.lost_v2_keys,
        )

    def outdated_steps(self) -> Sequence[str]:
        """On resuming, return the finished steps to repeat. Old members may have accepted writes meanwhile.

        Before STOP is done, that is STAGE. After it, with a survivor as the source and no data replaced yet, it is
        STOP to MAKE if a member runs or has more than COPY. `steps_to_repeat` also raises if resuming is unsafe.
        """
        return steps_to_repeat(self)

    def way_forward(self) -> list[str]:
        return [command_to_start_over(self)]

    def steps(self) -> list[Step]:
        plan = self.plan
        members = ", ".join(plan.members)
        places = ", ".join(dict.fromkeys(host.place for host in plan.hosts))
        steps = list(plan.relocation.steps_before_stop(self.journal))
        if plan.stages_first:
            steps.append(Step(RebuildStep.STAGE, self._stage, {"members": members}))
        steps.append(Step(RebuildStep.STOP, self._stop, {"hosts": places}))
        if plan.is_from_survivor:
            steps.append(Step(RebuildStep.FETCH, self._fetch, {"member": plan.source}))
            steps.append(Step(RebuildStep.APPLY, self._apply, {"member": plan.source}))
            steps.append(Step(RebuildStep.MAKE, self._make, {"members": members}))
        steps += plan.relocation.steps_after_stop(plan.stamp)
        steps.append(Step(RebuildStep.PLACE, self._place, starts=[work.host for work in self._joining]))
        steps.append(Step(RebuildStep.COMPARE, self._await_and_clean_up))
        return steps

    def outcome(self) -> Outcome:
        joined, name = [work.host for work in self._joining], self.runtime.session.connection.label
        return describe_outcome(self.plan, self.journal, self.cluster, joined, name)

    # ---- the steps

    def _stage(self) -> None:
        """Send the new db to the hosts while the members still run, to shorten the downtime."""
        reachable = on_all(self._joining, HostWork.can_stage)
        receivers = [work for work, can_stage in zip(self._joining, reachable, strict=True) if can_stage]
        self._send([work.host for work in receivers])
        on_all(receivers, lambda work: work.require_space(0))  # a disk may have filled up during the transfer
        displacement = self.displacement()
        assert displacement is not None
        self.runtime.data_gate.require_unchanged(displacement)  # the cluster may have come back during the transfer

    def _send(self, hosts: Sequence[MemberHost]) -> None:
        if self.plan.has_new_db:
            staging.ensure_staged(hosts, self.plan.stamp, self.journal.path(NEW_DB), self.plan.db_id)

    def _stop(self) -> None:
        on_all(self._all_hosts, HostWork.stop)

    def _fetch(self) -> ClusterPlan:
        """Copy the best survivor's data dir, unless the plan's copy is current. A log can grow until the stop."""
        plan, source = self.plan, self.plan.source
        if not plan.is_fixed:  # the operator has not named the source with --from
            logs = survey(self._all_hosts, self.journal.directory)
            # Raises if the planned source has become unreadable: another log may lack acknowledged writes.
            choose(logs, wanted=plan.source)
            source = choose(planned_first(logs, plan.source), cluster_id=plan.cluster_id).name
        if source == plan.source and is_db_current(plan, self.journal):
            return plan

        self.journal.discard(NEW_DB, SNAPSHOT, *map(archive_name, plan.members))
        on_all(self._joining, lambda work: staging.discard(work.host, plan.stamp))
        HostWork(plan.host_of(source), plan.stamp).fetch_data_dir(self.journal.path(COPY))
        # `has_new_db` is false from here on, so APPLY and MAKE no longer skip their work.
        return replace(plan.without_new_db(), source=source)

    def _apply(self) -> ClusterPlan:
        """Apply the whole log of the copy to a db file, unless the new db is already made."""
        if self.plan.has_new_db:
            return self.plan
        with self._ending_on_broken_source():
            tail = db_of(self.journal.path(COPY), self.journal.path("work"), self.journal.path(SNAPSHOT))
        return with_applied_log(self.plan, self.journal.directory, tail)

    def _make(self) -> ClusterPlan:
        """Make the members' data from that file, unless it is already made."""
        plan, snapshot = self.plan, self.journal.path(SNAPSHOT)
        if plan.has_new_db:
            return plan
        if not os.path.exists(snapshot):  # an interrupted run has used it up
            plan = self._apply()
        with self._ending_on_broken_source():
            return make_data(plan, SourceFile(snapshot, plan.source, is_from_member=True), self.journal.directory)

    @contextmanager
    def _ending_on_broken_source(self) -> Iterator[None]:
        """End the operation if the copy does not restore. Resuming would not help, and no data has been replaced."""
        try:
            yield
        except Problem as problem:
            if not is_damage(problem):
                raise
            raise self.fail(
                Problem("source-broken", member=self.plan.source, reason=problem.facts["reason"])
            ) from problem

    def _place(self) -> None:
        """Move the old data aside, install the new data, and start the members."""
        plan, displacement = self.plan, self.displacement()
        assert displacement is not None
        # STAGE may not have run, may have skipped a host, or may have sent a db that FETCH has discarded.
        are_ready = on_all(self._joining, HostWork.is_ready_for_staging)
        self._send([work.host for work, is_ready in zip(self._joining, are_ready, strict=True) if is_ready])
        verification.require_silent(self.cluster, plan.gone)  # the last moment at which there is only one cluster
        archives = {name: self.journal.path(archive_name(name)) for name in plan.members}
        # No member starts before all have their data: a StatefulSet creates a missing pod once the lower ones run.
        self.runtime.data_gate.set_aside(displacement, archives, self._start_timeline)
        # All at once: a service that counts as started only when it serves waits for the others.
        on_all(self._joining, lambda work: supervisor_of(work.host).start())

    def _start_timeline(self) -> None:
        """Record the new cluster in the backup targets, before continuous backup can connect to it."""
        if (plan := self.plan).origin is not None:
            start_timeline(self.runtime.session, self.runtime.output, plan.origin, plan.made_id, plan.revision)

    def _await_and_clean_up(self) -> ClusterPlan:
        """Wait until all members serve, clear the CORRUPT alarm, and delete work files. The goal compares the keys."""
        cluster = self.cluster
        members = await_new_cluster(cluster, self.plan)
        # The source has brought its alarms along. All members have its keys, so this one would only refuse every write.
        if cluster.has_alarm("CORRUPT"):  # recorded first, because a resumed run would no longer see it
            self.journal.write(RebuildStep.COMPARE, StepState.BEGUN, **facts_of(replace(self.plan, was_corrupt=True)))
        cluster.clear_alarm("CORRUPT")
        self.journal.discard(SNAPSHOT, SALVAGED, KEPT_V2, program.ARCHIVE, *map(archive_name, self.plan.members))
        return replace(self.plan, new_cluster_id=f"{members[0].cluster_id:x}")
