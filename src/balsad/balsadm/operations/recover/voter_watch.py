"""Ends the waits of a rebuild when a member that has already joined is lost. No further member can be added then."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.journal import OutdatedError
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all, visiting
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.survey.member_search.member_hosts import has_data

_RESPONSE_S: Final = 15.0
"""A host that dies leaves its ssh connection open for much longer."""


def voter_hosts(plan: ClusterPlan) -> list[MemberHost]:
    return [*plan.founding_hosts, *map(plan.host_of, plan.joined)]


def require_voters_present(hosts: Sequence[MemberHost]) -> None:
    """Raises HostUnreachable, or OutdatedError if a member has lost its new data. Only another repair helps then."""
    hosts = [host for host in hosts if supervisor_of(host).is_data_reachable_while_running]
    with visiting(_RESPONSE_S, may_prompt=True):
        have_data = on_all(hosts, has_data)
    if emptied := [host.name for host, has_own in zip(hosts, have_data, strict=True) if not has_own]:
        raise OutdatedError("new-data-lost", members=", ".join(emptied))


class VoterWatch:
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
