"""The operation that replaces a cluster by a new one with the data of one *source*: a surviving member, or a snapshot.

The planner makes its plan and, usually, the *new db*: the db file on which the cluster starts. The steps are:

    STAGE                send the new db to the hosts, while the old members still run
    STOP                 stop all old members
    FETCH, APPLY, MAKE   if the source can change: make the new db, if it is missing or outdated (final_data.py)
    PLACE                move all old data aside, install the new data, and start all members or one (route.py)
    JOIN                 if one has started alone: add the others while it serves (joining.py)
    COMPARE              wait until all serve; `RebuildGoal` then compares their keys with the source

`plan.relocation` adds steps around these if hosts need a program, certificates or other flags, as at new addresses.

The runner in engine/ calls the public methods, executes `steps()`, and repeats an interrupted step. A step that returns
a plan replaces `self.plan`. Old data is moved only through the runner's *data gate*, which compares it with the source,
and refuses to lose writes that the operator was not told about.

The members get new IDs, so an old member that was overlooked cannot join. Revisions continue far above the old ones.

The plan's `hosts` are all stopped, and its `joining_hosts` form the new cluster. Of those, the `founding_hosts` start
on the new db, and the `later_hosts` are added by JOIN. `gone` are old members that cannot be stopped. With
`lacks_root`, the data has authentication enabled and balsadm lacks the role root, so it cannot compare the keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any, Final

from balsad.balsadm.base.journal import END, Journal, OutdatedError
from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.writing.elections import Election
from balsad.balsadm.hosts.data_origin import RECORD_NAME
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.retirement import Retirement
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine import verification
from balsad.balsadm.operations.engine.cluster_record import record_new_cluster
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.elections import catch_up, open_elections
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.steps import Operation, Outcome, Step, StepState, facts_of
from balsad.balsadm.operations.member_data.archives import NEW_DB, NEW_PATCH
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.rebuild.refusals.gone_hosts import GoneHasWrites, refuse_writes_on_gone_hosts
from balsad.balsadm.operations.rebuild.result.goal import RebuildGoal
from balsad.balsadm.operations.rebuild.result.outcome import describe_outcome, serving_alone
from balsad.balsadm.operations.rebuild.root_access import require_serving_without_login
from balsad.balsadm.operations.rebuild.sources.ancestry import ANCESTRY
from balsad.balsadm.operations.rebuild.sources.interface import RebuildSource, Workspace
from balsad.balsadm.operations.rebuild.sources.kept_holders import HOLDERS, KeptHolders, require_kept_holders
from balsad.balsadm.operations.rebuild.sources.kinds import source_of
from balsad.balsadm.operations.rebuild.sources.survivor_logs import (
    SNAPSHOT,
)
from balsad.balsadm.operations.rebuild.sources.v2_data import KEPT_V2, supports_v2
from balsad.balsadm.operations.rebuild.steps.final_data import final_data_steps
from balsad.balsadm.operations.rebuild.steps.joining import LaterMembers, VoterWatch, commands_to_add
from balsad.balsadm.operations.rebuild.steps.resumption import command_to_start_over, steps_to_repeat
from balsad.balsadm.operations.rebuild.succession import start_timeline
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss
from balsad.errors import AuthFailedError, RequestError

SALVAGED: Final = "salvaged.db"
"""Beside the journal: the db file that `recover data` has made from damaged files."""


class NewCluster(Operation[ClusterPlan]):
    """Stops all old members, and starts the chosen ones on new data."""

    KIND = "rebuild"
    PLAN = ClusterPlan
    GOAL = RebuildGoal

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        super().__init__(cluster, journal)
        self._work = Workspace(cluster, journal)
        self._voter_watch = VoterWatch(self)
        self._was_placed = RebuildStep.PLACE in journal.done
        """Whether an earlier run has started the new cluster."""
        self._was_stopping = RebuildStep.STOP in journal.begun
        """Whether an earlier run has begun to stop the old members."""
        self._last_scopes: list[Election] = []
        """The keys of Patroni that the plan keeps, as they were just before the stop."""

    @property
    def _source(self) -> RebuildSource[Any]:
        return source_of(self.plan, self._work)

    @property
    def _founding(self) -> list[HostWork]:
        """The operations on each host that starts on the new db."""
        return [HostWork(host, self.plan.stamp) for host in self.plan.founding_hosts]

    def intent(self) -> Intent:
        """Declare what changes, so that the runner can lock those hosts and verify the result."""
        joined = tuple(KnownMember(name=host.name, peer_urls=host.peer_urls) for host in self.plan.joining_hosts)
        return Intent(
            hosts=self.plan.hosts,
            joined=joined,
            installed=tuple(installation.host for installation in self.plan.relocation.installations),
            unforced=tuple(change.host.name for change in self.plan.relocation.unforced),  # lose --force-new-cluster
            data_version=self.plan.data_version,
            former_version=self.plan.former_version,
            is_new_cluster=True,
            is_verified_on_hosts=self.plan.lacks_root,
            left_behind=self.plan.gone,
        )

    @contextmanager
    def running(self) -> Iterator[None]:
        """Surround the steps and the verification: end hopeless waits, and remove the new db after a success.

        It is removed only then, because the goal compares the members with it.
        """
        try:
            with self.cluster.watching(self._require_voters):
                yield
        finally:
            if END in self.journal.done and RebuildStep.COMPARE in self.journal.done:
                self.journal.discard(NEW_DB, NEW_PATCH)

    def _require_voters(self) -> None:
        """Once the new cluster has started, raise Problem if a voter has lost its host or data, or stays stopped."""
        if RebuildStep.PLACE in self.journal.done:
            self._voter_watch.require_voters()

    def implied_goal(self) -> RebuildGoal:
        return RebuildGoal(wanted=self.plan.members)

    def displacement(self) -> Displacement | None:
        """Return the data that is still to be moved aside; None once PLACE has done that."""
        return None if RebuildStep.PLACE in self.journal.done else self._data_to_replace()

    def _data_to_replace(self) -> Displacement:
        """Tell the data gate whose data is moved aside, and how to read the source that is kept instead."""
        absent = tuple(member.name for member in self.plan.gone)
        return Displacement(
            hosts=self.plan.hosts,
            kept=lambda hosts, positions: self._source.describe(hosts, positions),
            kept_keys=lambda _revision: self._source.read_keys(),
            differing_keys=lambda endpoint: self._source.read_differing_keys(endpoint),
            absent=absent,
            stops_cluster=True,
            reason=Retirement(rebuild=self.plan.record),
            lost_v2=self._lost_v2_keys,
        )

    def _lost_v2_keys(self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> list[V2Loss]:
        return self._source.lost_v2_keys(hosts, positions) if supports_v2(self.plan.former_version) else []

    def outdated_steps(self) -> Sequence[str]:
        """On resuming, return the finished steps to repeat. Old members may have accepted writes meanwhile."""
        if RebuildStep.PLACE not in self.journal.done:
            self._require_kept_holders()
        outdated = steps_to_repeat(self, self._source)
        if RebuildStep.PLACE not in self.journal.done | set(self.journal.begun):
            self._refuse_writes_on_gone_hosts()
        return outdated

    def _refuse_writes_on_gone_hosts(self) -> None:
        assert isinstance(self.goal, RebuildGoal)
        declared = [member for member in self.plan.gone if member.name in self.goal.gone]
        try:
            refuse_writes_on_gone_hosts(self.cluster, declared, self.plan.hosts, self.plan.old_cluster_id)
        except GoneHasWrites as problem:
            raise OutdatedError("gone-outdated", **problem.facts) from None

    def way_forward(self) -> list[Advice]:
        """Return the commands that lead to a healthy cluster if this rebuild is abandoned, the best first."""
        if self.plan.later_hosts and RebuildStep.PLACE in self.journal.done:  # the new cluster may have writes
            return [*commands_to_add(self), RECOVER]
        # PLACE was interrupted, so some hosts may have the new data and others the old.
        may_be_split = RebuildStep.PLACE in self.journal.begun and RebuildStep.PLACE not in self.journal.done
        return [command_to_start_over(self), *([RECOVER] if may_be_split else [])]

    def steps(self) -> list[Step]:
        plan = self.plan
        fields = {
            "members": ", ".join(host.name for host in plan.founding_hosts),
            "member": plan.survivor,
            "others": ", ".join(host.name for host in plan.later_hosts),
            "paths": ", ".join(sorted({host.data_dir for host in plan.hosts})),
        }
        places = ", ".join(dict.fromkeys(host.place for host in plan.hosts))
        steps = list(plan.relocation.steps_before_stop(self.journal))
        # A step's `text_id` replaces its usual text, unless it is empty. `fields` fill those texts.
        if plan.stages_first:
            text_id = self._source.stage_text_id
            steps.append(Step(RebuildStep.STAGE, self._stage, fields, text_id=text_id, is_listed=not text_id))
        steps.append(Step(RebuildStep.STOP, self._stop, {"hosts": places}))
        if self._source.can_change:  # a survivor may accept writes until it stops, unlike a file
            steps += final_data_steps(self, self._work)
        steps += plan.relocation.steps_after_stop(plan.stamp)
        # A resumed run starts these again if they have stopped: the founders, and those that JOIN has added.
        started = [*plan.founding_hosts, *map(plan.host_of, plan.added_ids)]
        text_id = "step.place-first" if plan.later_hosts else ""
        steps.append(Step(RebuildStep.PLACE, self._place, fields, text_id=text_id, starts=started))
        steps += plan.control_planes.restart_steps(plan.founding_hosts)
        if plan.later_hosts:
            steps.append(Step(RebuildStep.JOIN, self._join, fields))
        steps += plan.control_planes.restart_steps(plan.later_hosts)
        text_id = "step.await-all" if plan.lacks_root else self._source.compare_text_id
        steps.append(Step(RebuildStep.COMPARE, self._await_and_clean_up, text_id=text_id))
        return steps

    def outcome(self) -> Outcome:
        """Describe the result, after waiting for the Kubernetes control planes that were restarted, and Patroni."""
        outcome = describe_outcome(self._source, self.journal, self.cluster, self.runtime.session.connection.label)
        not_ready = self.plan.control_planes.await_ready(self.runtime.output, self.plan.joining_hosts)
        closed = open_elections(self.cluster, self.runtime.output) if self.plan.has_closed_election else []
        return replace(outcome, findings=(*outcome.findings, *not_ready, *closed))

    # ---- the steps

    def _stage(self) -> None:
        """Send the new db to the hosts while the members still run, to shorten the downtime."""
        receivers = list(filter(HostWork.can_stage, self._founding))  # the volume of a running pod cannot be reached
        self._source.stage([work.host for work in receivers])
        on_all(receivers, lambda work: work.require_space(0))  # a disk may have filled up during the transfer
        # The old cluster may have come back during the transfer, and accepted writes.
        self.runtime.data_gate.require_unchanged(self._data_to_replace())

    def _require_kept_holders(self) -> None:
        """Raise Problem if a lock that the restored data keeps has changed hands in the old cluster since the plan."""
        is_stopped = RebuildStep.STOP in self.journal.done
        require_kept_holders(
            self.cluster,
            self.journal,
            self.plan.written_cluster_id,
            is_stopped=is_stopped,
            may_be_stopped=is_stopped or self._was_stopping,
        )

    def _stop(self) -> None:
        """Announce the outage in the operation's lock, and stop all old members."""
        self._require_kept_holders()
        if not self._was_stopping and (kept := KeptHolders.load(self.journal)) is not None:
            self._last_scopes = kept.read_scopes(self.cluster)
        for host in self.plan.hosts:
            self.runtime.claim.restarting(host.name, outage=True)
        on_all([HostWork(host, self.plan.stamp) for host in self.plan.hosts], HostWork.stop)

    def _place(self) -> None:
        """Move the old data aside, install the new data, and start the members."""
        plan, founding = self.plan, self._founding
        if not plan.stages_first and self._work.applied is not None:  # the planner could not yet make the data
            self.runtime.output.add_result(*self._work.applied.cost)
        # STAGE may not have run, may have skipped a host, or may have sent a db that FETCH has discarded.
        are_ready = on_all(founding, HostWork.is_ready_for_staging)  # not if an interrupted run has moved its data
        self._source.ensure_staged([work.host for work, is_ready in zip(founding, are_ready, strict=True) if is_ready])
        # If the members that were declared lost serve again, the start would make a second cluster.
        verification.require_silent(self.cluster, plan.gone)
        archives = {work.name: self.journal.path(archive_name(work.name)) for work in founding}
        # No member starts before all have their data: a StatefulSet creates a missing pod once the lower ones run.
        self.runtime.data_gate.set_aside(self._data_to_replace(), archives, on_approval=self._start_timeline)
        # All at once: a service that counts as started only when it serves waits for the others.
        on_all(founding, lambda work: supervisor_of(work.host).start())

    def _start_timeline(self) -> None:
        """Record the new cluster in the backup targets, before continuous backup can connect to it."""
        if (plan := self.plan).origin is not None:
            start_timeline(
                self.runtime.session, self.runtime.output, plan.origin, plan.written_cluster_id, plan.revision
            )

    def _join(self) -> None:
        """Say that the first member serves, and add the others."""
        cluster, plan, runtime = self.cluster, self.plan, self.runtime
        endpoints = list(cluster.client.endpoints)
        members = self._await_serving(RebuildStep.JOIN, [plan.first_member])
        record_new_cluster(runtime.session, runtime.output.text, cluster, plan.written_cluster_id)
        is_alone = sum(not member.member.isLearner for member in members) == 1
        # A resumed run does not repeat the message.
        if is_alone and not self._was_placed and cluster.settled(cluster.accepts_writes):
            runtime.output.add_result(serving_alone(runtime.session.connection.label, plan.first_member))
        LaterMembers(self).join_all(self._require_voters)
        # Waiting for the first member has narrowed the client's endpoints. Add the earlier ones again.
        cluster.follow([*cluster.client.endpoints, *endpoints])

    def _await_serving(self, step: RebuildStep, names: Sequence[str]) -> list[MemberStatus]:
        """Wait until these members serve, and clear the CORRUPT alarm."""
        cluster = self.cluster
        members = await_new_cluster(cluster, self.plan, names)
        # The source has brought its alarms along. All members have its keys, so this one would only refuse every write.
        if cluster.has_alarm("CORRUPT"):  # recorded first, because a resumed run would no longer see it
            self.journal.write(step, StepState.BEGUN, **facts_of(replace(self.plan, was_corrupt=True)))
        cluster.clear_alarm("CORRUPT")
        catch_up(cluster, self._last_scopes)
        return members

    def _await_and_clean_up(self) -> ClusterPlan:
        """Wait until all members serve, and delete work files. The goal compares the keys."""
        if self.plan.lacks_root:
            require_serving_without_login(self.cluster, self.plan)
            cluster_id = self.plan.written_cluster_id
        else:
            cluster_id = f"{self._await_serving(RebuildStep.COMPARE, self.plan.members)[0].cluster_id:x}"
        archives = map(archive_name, self.plan.members)
        self.journal.discard(SNAPSHOT, SALVAGED, KEPT_V2, HOLDERS, ANCESTRY, RECORD_NAME, program.ARCHIVE, *archives)
        return replace(self.plan, reported_cluster_id=cluster_id)


def await_new_cluster(cluster: ClusterClient, plan: ClusterPlan, names: Sequence[str]) -> list[MemberStatus]:
    """Point `cluster` at the new members, and return them once those with these names have a leader. Raises Problem."""
    old_endpoints = list(cluster.client.endpoints)
    cluster.until("clients", lambda: _find_endpoints(cluster, plan, old_endpoints))
    return cluster.until("members", lambda: _members_if_all_serve(cluster, plan, names))


def _find_endpoints(cluster: ClusterClient, plan: ClusterPlan, old_endpoints: Sequence[str]) -> list[str] | None:
    """Point the client at the new cluster, and return its endpoints; None if no member responds yet.

    Members may have moved, and servers of the old cluster may still respond at the old addresses.
    """
    with suppress(RequestError):
        # A cluster with users accepts no request without a token, and could not issue one until now.
        cluster.run(cluster.client.connect())
    responses = cluster.memberships(cluster.client.endpoints)
    endpoints = [response.source for response in responses if plan.is_new_cluster(response.cluster_id)]
    if endpoints:
        cluster.follow(endpoints)
        return endpoints
    if (problem := cluster.credentials_problem()) is not None:
        raise Problem("restored-unverified", reason=problem.facts["reason"]) from problem
    # For the next attempt, ask the hosts at which client URLs their new processes listen.
    joining = [HostWork(plan.host_of(name), plan.stamp) for name in plan.members]
    served = [url for urls in on_all(joining, HostWork.serves_at) for url in urls]
    cluster.follow([*served, *old_endpoints])
    return None


def _members_if_all_serve(cluster: ClusterClient, plan: ClusterPlan, names: Sequence[str]) -> list[MemberStatus] | None:
    """Return the new cluster's members once all with these names have a leader; None until then."""
    try:
        cluster.run(cluster.client.connect())
    except AuthFailedError as error:  # The restored data has the passwords of its time.
        raise Problem("restored-unverified", reason=error.text) from error
    members = cluster.probe()
    with_leader = {member.name for member in members if member.status is not None and member.status.leader}
    if with_leader.issuperset(names) and plan.is_new_cluster(f"{members[0].cluster_id:x}"):
        return members
    return None
