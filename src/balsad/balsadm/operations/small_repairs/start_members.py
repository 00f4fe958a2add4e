"""Starts members that are stopped, and restarts those that hang. It changes no data, so it has no journal."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from balsad.balsadm.base.problem import PlanChanged
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.runner import interrupted_operation, run_action
from balsad.balsadm.operations.engine.steps import Action
from balsad.balsadm.survey.member_search.member_hosts import has_data


def start_members(session: ClusterSession, hosts: Sequence[MemberHost], hung: Collection[str]) -> None:
    """Start the members on `hosts`, and restart those named in `hung`. The caller observes the result.

    It takes the cluster's lock, because an operation may have stopped them on purpose. Raises Problem.
    """

    def start(host: MemberHost) -> None:
        if host.name in hung:
            supervisor_of(host).restart(TIMING.settle_s)  # a frozen process does not react to the request to stop
        else:
            supervisor_of(host).start()

    def start_all(cluster: ClusterClient) -> None:
        # Without its data, a member would found an empty cluster.
        if not all(on_all(hosts, has_data)):
            raise PlanChanged()
        # A hung member that has recovered since the survey may be needed for the quorum.
        if hung and any(member.is_healthy and member.name in hung for member in cluster.probe_if_up()):
            raise PlanChanged()
        on_all(hosts, start)

    run_action(session, Action(do=start_all, verify=lambda _: None, hosts=hosts), interrupted_operation(session))


def disabled_at_boot(hosts: Sequence[MemberHost]) -> list[MemberHost]:
    """The hosts whose next boot would leave their member stopped. Raises Problem."""
    commands = on_all(hosts, lambda host: supervisor_of(host).enable_command())
    return [host for host, command in zip(hosts, commands, strict=True) if command]


def enable_at_boot(hosts: Sequence[MemberHost]) -> None:
    on_all(hosts, lambda host: supervisor_of(host).enable())


def with_edited_units(members: Iterable[Installation]) -> list[MemberHost]:
    """The hosts on which a member's unit has changed since systemd loaded it."""
    return [member.host for member in members if member.problem and member.problem.id == "unit-not-reloaded"]


def reload_units(hosts: Sequence[MemberHost]) -> None:
    """It restarts nothing. Raises Problem."""
    on_all(hosts, lambda host: supervisor_of(host).reload_units())
