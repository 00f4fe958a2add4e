"""The step JOIN of a rebuild: adds the other members, one at a time, while the first one serves.

    retired -> add as a learner -> an empty log with its ID -> start -> the leader sends the data -> promote -> voter
       ^                                                          |
       +---- removed, stopped, its new data moved aside ---- it fails

PLACE has already moved their old data aside, and has left them *retired*: unable to start. A learner has no vote, so
one that fails costs the cluster nothing. It is removed, because etcd allows only one, and the next member is tried.
Each attempt reads the member list and the host first, so the step can be repeated from any point.

All methods raise Problem.
"""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from balsad.balsadm.base.journal import new_stamp
from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.data_origin import RECORD_NAME
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.operations.engine.cluster_record import record_new_cluster
from balsad.balsadm.operations.engine.host_lock import LockedError
from balsad.balsadm.operations.engine.joining import await_data
from balsad.balsadm.operations.engine.steps import Operation, StepState, facts_of
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan, RebuildStep
from balsad.balsadm.operations.recover.member_exchange import add_member, find_at, promote_learner, remove_member
from balsad.balsadm.operations.recover.new_data import write_empty_archive
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.client.messages import Member


class LaterMembers:
    def __init__(self, rebuild: Operation[ClusterPlan]) -> None:
        self._rebuild = rebuild
        self._cluster = rebuild.cluster

    def join_all(self) -> None:
        """The first member must serve, and `cluster` must point at it."""
        rebuild, runtime, failed = self._rebuild, self._rebuild.runtime, []
        # A learner that an interrupted run has left comes first: no other can be added beside it.
        for host in sorted(rebuild.plan.later_hosts, key=lambda host: self._find(host) is None):
            runtime.refuse_overtaken()
            try:
                self._join(host)
            except LockedError:
                raise
            except Problem as problem:
                if not self._cluster.serving(self._cluster.client.endpoints):
                    raise
                reason = runtime.output.text.reason(problem.id, problem.facts)
                runtime.output.add_note("rebuild.join-failed", member=host.name, reason=reason)
                with suppress(Problem):  # its host may be the cause
                    if runtime.report_member is not None:
                        runtime.report_member(host)
                self._withdraw(host)
                failed.append(host.name)
            record_new_cluster(runtime.session, runtime.output.text, self._cluster, rebuild.plan.written_cluster_id)
        if failed:
            voters = [member.name for member in self._cluster.probe() if not member.member.isLearner]
            raise Problem("members-not-joined", members=", ".join(failed), serving=", ".join(sorted(voters)))

    def _join(self, host: MemberHost) -> None:
        listed, supervisor = self._find(host), supervisor_of(host)
        if listed is not None and not listed.isLearner:
            return  # COMPARE waits for it
        self._rebuild.runtime.claim.restarting(host.name, outage=True)
        with supervisor.unlimited_start():
            if listed is not None and has_data(host) and self._rebuild.plan.added_ids.get(host.name) == listed.ID:
                member_id = listed.ID
            else:
                member_id = self._add_with_empty_data(host, listed)
            if not supervisor.pid():
                supervisor.start()
            await_data(self._cluster, host, member_id, _StartWatch(host).require_alive)
        promote_learner(self._cluster, member_id, host.name)

    def _add_with_empty_data(self, host: MemberHost, learner: Member | None) -> int:
        rebuild, cluster, plan = self._rebuild, self._cluster, self._rebuild.plan
        if learner is not None:  # the leader may remember a log that the host no longer has
            remove_member(cluster, learner.ID)
        self._retire_own_learner(host)
        member_id = add_member(cluster, host.peer_urls, is_learner=True)
        added_ids = {**plan.added_ids, host.name: member_id}
        rebuild.journal.write(RebuildStep.JOIN, StepState.BEGUN, **facts_of(replace(plan, added_ids=added_ids)))

        leader, archive = cluster.leader(), rebuild.journal.path(archive_name(host.name))
        assert leader.status is not None
        series = series_name(series_of(plan.former_version or leader.status.version))
        record = Path(rebuild.journal.path(RECORD_NAME)).read_bytes()
        write_empty_archive(archive, member_id, leader.cluster_id, series, record)
        supervisor_of(host).place_data(archive, plan.stamp, "")  # only if it still has no files
        return member_id

    def _retire_own_learner(self, host: MemberHost) -> None:
        """Move aside the data of a learner that this operation has removed. Any other data is refused."""
        if not has_data(host):
            return
        plan, supervisor = self._rebuild.plan, supervisor_of(host)
        (position,) = read_positions([host])
        if position.member_id != plan.added_ids.get(host.name):
            raise Problem("host-has-other-data", member=host.name, path=host.data_dir, host=host.place)
        stamp = new_stamp()
        self._rebuild.runtime.claim.restarting(host.name, outage=True)
        HostWork(host, stamp).stop_again()
        supervisor.retire(stamp)

    def _withdraw(self, host: MemberHost) -> None:
        """Remove a learner that has failed, and keep its server from starting."""
        listed = self._find(host)
        if listed is not None and not listed.isLearner:
            return  # the promotion has succeeded after all
        if listed is not None:
            remove_member(self._cluster, listed.ID)
        with suppress(Problem):  # its failure has been reported, and the next attempt repeats this
            self._retire_own_learner(host)

    def _find(self, host: MemberHost) -> Member | None:
        return self._cluster.until("members", lambda: [find_at(self._cluster, host.peer_urls)])[0]


class _StartWatch:
    """Ends the wait for a member whose process has ended. Its supervisor would only start it on the same fault."""

    def __init__(self, host: MemberHost) -> None:
        self._name = host.name
        self._watch = ProcessWatch(host)
        self._polled_at = time.monotonic()
        self._failures = 0

    def require_alive(self) -> None:
        if time.monotonic() - self._polled_at < TIMING.quiet_s:
            return
        self._polled_at = time.monotonic()
        has_failed = self._watch.poll_or_unknown() in (Liveness.EXITED, Liveness.CRASH_LOOP)
        self._failures = self._failures + 1 if has_failed else 0
        if self._failures > 1:  # a container is briefly shown as exited before its start
            raise Problem("member-exits", member=self._name)
