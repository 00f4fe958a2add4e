"""The goal of an operation: the user's request, as a condition on a fresh survey of the whole cluster.

A goal is built from the command's arguments, never from the plan, so a plan that omits a member or has no steps does
not pass. The runner checks it after the last step, and before it reports that there is nothing to do. It is a frozen
dataclass, which the journal stores.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.operations.engine.intent import Baseline, observe_process
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import has_data, inspect_member

P = TypeVar("P")


@dataclass(frozen=True, slots=True, kw_only=True)
class FinalState:
    """The cluster as new connections show it. All methods raise Problem."""

    session: ClusterSession
    output: Reporter
    cluster: ClusterClient
    members: Sequence[MemberStatus]
    """The cluster's own member list; empty if no member responds."""
    baseline: Baseline = field(default_factory=Baseline)
    directory: str = ""
    """That of the operation, with the files that its steps have made."""
    _restarted: set[str] = field(default_factory=set)

    def healthy(self, name: str) -> MemberStatus:
        member = next((member for member in self.members if member.name == name), None)
        if member is None:
            raise Problem("goal-member-missing", member=name)
        if not member.is_healthy:
            raise Problem("member-unhealthy-after", member=name, state=member.health.value)
        return member

    def selected(self, names: Sequence[str]) -> list[MemberStatus]:
        """The named members, or all. They must be healthy."""
        if not self.members:
            raise Problem("goal-unobserved")
        return [self.healthy(name) for name in names or [member.name for member in self.members]]

    def host_of(self, member: MemberStatus) -> MemberHost:
        known = next((host for host in self.baseline.hosts if host.name == member.name), None)
        return known or inspect_member(self.session, member.known).require_control(Task.RESTART)

    def require_restarted(self, member: MemberStatus) -> None:
        """Require that the member's process is another one than when the operation began."""
        before = self.baseline.processes
        if before is None or member.name in self._restarted:  # None: the baseline has no `processes`
            return
        old = before.get(member.name)
        if old is None:
            raise Problem("goal-not-restarted", member=member.name)
        new = observe_process(self.cluster, self.host_of(member), member)
        if old.pid and new.pid:
            is_new = old.pid != new.pid
        elif old.started_at and new.started_at:
            is_new = old.started_at != new.started_at
        elif old.pid or old.has_responded:
            raise Problem("goal-process-unobserved", member=member.name)
        else:
            is_new = True
        if not is_new:
            raise Problem("goal-not-restarted", member=member.name)
        self._restarted.add(member.name)

    def require_retired(self, host: MemberHost) -> None:
        """Require that a former member does not run, and has no data to start with."""
        if supervisor_of(host).pid() or has_data(host):
            raise Problem("goal-not-retired", member=host.name, host=host.place)

    def require_established_release(self, member: MemberStatus, allowed: str = "") -> None:
        """Require that a new member runs no newer series than the cluster did, or than the version `allowed`."""
        assert member.status is not None
        newest = max(map(series_of, [allowed, *self.baseline.versions.values()]))
        if newest and series_of(member.status.version) > newest:
            found, expected = member.status.version, series_name(newest)
            raise Problem("goal-other-release", member=member.name, found=found, expected=expected)


class Goal(ABC, Generic[P]):
    @abstractmethod
    def require(self, survey: FinalState, plan: P | None) -> None:
        """Raises Problem, or RequestError, unless the request is observed to hold.

        `plan` is None if the planner has found nothing to do. It only supplies what the steps have produced, such as a
        new ID or a signed certificate. It must not decide which members are checked.
        """
