"""`member remove`: takes a member out of the cluster for good.

    save a snapshot -> transfer leadership and remove the member -> stop it and move its data aside -> check the rest

The member is removed before it is stopped: with two voters, the removal needs its vote.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.zombies import can_remove_zombies, find_zombies
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Installer, Task
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.operations.engine import gate
from balsad.balsadm.operations.engine.data_gate import Displacement
from balsad.balsadm.operations.engine.gate import Disruption
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.rolling import BACKUP, transfer_leadership
from balsad.balsadm.operations.engine.steps import Outcome, Removal, Step
from balsad.balsadm.operations.membership.change import (
    MembershipChange,
    tolerance_note,
    working_endpoints,
)
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.cluster_survey import take_survey
from balsad.balsadm.survey.inputs import Depth, PlainInputs
from balsad.balsadm.survey.member_search.member_hosts import inspect_member, refuse_host_of_another, select_member
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovePlan:
    member: str
    member_id: int
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...]
    host: MemberHost | None
    """None if the host is lost, or the member has never started."""
    endpoints: tuple[str, ...]
    """Those of the remaining members, through which the steps work."""
    voters: int
    """After the removal."""


def plan_remove(session: ClusterSession, output: Reporter, name: str, *, is_gone: bool) -> RemovePlan | None:
    """Plan the removal; None if the member has left already. Raises Problem.

    With `is_gone`, the member's host is lost and is not contacted.
    """
    members = gate.probe_after_election(session)
    if _has_left(session, members, name):
        return None
    member = select_member(members, name)
    others = [other for other in members if other is not member]
    versions = [other.status.version for other in others if other.status is not None]
    if member in find_zombies(members, session.recorded) and not can_remove_zombies(versions):
        raise Problem("zombie-member", code=REFUSED, name=member.name, member_id=f"{member.member.ID:x}")
    gate.require_quorum(members, Disruption(name=member.name, member_id=member.member.ID, removes=True))
    if is_gone and member.is_alive:
        problem = Problem("gone-responds", code=REFUSED, name=member.name, endpoint=member.endpoint)
        raise problem.suggest(balsadm("member remove", name))
    skips_host = is_gone or not member.member.name
    if skips_host and not member.member.clientURLs:
        _refuse_forgotten(session, output, member)
    gate.report_finalizing(output, connect(session), member, others)
    host = None if skips_host else _find_host(session, output, member, others)
    return RemovePlan(
        member=member.name,
        member_id=member.member.ID,
        peer_urls=tuple(member.member.peerURLs),
        client_urls=tuple(member.member.clientURLs),
        host=host,
        endpoints=working_endpoints(others),
        voters=sum(not other.member.isLearner for other in others),
    )


def _refuse_forgotten(session: ClusterSession, output: Reporter, member: MemberStatus) -> None:
    """Refuse to remove a member that is listed as never started, if its host has writes that the cluster lacks.

    Members that have restarted empty list the one that still has the data in that way.
    """
    with output.muted():
        facts = take_survey(PlainInputs(session, output), Depth.ALL_HOSTS).facts
    for copy in facts.copies:
        if copy.needs_decision and (copy.name == member.name or copy.peer_url in member.member.peerURLs):
            raise Problem("remove-has-writes", code=REFUSED, member=copy.name, revision=copy.revision).suggest(RECOVER)
    # A record with client URLs shows that it did start once, so its files may have writes that were not examined.
    recorded = (known for record in session.recorded for known in record.members if known.client_urls)
    if name := next((known.name for known in recorded if known.id == f"{member.member.ID:x}"), ""):
        output.add_cost(Note("loss.unexamined", {"members": name}))


def _has_left(session: ClusterSession, members: Sequence[MemberStatus], name: str) -> bool:
    """Whether a member that was recorded earlier is no longer listed by a cluster with a quorum.

    A name that was never recorded may be a typo, and a member that has not started yet has no name.
    """
    former = [known for record in session.recorded for known in record.members if name in (known.name, known.id)]
    urls = {url for known in former for url in known.peer_urls}
    is_listed = any(
        member.is_called(name) or (not member.member.name and urls.intersection(member.member.peerURLs))
        for member in members
    )
    return bool(former) and not is_listed and cluster_health(members).has_quorum


def _find_host(
    session: ClusterSession, output: Reporter, member: MemberStatus, others: Sequence[MemberStatus]
) -> MemberHost:
    """Return the member's host, and warn if its installer needs further action. Raises Problem."""
    inspected = inspect_member(session, member.known)
    if isinstance(inspected.problem, HostUnreachable) and not member.is_alive:
        if not inspected.problem.may_be_lost:
            raise inspected.problem.as_refusal()
        raise Problem("remove-unreachable", code=REFUSED, **inspected.problem.facts)
    host = inspected.require_control(Task.REMOVE_MEMBER)
    refuse_host_of_another(host, member, others)
    if inspected.installer is Installer.KUBEADM and supervisor_of(host).runs_control_plane():
        output.find("kubeadm-node-remains", about=member.name, host=host.place)
    elif inspected.installer.reverts_settings:
        output.find("installer-reverts", about=member.name, installer=inspected.installer.value)
    return host


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoveGoal(Goal[RemovePlan]):
    """The member is not listed, and cannot start again unless its host is lost."""

    member: str
    """Its name or its ID."""

    def require(self, survey: FinalState, plan: RemovePlan | None) -> None:
        if not survey.members:
            raise Problem("goal-unobserved")
        if any(member.is_called(self.member) for member in survey.members):
            raise Problem("goal-member-remains", member=self.member)
        if plan is not None and plan.host is not None:
            survey.require_retired(plan.host)


class RemoveMember(MembershipChange[RemovePlan]):
    KIND = "member-remove"
    PLAN = RemovePlan
    GOAL = RemoveGoal

    def implied_goal(self) -> RemoveGoal:
        return RemoveGoal(member=f"{self.plan.member_id:x}")

    def displacement(self) -> Displacement | None:
        plan = self.plan
        if plan.host is None or "member-stop" in self.journal.done:
            return None
        return Displacement.of_member(self.cluster, plan.host, plan.member_id)

    @property
    def endpoints(self) -> Sequence[str]:
        return self.plan.endpoints

    def intent(self) -> Intent:
        return Intent(hosts=() if self.plan.host is None else (self.plan.host,), removed=(self.plan.member_id,))

    def assumptions(self) -> object:
        return self.plan.voters

    def way_forward(self) -> list[Advice]:
        return [balsadm("doctor")] if "member-remove" in self.journal.begun else super().way_forward()

    @property
    def _aside(self) -> str:
        """The path to which the member's data is moved; empty without a host."""
        return "" if self.plan.host is None else HostWork(self.plan.host, self.journal.stamp).old_data_dir

    def steps(self) -> list[Step]:
        host, places = self.plan.host, {"member": self.plan.member}
        disruption = Disruption(name=self.plan.member, member_id=self.plan.member_id, removes=True)
        removal = Removal(self.plan.member_id, self.plan.peer_urls)
        steps = [
            Step(
                "member-backup",
                self._save_snapshot,
                {"path": self.journal.path(BACKUP)},
                saves=self.journal.path(BACKUP),
            ),
            Step("member-remove", self._remove, places, disruption, removes=removal),
        ]
        if host is not None:
            places = places | {"host": host.place, "aside": self._aside}
            steps.append(Step("member-stop", lambda: self.decommission(host, self.plan.member_id), places))
        return [*steps, Step("member-verify-rest", self._verify)]

    def outcome(self) -> Outcome:
        plan = self.plan
        if plan.host is None:
            done = Note("membership.removed-only", {"member": plan.member})
        else:
            done = Note("membership.removed", {"member": plan.member, "host": plan.host.place, "aside": self._aside})
        result = {"member": plan.member, "id": f"{plan.member_id:x}", "aside": self._aside, "voters": plan.voters}
        return Outcome(result=result, sentences=(done, tolerance_note(plan.voters)))

    def _save_snapshot(self) -> None:
        save_snapshot(self.cluster, self.cluster.leader(), self.journal.path(BACKUP))

    def _remove(self) -> None:
        plan = self.plan
        self.runtime.claim.restarting(plan.member)
        if plan.member_id == self.cluster.leader().member.ID:
            transfer_leadership(self.cluster, plan.member)
        self.remove_member(plan.member_id)
        self.update_cluster_file(plan.member, plan.client_urls, (), None)

    def _verify(self) -> None:
        """Require that the remaining members have a leader."""
        self.cluster.leader()
