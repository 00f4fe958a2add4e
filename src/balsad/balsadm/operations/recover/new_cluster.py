"""One new cluster out of one source: the files of the most advanced survivor, or a snapshot.

    planning     verify the source -> one db for all members, and a log for each, with a new token
    steps        send the db to all hosts -> stop all -> old data aside, new data there, start
                 -> all members have the keys of the source

A survivor's data is copied while planning, and its whole log is applied. If a log has grown by the time all members
have stopped, the data is copied, made and sent again.

The new token gives the members new IDs, so a forgotten old member cannot join. Revisions continue far above the old
ones.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.journal import END, Journal, OutdatedError
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine import verification
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.steps import COMMAND_LINE, Operation, Outcome, Step, StepState
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, make_data, with_applied_log
from balsad.balsadm.operations.recover.kept_source import KeptSource, planned_first
from balsad.balsadm.operations.recover.new_data import (
    NEW_DB,
)
from balsad.balsadm.operations.recover.rebuild_goal import RebuildGoal
from balsad.balsadm.operations.recover.succession import start_timeline
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, choose, db_of, survey
from balsad.balsadm.operations.recover.v2_data import (
    KEPT_V2,
)
from balsad.balsadm.texts import Note
from balsad.errors import AuthFailedError, RequestError

SALVAGED: Final = "salvaged.db"
_NEWEST: Final = "newest_member"
"""The journal fact with the member that has acknowledged writes after the source was copied."""


class NewCluster(Operation[ClusterPlan]):
    """Stops all old members, and starts the chosen ones on new data."""

    KIND = "rebuild"
    PLAN = ClusterPlan
    GOAL = RebuildGoal

    def __init__(self, cluster: ClusterClient, journal: Journal) -> None:
        super().__init__(cluster, journal)
        self._stopped = [HostWork(host, self.plan.stamp) for host in self.plan.hosts]
        self._joining = [host for host in self._stopped if host.name in self.plan.members]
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
            if END in self.journal.done and "compare-all" in self.journal.done:
                self.journal.discard(NEW_DB)

    def implied_goal(self) -> RebuildGoal:
        return RebuildGoal(wanted=self.plan.members)

    def displacement(self) -> Displacement | None:
        if "place-all" in self.journal.done:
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
        """Return the steps to repeat. Members that were started on their old data may have acknowledged more writes."""
        plan, done = self.plan, self.journal.done
        verification.require_silent(self.cluster, plan.gone)
        if "stop-all" not in done:
            # The staged files are checked again while the members still run.
            return ("stage-all",) if "stage-all" in done else ()
        if not plan.is_from_survivor or "place-all" in done:
            return ()

        with_old_data = [host for host in plan.hosts if not supervisor_of(host).is_moved_aside(plan.stamp)]
        newer = self._source.newer_logs(with_old_data) if "fetch-source" in done else []
        if len(with_old_data) == len(plan.hosts):
            # No data was replaced yet, so the source can be copied again.
            is_outdated = bool(newer) or any(supervisor_of(host).pid() for host in with_old_data)
            return ("make-all", "apply-log", "fetch-source", "stop-all") if is_outdated else ()

        # Some members have the new data already. If the others have more, only a new rebuild can keep that.
        names = [host.name for host in with_old_data]
        verification.require_silent(self.cluster, [member for member in plan.known if member.name in names])
        if newer:
            self.journal.write("place-all", StepState.BEGUN, **{_NEWEST: choose(newer).name})
            raise OutdatedError("copy-outdated", members=", ".join(position.name for position in newer))
        return ()

    def way_forward(self) -> list[str]:
        """Return the command that starts over, with the source named if data has been replaced.

        The source may have the new cluster's ID by then, so that a member with an older log would be chosen.
        """
        plan, facts = self.plan, self.journal.facts
        chooses_source = plan.is_from_survivor and not plan.is_fixed
        if chooses_source and "place-all" in self.journal.begun and COMMAND_LINE in facts:
            source = facts.get(_NEWEST, plan.source)
            return [f"{self.command_line} {command_line(f'--from={source}')}"]
        return super().way_forward()

    def steps(self) -> list[Step]:
        plan = self.plan
        members = ", ".join(plan.members)
        places = ", ".join(dict.fromkeys(host.place for host in plan.hosts))
        steps = list(plan.relocation.steps_before_stop(self.journal))
        if plan.stages_first:
            steps.append(Step("stage-all", self._stage, {"members": members}))
        steps.append(Step("stop-all", self._stop, {"hosts": places}))
        if plan.is_from_survivor:
            steps.append(Step("fetch-source", self._fetch, {"member": plan.source}))
            steps.append(Step("apply-log", self._apply, {"member": plan.source}))
            steps.append(Step("make-all", self._make, {"members": members}))
        steps += plan.relocation.steps_after_stop(plan.stamp)
        steps.append(Step("place-all", self._place, starts=[work.host for work in self._joining]))
        steps.append(Step("compare-all", self._compare))
        return steps

    def outcome(self) -> Outcome:
        plan = self.plan
        result: dict[str, Any] = {"revision": plan.revision, "members": plan.members, "cluster_id": plan.new_cluster_id}
        sentences, findings = [], []
        if plan.tail is not None:
            result |= {"source": plan.source, "tail": plan.tail}
            sentences.append(Note("rebuild.tail", {"member": plan.source, "count": plan.tail}))
        if plan.has_v2_keys and plan.is_from_survivor:
            copy = {"path": self.journal.path(COPY)}
            findings.append(Finding(id="v2-left", severity="info", about=plan.source, remedy="", facts=copy))
        if plan.was_corrupt:
            findings.append(Finding(id="source-was-corrupt", remedy="balsadm diff --from backup:latest"))
        is_full = not self.cluster.accepts_writes()
        if is_full:
            findings.append(Finding(id="restored-over-quota", severity="error", remedy="balsadm recover space"))
        misconfigured = plan.relocation.misconfigured([work.host for work in self._joining])
        findings += misconfigured
        text_id = "rebuild.misconfigured" if misconfigured else "rebuild.done"
        name = self.runtime.session.connection.label
        places = {"name": name, "revision": plan.revision, "aside": f"member.{plan.stamp}"}
        return Outcome(
            result=result,
            sentences=(*sentences, Note(text_id, places)),
            findings=tuple(findings),
            cluster_id=plan.new_cluster_id or plan.made_id,
            known=(*plan.known, *plan.relocation.former),
        )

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
        if self.plan.db_id:
            staging.ensure_staged(hosts, self.plan.stamp, self.journal.path(NEW_DB), self.plan.db_id)

    def _stop(self) -> None:
        on_all(self._stopped, HostWork.stop)

    def _fetch(self) -> ClusterPlan:
        """Copy the best survivor's data dir, unless the plan's copy is current. A log can grow until the stop."""
        plan, source = self.plan, self.plan.source
        if not plan.is_fixed:
            logs = survey(self._stopped, self.journal.directory)
            # Raises if the planned source has become unreadable: another log may lack acknowledged writes.
            choose(logs, wanted=plan.source)
            source = choose(planned_first(logs, plan.source), cluster_id=plan.cluster_id).name
        if source == plan.source and self._source.is_db_current():
            return plan

        self.journal.discard(NEW_DB, SNAPSHOT, *map(archive_name, plan.members))
        on_all(self._joining, lambda work: staging.discard(work.host, plan.stamp))
        HostWork(plan.host_of(source), plan.stamp).fetch_data_dir(self.journal.path(COPY))
        return replace(plan, source=source, db_id="")  # without a db, the next two steps make one

    def _apply(self) -> ClusterPlan:
        """Apply the whole log of the copy to a db file, unless the new db is already made."""
        if self.plan.db_id:
            return self.plan
        with self._ending_on_broken_source():
            tail = db_of(self.journal.path(COPY), self.journal.path("work"), self.journal.path(SNAPSHOT))
        return with_applied_log(self.plan, self.journal.directory, tail)

    def _make(self) -> ClusterPlan:
        """Make the members' data from that file, unless it is already made."""
        plan, snapshot = self.plan, self.journal.path(SNAPSHOT)
        if plan.db_id:
            return plan
        if not os.path.exists(snapshot):  # an interrupted run has used it up
            plan = self._apply()
        with self._ending_on_broken_source():
            return make_data(plan, snapshot, plan.source, self.journal.directory, is_salvaged=True)

    @contextmanager
    def _ending_on_broken_source(self) -> Iterator[None]:
        """End the operation if the copy does not restore. Resuming would not help, and no data has been replaced."""
        try:
            yield
        except Problem as problem:
            if problem.id != "does-not-restore":
                raise
            raise self.fail(
                Problem("source-broken", member=self.plan.source, reason=problem.facts["reason"])
            ) from problem

    def _place(self) -> None:
        """Move the old data aside, install the new data, and start the members."""
        plan, displacement = self.plan, self.displacement()
        assert displacement is not None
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

    def _compare(self) -> ClusterPlan:
        """Wait until all members serve. The goal then compares their keys."""
        cluster = self.cluster
        cluster.until("clients", partial(self._find_endpoints, list(cluster.client.endpoints)))
        members = cluster.until("members", self._members_if_all_serve)
        # The source has brought its alarms along. All members have its keys, so this one would only refuse every write.
        was_corrupt = cluster.has_alarm("CORRUPT")
        cluster.clear_alarm("CORRUPT")
        self.journal.discard(SNAPSHOT, SALVAGED, KEPT_V2, program.ARCHIVE, *map(archive_name, self.plan.members))
        return replace(self.plan, new_cluster_id=f"{members[0].cluster_id:x}", was_corrupt=was_corrupt)

    def _find_endpoints(self, old_endpoints: Sequence[str]) -> list[str] | None:
        """Point the client at the new cluster, and return its endpoints; None if no member responds yet.

        Members may have moved, and servers of the old cluster may still respond at the old addresses.
        """
        cluster = self.cluster
        with suppress(RequestError):
            # A cluster with users accepts no request without a token, and could not issue one until now.
            cluster.run(cluster.client.connect())
        responses = cluster.memberships(cluster.client.endpoints)
        endpoints = [response.source for response in responses if self.plan.is_new_cluster(response.cluster_id)]
        if endpoints:
            cluster.follow(endpoints)
            return endpoints
        if (problem := cluster.credentials_problem()) is not None:
            raise Problem("restored-unverified", reason=problem.facts["reason"]) from problem
        served = [url for urls in on_all(self._joining, HostWork.serves_at) for url in urls]
        cluster.follow([*served, *old_endpoints])
        return None

    def _members_if_all_serve(self) -> list[MemberStatus] | None:
        try:
            self.cluster.run(self.cluster.client.connect())
        except AuthFailedError as error:  # The restored data has the passwords of its time.
            raise Problem("restored-unverified", reason=error.text) from error
        members = self.cluster.probe()
        with_leader = {member.name for member in members if member.status is not None and member.status.leader}
        if with_leader.issuperset(self.plan.members) and self.plan.is_new_cluster(f"{members[0].cluster_id:x}"):
            return members
        return None
