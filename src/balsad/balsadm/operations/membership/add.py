"""`member add`: installs a member on a new host and makes it a voter.

    install -> add as a learner -> start, and wait until it has caught up -> promote -> compare its keys

A learner does not count toward the quorum, so nothing before the promotion can cost it. A learner that fails is
removed again: etcd allows only one, and it would block all further additions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from balsad.balsadm.base.addresses import SshAddress
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.problem import FAILED, REFUSED, Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.urls import host_of, with_host
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus, log_in
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import sync_renames
from balsad.balsadm.hosts.inspection import NoSupervisor, installed_release
from balsad.balsadm.hosts.installed_program import check_installed_program
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Installer, Task
from balsad.balsadm.hosts.model.release import numbers
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.operations.certs.inventory import take_inventory
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine import links
from balsad.balsadm.operations.engine.cluster_record import record_progress
from balsad.balsadm.operations.engine.gate import require_healthy
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent, MemberChange, report_forced_members
from balsad.balsadm.operations.engine.joining import (
    free_replayed_history,
    persist_received_db,
    refuse_dropped_writes,
    restart_for_logins,
)
from balsad.balsadm.operations.engine.observation import await_healthy
from balsad.balsadm.operations.engine.publish_retry import skip_publish_retry
from balsad.balsadm.operations.engine.same_keys import check_same_keys, require_leader_revision
from balsad.balsadm.operations.engine.steps import Outcome, Step
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.membership.addresses import require_reachable_peer_urls
from balsad.balsadm.operations.membership.change import (
    MembershipChange,
    cluster_file_keys,
    require_unused,
    tolerance_note,
    working_endpoints,
)
from balsad.balsadm.operations.membership.installation import (
    HostOccupied,
    InstallPlan,
    NewMember,
    can_be_model,
    install,
    installation_step,
    installer_of,
    plan_installation,
    report_installation,
)
from balsad.balsadm.output.report import Steps
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.balsadm.texts import Note
from balsad.client.messages import Member
from balsad.errors import MemberNotLearnerError


@dataclass(frozen=True, slots=True, kw_only=True)
class AddRequest:
    name: str
    ssh: str
    """The ssh destination of the new host; empty for this machine."""
    address: str
    """The IP address or name for the new member's peer URL."""
    ca_keys: Sequence[KeyFile]
    timeout_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class AddPlan:
    installation: InstallPlan
    endpoints: tuple[str, ...]
    timeout_s: float
    voters: int
    """After the promotion."""
    member_id: int = 0
    """Known once the learner is added."""


def plan_add(
    session: ClusterSession, output: Reporter, cluster: ClusterClient, journal: Journal, request: AddRequest
) -> AddPlan | None:
    """Check the cluster and the new host, and plan the installation; None if the member is there already.

    Changes nothing. Raises Problem.
    """
    members = session.probe()
    if existing := next((member for member in members if member.name == request.name), None):
        if _is_as_requested(session, existing, request):
            return None
        raise Problem("member-exists", code=REFUSED, name=request.name).suggest(balsadm("status"))
    require_healthy(members, "membership-unhealthy")
    require_reachable_peer_urls(members)
    inspected = inspect_members(session, cluster)
    report_forced_members(output, inspected)
    model = _choose_model(output, inspected, request)
    # The new member gets the program that is on the model's disk, which need not be the one that the model runs.
    running = next((member.status.version for member in members if member.name == model.name and member.status), "")
    check_installed_program(output, model.host, running)
    peer_urls = (with_host(model.host.peer_urls[0], request.address),)
    require_unused(members, request.name, peer_urls)
    everyone = {member.name: tuple(member.member.peerURLs) for member in members} | {request.name: peer_urls}
    program_dir = session.connection.host_settings(request.name).get("program-dir", "")
    new = NewMember(name=request.name, ssh=request.ssh, peer_urls=peer_urls, cluster=everyone, program_dir=program_dir)
    inventory = take_inventory(inspected, session.connection)
    try:
        installation = plan_installation(new, model.host, inventory, request.ca_keys, journal)
    except HostOccupied as problem:
        if command := _cleanup_command(problem, members, journal.stamp):
            output.add_note("membership.former-member", member=request.name, host=problem.host.place)
            problem.suggest(command)
        raise
    links.refuse_unresolved_names(output.text, [*(member.host for member in inspected), installation.host])
    refuse_dropped_writes(cluster, installation.host, running)
    db_bytes = max(member.status.dbSize for member in members if member.status is not None)
    HostWork(installation.host, journal.stamp).require_space(db_bytes)
    report_installation(output, installation)
    if model.installer.reverts_settings:
        output.find("installer-reverts", about=request.name, installer=model.installer.value)
    return AddPlan(
        installation=installation,
        endpoints=working_endpoints(members),
        timeout_s=request.timeout_s,
        voters=len(members) + 1,
    )


def _is_as_requested(session: ClusterSession, member: MemberStatus, request: AddRequest) -> bool:
    """Whether the member is a healthy voter at the requested address, on the requested host."""
    has_address = request.address in map(host_of, member.member.peerURLs)
    # With --address, only the cluster file knows the host.
    known_ssh = session.connection.host_settings(member.name).get("ssh", "")
    has_host = SshAddress.parse(request.ssh).host in (request.address, ssh_to(request.address)) or (
        bool(known_ssh) and SshAddress.parse(request.ssh).host == SshAddress.parse(known_ssh).host
    )
    return has_address and has_host and member.is_healthy and not member.member.isLearner


def _cleanup_command(occupied: HostOccupied, members: Sequence[MemberStatus], stamp: str) -> str:
    """Return a command that clears what remains of a member that was removed while its host was unreachable.

    The command stops the server if it runs, and otherwise moves its data aside. It is empty for any other server: one
    with another name or service, or whose `initial-cluster` has no member of this cluster.
    """
    host, server = occupied.host, occupied.server
    if server is None or server.name != host.name or not installer_of(host).is_service_of(server):
        return ""
    peers = {url for _, url in server.initial_peers}
    if not any(peers.intersection(member.member.peerURLs) for member in members):
        return ""
    if server.pid:
        return supervisor_of(host).stop_command()
    path = str(occupied.facts["path"])
    return host.command_from_here(command_line("mv", path, f"{path}.{stamp}"))


def _choose_model(output: Reporter, members: Sequence[Installation], request: AddRequest) -> Installation:
    """Choose the *model*: the existing member whose program, settings and certificates the new one copies."""
    for member in members:
        member.refuse_owned(Task.ADD_MEMBER)
        if member.installer is Installer.KUBEADM:
            _report_kubeadm_steps(output, member, request)
            raise Problem("kubeadm-joins", code=REFUSED, name=request.name).suggest(balsadm("status"))
    model = min(filter(can_be_model, members), key=_novelty, default=None)
    if model is None:
        problems = [member.problem for member in members if member.problem]
        unreachable = [problem for problem in problems if not isinstance(problem, NoSupervisor)]
        problem = next(iter(unreachable), Problem("no-model"))
        problem.code = REFUSED
        raise problem
    return model


def _novelty(member: Installation) -> tuple[bool, tuple[int, ...]]:
    """Rank a possible model: etcd before balsad, an older version before a newer one, an unknown release last.

    A new member gets the established release, not one that is on trial: a rollback would not cover it.
    """
    release = installed_release(member)
    return (True, ()) if release is None else (bool(release.balsad), numbers(release.version))


def _report_kubeadm_steps(output: Reporter, member: Installation, request: AddRequest) -> None:
    """Show the steps by which the operator adds the member with kubeadm, because balsadm refuses to."""
    hosts = {"existing": member.host.place, "new": request.ssh or "localhost"}
    is_stacked = supervisor_of(member.host).runs_control_plane()
    names = ("node", "certs", "token", "join") if is_stacked else ("config", "copy", "add", "manifest", "promote")
    facts = {
        "address": request.address,
        "name": request.name,
        "url": with_host(member.host.peer_urls[0], request.address),
    }
    steps = [output.text(f"kubeadm.step-{step}", **facts, **hosts) for step in names]
    output.result["plan"] = steps
    output.add_situation(Steps(steps))


@dataclass(frozen=True, slots=True, kw_only=True)
class AddGoal(Goal[AddPlan]):
    """The member is a healthy voter at this address, with the leader's keys and the cluster's release."""

    name: str
    address: str

    def require(self, survey: FinalState, plan: AddPlan | None) -> None:
        member = survey.healthy(self.name)
        if member.member.isLearner:
            raise Problem("goal-member-missing", member=self.name)
        if self.address not in map(host_of, member.member.peerURLs):
            raise Problem("goal-other-address", member=self.name, address=self.address)
        survey.require_established_release(member)
        check_same_keys(survey.cluster, survey.cluster.caught_up(member.member.ID, member.name))


class AddMember(MembershipChange[AddPlan]):
    """The operation. `Operation` in engine/steps.py describes the public methods, which the runner calls."""

    KIND = "member-add"
    PLAN = AddPlan
    GOAL = AddGoal

    def implied_goal(self) -> AddGoal:
        host = self.plan.installation.host
        return AddGoal(name=host.name, address=host_of(host.peer_urls[0]))

    @property
    def endpoints(self) -> Sequence[str]:
        return self.plan.endpoints

    def intent(self) -> Intent:
        host = self.plan.installation.host
        joined = KnownMember(name=host.name, peer_urls=host.peer_urls)
        return Intent(hosts=(host,), joined=(joined,), installed=(host,))

    def assumptions(self) -> object:
        return self.plan.voters

    def listed_as(self, name: str) -> str:
        return f"{self.plan.member_id:x}" if self.plan.member_id else ""

    def way_forward(self) -> list[Advice]:
        plan = self.plan
        if "learner-promote" in self.journal.done:
            return [balsadm("doctor")]
        if not plan.member_id:
            return super().way_forward()
        return [balsadm("member remove", f"{plan.member_id:x}"), balsadm("doctor")]

    def steps(self) -> list[Step]:
        installation = self.plan.installation
        host = installation.host
        places = {"member": host.name, "host": host.place, "url": host.peer_urls[0]}
        return [
            replace(installation_step(installation, self.journal), do=self._install),
            Step("learner-add", self._add_learner, places),
            Step("learner-start", self._start, places),
            Step("learner-promote", self._promote, places),
            Step("member-verify", self._verify, places, text_id="step.member-verify-new"),
        ]

    def outcome(self) -> Outcome:
        plan, host = self.plan, self.plan.installation.host
        result = {"member": host.name, "id": f"{plan.member_id:x}", "client_urls": list(host.client_urls)}
        done = Note("membership.added", {"member": host.name, "urls": ", ".join(host.client_urls)})
        return Outcome(result=result | {"voters": plan.voters}, sentences=(done, tolerance_note(plan.voters)))

    def _install(self) -> None:
        """Install the member. A failure ends the operation, unless the host is only unreachable."""
        try:
            if self.plan.installation.has_failed_start:
                self.runtime.data_gate.set_aside_failed_start(self.plan.installation.host)
            install(self.plan.installation, self.journal)
        except Problem as problem:
            if isinstance(problem, HostUnreachable):
                raise
            self.runtime.output.add_note("membership.install-failed")
            raise self.fail(problem) from None

    def _find(self) -> Member | None:
        """The new member in the member list. Raises RequestError."""
        peer_urls = set(self.plan.installation.host.peer_urls)
        return next((member for member in self.listed() if peer_urls & set(member.peerURLs)), None)

    def _add_learner(self) -> AddPlan:
        """Add the learner unless an interrupted run has done so, and return the plan with its ID."""
        cluster, host = self.cluster, self.plan.installation.host
        self.runtime.claim.restarting(host.name, duration_s=2 * self.plan.timeout_s + 300)

        def attempt() -> Member | None:
            # etcd refuses until all members have been connected for five seconds.
            if self._find() is None:
                cluster.run(cluster.client.cluster.add(host.peer_urls, is_learner=True, timeout=cluster.timeout_s))
            return self._find()

        with self._removing_learner_on_failure():
            return replace(self.plan, member_id=cluster.until("member add", attempt).ID)

    def _start(self) -> None:
        """Start the learner, and wait until it has caught up. Some releases need a restart for that, or for logins."""
        with self._removing_learner_on_failure():
            self._require_listed()
            self.runtime.claim.restarting(self.plan.installation.host.name, duration_s=2 * self.plan.timeout_s + 300)
            host = self.plan.installation.host
            supervisor = supervisor_of(host)
            if supervisor.is_data_reachable_while_running:
                sync_renames(machine_of(host), host.data_dir)
            with supervisor.unlimited_start():
                supervisor.start()
                skip_publish_retry(self.cluster, host, self.plan.member_id)
                self._await_caught_up()
                if restart_for_logins(self.cluster, self.runtime.pass_gate, supervisor.host, self.plan.member_id):
                    self._await_caught_up()

    def _require_listed(self) -> None:
        if not self.cluster.until("members", lambda: self._find() is not None):
            raise Problem("learner-gone", member=self.plan.installation.host.name)

    def _await_caught_up(self) -> None:
        """Wait until the learner has applied what the leader had committed at the previous check.

        etcd would promote at 90 % of the leader's log index, which can be millions of entries behind.
        """
        plan, committed = self.plan, 0

        def check(members: list[MemberStatus]) -> bool | None:
            nonlocal committed
            leader = next((member.status for member in members if member.role == "leader"), None)
            new = next((member for member in members if plan.member_id == member.member.ID and member.is_alive), None)
            if leader is None or new is None or new.status is None:
                # A snapshot carries no tokens, and a learner cannot issue one. It accepts those that are issued later.
                self.cluster.run(log_in(self.cluster.client))
                return None
            # Compared with the previous check: a learner that is slower than the writes never passes.
            has_caught_up = 0 < committed <= new.status.raftAppliedIndex
            committed = leader.raftIndex
            return has_caught_up or None

        try:
            self.cluster.await_member(plan.installation.host.name, check, plan.timeout_s)
        except Problem as problem:
            host = plan.installation.host
            facts = {"member": host.name, "host": host.place, "service": host.service}
            raise Problem("learner-timeout", code=FAILED, seconds=int(plan.timeout_s), **facts) from problem

    def _promote(self) -> None:
        """Check the learner while it can still be removed safely, and then make it a voter."""
        cluster = self.cluster

        def attempt() -> bool:
            with suppress(MemberNotLearnerError):  # promoted by a run that was killed
                cluster.run(cluster.client.cluster.promote(self.plan.member_id, timeout=cluster.timeout_s))
            return True

        with self._removing_learner_on_failure():
            self._require_listed()
            self._await_caught_up()  # it may have failed since an interrupted run
            persist_received_db(self.plan.installation.host)
            require_leader_revision(cluster, self.plan.member_id, self.plan.installation.host.name)
            self._require_peer_ports()
            self._require_release()
            cluster.until("promote", attempt, member=self.plan.installation.host.name)
        record_progress(self.runtime.session, cluster)

    def _require_release(self) -> None:
        """Require the cluster's release now, while the learner can still be removed without a trace."""
        runtime, members = self.runtime, self.cluster.probe()
        survey = FinalState(
            session=runtime.session,
            output=runtime.output,
            cluster=self.cluster,
            members=members,
            baseline=runtime.baseline,
        )
        for member in members:
            if self.plan.member_id == member.member.ID and member.is_alive:
                survey.require_established_release(member)

    def _require_peer_ports(self) -> None:
        """Require open peer ports now, while the learner can still be removed without a risk to the quorum."""
        urls = {member.name: member.member.peerURLs for member in self.cluster.probe() if member.is_alive}
        links.require_peer_ports(
            self.runtime.output, self.runtime.baseline.hosts, urls, [self.plan.installation.host.name]
        )

    @contextmanager
    def _removing_learner_on_failure(self) -> Iterator[None]:
        """If the block fails, remove the learner, move its data aside, and end the operation."""
        try:
            yield
        except Problem as problem:
            self.explain_failure(problem, [self.plan.installation.host])  # before the member is stopped
            (member,) = self.cluster.until("members", lambda: [self._find()])  # a bare None would mean "try again"
            if member is not None and not member.isLearner:
                raise  # the promotion succeeded after all; resuming verifies it
            if member is not None:
                self.remove_member(member.ID)
            host, output = self.plan.installation.host, self.runtime.output
            try:
                self.decommission(host, self.plan.member_id)
            except (HostUnreachable, HostFailed):
                output.add_note("membership.learner-remains", member=host.name, host=host.place)
            output.add_note("membership.learner-removed", member=host.name)
            raise self.fail(problem) from None

    def _verify(self) -> None:
        """Record the voter in the cluster file, wait until it is healthy, and defragment it if it is at its quota."""
        installation = self.plan.installation
        host = installation.host
        # The member becomes an endpoint only if the file names its model, and not just a load balancer.
        new = host.client_urls[:1] if self.is_listed_endpoint(installation.model.client_urls) else ()
        self.update_cluster_file(host.name, (), new, cluster_file_keys(host))
        self.journal.discard(program.ARCHIVE)
        try:
            await_healthy(self.cluster, MemberChange(host=host, timeout_s=self.plan.timeout_s))
        except Problem as problem:
            raise self.fail(problem) from None  # an open journal would block `member remove`
        free_replayed_history(self.cluster, self.runtime.pass_gate, self.plan.member_id, host.name)
