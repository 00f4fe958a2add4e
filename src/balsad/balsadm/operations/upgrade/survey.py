"""What each member runs now, according to the member itself and to its host."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import installed_release
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.upgrade.translation import LEVEL
from balsad.balsadm.survey.member_search.member_hosts import inspect_members
from balsad.errors import RequestError


@dataclass(frozen=True, slots=True, kw_only=True)
class SurveyedMember:
    inspected: Installation
    status: MemberStatus | None = None
    settings: MemberSettings | None = None
    problem: Problem | None = None
    """Why there are no settings."""
    installed: Release | None = None
    """What its unit or manifest would start; None if that is unknown."""

    @property
    def name(self) -> str:
        return self.inspected.name

    @property
    def version(self) -> str:
        """The version that it reports; empty if it does not respond."""
        return self.status.status.version if self.status is not None and self.status.status is not None else ""

    @property
    def is_healthy(self) -> bool:
        return self.status is not None and self.status.is_healthy

    @property
    def is_running(self) -> bool:
        """Its host shows this even without a quorum, when nobody can log in."""
        return bool(self.version) or (self.inspected.server is not None and bool(self.inspected.server.pid))

    @property
    def release(self) -> Release:
        """What it runs. If it does not respond, what it would start."""
        known = self.installed or Release(version="")
        if not known.balsad:
            return replace(known, version=self.version or known.version)
        level = "" if self.settings is None else self.settings.values.get(LEVEL, "")
        return replace(known, version=series_name(series_of(self.version or level)))

    @property
    def effective_settings(self) -> MemberSettings | None:
        """Those of its next start. If a script starts it, only its process shows them."""
        running = self.inspected.running
        if (self.settings is None or not self.settings.is_direct) and running is not None and running.flags:
            return running.settings
        return self.settings

    @property
    def hidden_settings(self) -> list[str]:
        """Settings of its process that its files do not show."""
        server = self.inspected.server
        if self.settings is None or not self.settings.is_direct or server is None or not server.pid:
            return []
        return sorted(server.flags.keys() - self.settings.values.keys())

    def require_settings(self) -> MemberSettings:
        """Its settings, if balsadm may change what it runs. Raises Problem."""
        host = self.inspected.require_control(Task.UPGRADE)
        supervisor_of(host).require_upgradable(self.inspected)
        if self.settings is None:
            assert self.problem is not None
            self.problem.code = REFUSED
            raise self.problem
        return self.settings


def survey(session: ClusterSession, cluster: ClusterClient) -> list[SurveyedMember]:
    """The members that have started at least once, with the leader last. Raises Problem."""
    try:
        statuses = {status.name: status for status in cluster.probe()}
    except RequestError:
        statuses = {}  # a rollback must work while no member responds
    members = on_all(inspect_members(session, cluster), lambda member: _survey(member, statuses.get(member.name)))
    return sorted(
        members, key=lambda member: (member.status is not None and member.status.role == "leader", member.name)
    )


def _survey(inspected: Installation, status: MemberStatus | None) -> SurveyedMember:
    member = SurveyedMember(inspected=inspected, status=status, problem=inspected.problem)
    if inspected.problem is not None or inspected.installer.owns_files:
        return member
    try:
        settings, installed = inspected.require_stored(), installed_release(inspected)
        if installed is None and supervisor_of(inspected.host).runs_image:
            installed = Release(version="", image=settings.image)
        return replace(member, settings=settings, installed=installed)
    except Problem as problem:
        return replace(member, problem=problem)


def lowest_series(members: Sequence[SurveyedMember]) -> tuple[int, ...]:
    """The oldest series that a responding member runs, which bounds the cluster version; empty if none responds."""
    return min((series_of(member.version) for member in members if member.version), default=())
