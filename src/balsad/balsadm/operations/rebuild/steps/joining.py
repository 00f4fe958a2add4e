"""The step JOIN of a rebuild: adds the other members, one at a time, while the first one serves.

    retired -> add as a learner -> an empty log with its ID -> start -> the leader sends the data -> promote -> voter
       ^                                                          |
       +---- removed, stopped, its new data moved aside ---- it fails

The step PLACE has already moved their old data aside, and has left them *retired*: unable to start. A learner has no
vote, so one that fails costs the cluster nothing. It is removed, because etcd allows only one, and the next is tried.
Each attempt reads the member list and the host first, so the step can be repeated from any point.

If a member that has already joined is lost, no further one can be added. `VoterWatch` then ends the waits.

All methods raise Problem.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from balsad.balsadm.base.journal import OutdatedError
from balsad.balsadm.base.liveness import CRASH_S, Liveness
from balsad.balsadm.base.next_command import Advice, chain
from balsad.balsadm.base.problem import Problem, UserWanted
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.data_origin import RECORD_NAME, parse_record
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.hosts.retirement import Retirement
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of, on_all, visiting
from balsad.balsadm.operations.engine.cluster_record import record_new_cluster
from balsad.balsadm.operations.engine.host_lock import LockedError
from balsad.balsadm.operations.engine.joining import await_data
from balsad.balsadm.operations.engine.member_exchange import add_member, find_at, promote_learner
from balsad.balsadm.operations.engine.publish_retry import skip_publish_retry
from balsad.balsadm.operations.engine.removal import remove_member
from balsad.balsadm.operations.engine.steps import Operation, StepState, facts_of
from balsad.balsadm.operations.member_data.archives import write_empty_archive
from balsad.balsadm.operations.rebuild.plan import ClusterPlan, RebuildStep
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.client.messages import Member


def commands_to_add(rebuild: Operation[ClusterPlan]) -> list[Advice]:
    """For an abandoned rebuild of a release whose records do not say who waits: one command that adds those members."""
    with suppress(OSError):
        record = parse_record(Path(rebuild.journal.path(RECORD_NAME)).read_text(errors="replace"))
        if record is not None and record.rebuild is not None:
            return []
    plan = rebuild.plan
    missing = [host for host in plan.later_hosts if host.name not in plan.joined]
    commands = [RecoverMember(host.name, host.peer_urls[0]).line for host in missing]
    return [chain(*commands)] if len(commands) > 1 else list(commands)


class LaterMembers:
    """Adds the plan's `later_hosts`: all members but the one that has started alone."""

    def __init__(self, rebuild: Operation[ClusterPlan]) -> None:
        self._rebuild = rebuild
        self._cluster = rebuild.cluster

    def join_all(self, require_voters: Callable[[], None]) -> None:
        """Add each later member, and raise at the end if one has failed.

        The first member must serve, and `cluster` must point at it. `require_voters` raises if a voter is lost.
        """
        rebuild, runtime = self._rebuild, self._rebuild.runtime
        failed: list[str] = []
        lost: list[HostUnreachable] = []
        # A learner that an interrupted run has left comes first: no other can be added beside it.
        for host in sorted(rebuild.plan.later_hosts, key=lambda host: self._find(host) is None):
            runtime.refuse_overtaken()  # raises if the locks have lapsed, and another operation has run meanwhile
            try:
                self._join(host)
                self._record(replace(rebuild.plan, joined=tuple(dict.fromkeys([*rebuild.plan.joined, host.name]))))
            except LockedError:
                raise
            except Problem as problem:
                # No other member could be added either if a login is missing, or if the cluster has stopped serving.
                if isinstance(problem, UserWanted) or not self._cluster.serving(self._cluster.client.endpoints):
                    raise
                require_voters()  # the cause may be another member
                reason = runtime.output.text.reason(problem.id, problem.facts)
                runtime.output.add_note("rebuild.join-failed", member=host.name, reason=reason)
                # A host that does not respond may be gone for good, and nothing can be read or changed there. One that
                # only refuses the login is handled like any other failure.
                if isinstance(problem, HostUnreachable) and problem.may_be_lost:
                    self._remove_learner(host)
                    lost.append(problem)
                else:
                    self._report_and_withdraw(host, problem)
                failed.append(host.name)
            # Update balsadm's record of the cluster after each member, whether it has joined or not.
            record_new_cluster(runtime.session, runtime.output.text, self._cluster, rebuild.plan.written_cluster_id)
        if lost:
            raise lost[0]  # the runner says how to give up its host
        if failed:
            voters = [member.name for member in self._cluster.probe() if not member.member.isLearner]
            raise Problem("members-not-joined", members=", ".join(failed), serving=", ".join(sorted(voters)))

    def _join(self, host: MemberHost) -> None:
        """Take one member from any state in the diagram to a voter."""
        listed, supervisor = self._find(host), supervisor_of(host)
        (first,) = self._rebuild.plan.founding_hosts
        if listed is not None and not listed.isLearner:
            return  # it is a voter already; the next step, COMPARE, waits for it to catch up
        # Announce to the guards that this member is expected to be down.
        self._rebuild.runtime.claim.restarting(host.name, outage=True)
        with supervisor.unlimited_start():
            # The learner of an interrupted run continues with its data, if the plan has recorded that same ID.
            if listed is not None and has_data(host) and self._rebuild.plan.added_ids.get(host.name) == listed.ID:
                member_id = listed.ID
            else:
                member_id = self._add_with_empty_data(host, listed)
            if not supervisor.pid():
                supervisor.start()
                skip_publish_retry(self._cluster, host, member_id)
            await_data(self._cluster, host, member_id, _StartWatch(host, first).require_alive)
        promote_learner(self._cluster, member_id, host.name)

    def _add_with_empty_data(self, host: MemberHost, learner: Member | None) -> int:
        """Add the host as a new learner, give it an empty data dir with that ID, and return the ID.

        `learner` is its earlier entry in the member list, if there is one.
        """
        rebuild, cluster, plan = self._rebuild, self._cluster, self._rebuild.plan
        if learner is not None:  # the leader may remember a log that the host no longer has
            remove_member(rebuild, learner.ID)
        self._retire_own_learner(host)
        member_id = add_member(cluster, host.peer_urls, is_learner=True)
        self._record(replace(plan, added_ids={**plan.added_ids, host.name: member_id}))

        leader, archive = cluster.leader(), rebuild.journal.path(archive_name(host.name))
        assert leader.status is not None
        # The empty data dir is written for the old cluster's major and minor version, and includes the rebuild's
        # record.
        series = series_name(series_of(plan.former_version or leader.status.version))
        record = Path(rebuild.journal.path(RECORD_NAME)).read_bytes()
        write_empty_archive(archive, member_id, leader.cluster_id, series, record)
        rebuild.runtime.data_gate.place_on_empty_host(host, archive)
        rebuild.journal.discard(archive_name(host.name))
        return member_id

    def _retire_own_learner(self, host: MemberHost) -> None:
        """Move aside the data of a learner that this operation has removed. Any other data is refused."""
        if not has_data(host):
            return
        runtime, plan = self._rebuild.runtime, self._rebuild.plan
        runtime.claim.restarting(host.name, outage=True)
        runtime.data_gate.set_aside_learner(host, plan.added_ids.get(host.name), Retirement(rebuild=plan.record))

    def _report_and_withdraw(self, host: MemberHost, problem: Problem) -> None:
        """Show the log of a learner that has failed, remove it, and keep its server from starting."""
        report = self._rebuild.runtime.report_member
        with suppress(Problem):  # its host may be the cause
            if report is not None and not isinstance(problem, _PeerPortClosed):
                report(host)
        if self._remove_learner(host):
            with suppress(Problem):  # its failure has been reported, and the next attempt repeats this
                self._retire_own_learner(host)

    def _remove_learner(self, host: MemberHost) -> bool:
        """Remove the host's learner if it is listed. Returns False if its promotion has succeeded after all."""
        listed = self._find(host)
        if listed is not None and listed.isLearner:
            remove_member(self._rebuild, listed.ID)
        return listed is None or listed.isLearner

    def _record(self, plan: ClusterPlan) -> None:
        """Store the plan in the journal while the step is still running."""
        self._rebuild.journal.write(RebuildStep.JOIN, StepState.BEGUN, **facts_of(plan))

    def _find(self, host: MemberHost) -> Member | None:
        """Return the host's entry in the member list. The result is wrapped, because `until` retries on None."""
        return self._cluster.until("members", lambda: [find_at(self._cluster, host.peer_urls)])[0]


class _PeerPortClosed(Problem):
    """The member runs and waits, so its log has no error."""


class _StartWatch:
    """Ends the wait for a member that keeps exiting, or to which the first member cannot connect."""

    def __init__(self, host: MemberHost, first: MemberHost) -> None:
        self._host, self._first = host, first
        self._is_port_tested = False
        self._watch = ProcessWatch(host)
        self._began = self._polled_at = time.monotonic()
        self._failures = 0

    def require_alive(self) -> None:
        """Raise Problem if the member has exited at two polls in a row. The host is polled only every few seconds.

        Once the member has run for longer than a crash would take, its peer port is tested, one time only.
        """
        if time.monotonic() - self._polled_at < TIMING.quiet_s:
            return
        self._polled_at = time.monotonic()
        liveness = self._watch.poll_or_unknown()
        self._failures = self._failures + 1 if liveness in (Liveness.EXITED, Liveness.CRASH_LOOP) else 0
        if self._failures > 1:  # a container is briefly shown as exited before its start
            raise Problem("member-exits", member=self._host.name)
        if liveness is Liveness.RUNNING and not self._is_port_tested and self._polled_at - self._began > CRASH_S:
            self._is_port_tested = True
            self._require_open_port()

    def _require_open_port(self) -> None:
        """Require that the first member can connect to this one, which opens its peer port before it reads any data.

        A slow start gets two more attempts. A failure counts only if the first member's host reaches its own port.
        """
        host, first = self._host, self._first
        for _ in range(3):
            if any(map(machine_of(first).can_connect, host.peer_urls)):
                return
            time.sleep(TIMING.quiet_s)
        # The result does not count for a pod, which scripts cannot use while its member runs.
        can_test = supervisor_of(first).is_data_reachable_while_running
        can_test = can_test and any(map(machine_of(first).can_connect, first.peer_urls))
        if can_test and all(url.startswith("http") for url in host.peer_urls):
            raise _PeerPortClosed("peer-port-dropped", member=host.name, other=first.name, url=host.peer_urls[0])


_RESPONSE_S: Final = 15.0
"""A host that dies leaves its ssh connection open for much longer."""


def voter_hosts(plan: ClusterPlan) -> list[MemberHost]:
    """Return the hosts of the new cluster's voters: the founding member, and those that have joined."""
    return [*plan.founding_hosts, *map(plan.host_of, plan.joined)]


def require_voters_present(hosts: Sequence[MemberHost]) -> None:
    """Require that these voters still have their hosts and their new data. Only another repair helps otherwise.

    Raises HostUnreachable, or OutdatedError for lost data. Pods are skipped: their files cannot be read while they run.
    """
    hosts = [host for host in hosts if supervisor_of(host).is_data_reachable_while_running]
    with visiting(_RESPONSE_S, may_prompt=True):
        have_data = on_all(hosts, has_data)
    if emptied := [host.name for host, has_own in zip(hosts, have_data, strict=True) if not has_own]:
        raise OutdatedError("new-data-lost", members=", ".join(emptied))


class VoterWatch:
    """Ends a wait once a voter of the new cluster has lost its host or its data, or stays stopped."""

    def __init__(self, rebuild: Operation[ClusterPlan]) -> None:
        self._rebuild = rebuild
        self._stopped_at: dict[str, float] = {}
        """By name: since when a member that has joined has been seen without a process."""

    def require_voters(self) -> None:
        """Examine the hosts of the voters that do not respond. Raises Problem."""
        plan = self._rebuild.plan
        alive = {member.name for member in self._rebuild.cluster.probe_if_up() if member.is_alive}
        silent = [host for host in voter_hosts(plan) if host.name not in alive]
        require_voters_present(silent)
        stopped = [host.name for host in silent if host.name in plan.joined and not supervisor_of(host).pid()]
        self._stopped_at = {name: self._stopped_at.get(name, time.monotonic()) for name in stopped}
        for name, since in self._stopped_at.items():
            if time.monotonic() - since > TIMING.settle_s:  # its supervisor may restart it
                raise Problem("voter-stopped", member=name)
