"""Verifies the result of an operation from outside, with new connections. All functions raise Problem.

members     the member list is the intended one; changed members, and all that were healthy, are healthy
writes      no alarm is active, a write commits, and the database has space for more
processes   restarted members have new processes, and their dependent services run
peers       the members reach the peer ports of those that changed, and the reverse
old members no other cluster serves at the addresses of members that were left behind
goal        the user's request holds (goal.py)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    NextCommand,
    balsadm,
    restart_with,
)
from balsad.balsadm.base.problem import FAILED, REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, log_in
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import free_bytes
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.engine import links
from balsad.balsadm.operations.engine.goal import FinalState
from balsad.balsadm.operations.engine.intent import Baseline, Intent
from balsad.balsadm.operations.engine.observation import await_dependents
from balsad.balsadm.output.reporter import Reporter
from balsad.base.go.sizes import humanize_bytes
from balsad.errors import RequestError

_FULL_SHARE: Final = 0.95
_ALMOST_FULL_SHARE: Final = 0.8


def verify(
    session: ClusterSession,
    cluster: ClusterClient,
    output: Reporter,
    intent: Intent,
    baseline: Baseline,
    require_goal: Callable[[FinalState], None],
) -> None:
    """Run the checks that the module lists. `intent` has the planned changes, and `baseline` the state before them."""
    with cluster.reconnected() as fresh:
        if intent.is_verified_on_hosts:
            require_goal(FinalState(session=session, output=output, cluster=fresh, members=[], baseline=baseline))
            return

        def check() -> list[MemberStatus]:
            fresh.run(log_in(fresh.client))
            members = fresh.probe()
            _require_members(members, intent, baseline)
            _require_health(members, intent, baseline)
            return members

        members = fresh.settled(check)
        require_silent(fresh, intent.left_behind)
        survey = FinalState(session=session, output=output, cluster=fresh, members=members, baseline=baseline)
        if not intent.is_manual:  # an alarm lasts until the operator has replaced the data
            _require_service(survey, intent)
        require_goal(survey)


def verify_unchanged(
    session: ClusterSession, cluster: ClusterClient, output: Reporter, require_goal: Callable[[FinalState], None]
) -> None:
    """Check only the goal, for an operation whose planner has found nothing to do."""
    with cluster.reconnected() as fresh:
        with suppress(RequestError):  # the goal decides whether it needs a response
            fresh.run(log_in(fresh.client))
        require_goal(FinalState(session=session, output=output, cluster=fresh, members=fresh.probe_if_up()))


def _require_service(survey: FinalState, intent: Intent) -> None:
    """Require writes, free space, new processes, running dependent services and open peer ports."""
    cluster, output, hosts = survey.cluster, survey.output, survey.baseline.hosts
    healthy = [member for member in survey.members if member.is_healthy]
    cluster.follow([member.endpoint for member in healthy if not member.member.isLearner])
    _require_writes(cluster, survey.members)
    _require_space(cluster, output, healthy, hosts, is_goal=intent.clears_alarm == "NOSPACE")
    on_all([host for host in hosts if host.name in {member.name for member in healthy}], _require_free_disk)
    for change in intent.restarted:
        survey.require_restarted(survey.healthy(change.host.name))
    on_all([host for host in intent.hosts if host.name in intent.started], lambda host: await_dependents(cluster, host))
    urls = {member.name: tuple(member.member.peerURLs) for member in healthy}
    links.require_peer_ports(output, hosts, urls, intent.started)


def _require_free_disk(host: MemberHost) -> None:
    """Require free space. On a full disk, the test write succeeds in the preallocated WAL, and then etcd exits."""
    if not host.data_dir or not supervisor_of(host).is_data_reachable_while_running:
        return
    try:
        free = free_bytes(machine_of(host), host.data_dir)
    except Problem:  # the operation does not depend on access to every host
        return
    if free == 0:
        raise Problem("member-disk-full", code=FAILED, member=host.name, path=host.data_dir, host=host.place)


def _require_members(members: Sequence[MemberStatus], intent: Intent, baseline: Baseline) -> None:
    """Require the member list of the baseline, without the removed members and with those that have joined."""
    if not baseline.members and not intent.is_new_cluster:
        return  # the cluster was down, and the operation changes no membership
    kept = [member for member in baseline.members if int(member.id, 16) not in intent.removed]
    kept = [replace(member, peer_urls=intent.relisted.get(member.name, member.peer_urls)) for member in kept]
    expected, found = _describe([*kept, *intent.joined]), _describe(member.known for member in members)
    if found != expected:
        raise Problem("members-unexpected", expected=expected, found=found)


def _describe(members: Iterable[KnownMember]) -> str:
    """Format the members' peer URLs and roles, so that equal member lists yield equal texts."""
    learners = {"+".join(sorted(member.peer_urls)): member.is_learner for member in members}
    return ", ".join(f"{urls} (learner)" if learners[urls] else urls for urls in sorted(learners))


def _require_health(members: Sequence[MemberStatus], intent: Intent, baseline: Baseline) -> None:
    """Require health of the members that were started or were healthy before, and of all if there is no quorum."""
    started = set() if intent.is_manual else intent.started
    if missing := started - {member.name for member in members}:
        raise Problem("member-unhealthy-after", member=min(missing), state=Health.UNSTARTED.value)
    has_quorum = cluster_health(members).has_quorum
    for member in members:
        is_needed = member.name in started or f"{member.member.ID:x}" in baseline.healthy or not has_quorum
        if is_needed and not member.is_healthy:
            raise Problem("member-unhealthy-after", member=member.name, state=member.health.value)


def require_silent(cluster: ClusterClient, left_behind: Sequence[KnownMember]) -> None:
    """Members that were left behind must not have formed a quorum of the old cluster."""
    peer_urls = {member.peer_urls for member in left_behind}
    for endpoint in cluster.serving([url for member in left_behind for url in member.client_urls]):
        listed = {member.peer_urls for found in cluster.memberships([endpoint]) for member in found.members}
        if not listed or listed & peer_urls:  # otherwise, the address now belongs to an unrelated cluster
            names = ", ".join(member.name for member in left_behind)
            raise Problem("old-cluster-serves", code=REFUSED, endpoint=endpoint, members=names)


def _require_writes(cluster: ClusterClient, members: Sequence[MemberStatus]) -> None:
    """Require that no alarm is active and that a write commits."""
    alarms = {alarm for _, alarm in cluster_health(members).alarms}
    if "CORRUPT" in alarms:
        raise Problem("alarm-remains")
    if alarms or not cluster.settled(cluster.accepts_writes):
        problem = Problem("still-full", reason="database space exceeded")
        statuses = [member.status for member in members if member.status is not None]
        raise problem.suggest(quota_command(max(status.dbSize for status in statuses)), balsadm("recover space"))


def _require_space(
    cluster: ClusterClient,
    output: Reporter,
    members: Sequence[MemberStatus],
    hosts: Sequence[MemberHost],
    *,
    is_goal: bool,
) -> None:
    """Warn about a database that is almost at its quota. `is_goal`: the operation was to free space, and fails."""
    for member in members:
        assert member.status is not None
        used, quota = member.status.dbSizeInUse, cluster.quota_bytes(member)
        if quota is None and is_goal:
            quota = _quota_of_process(member.name, hosts)
            output.find("quota-read-from-process", severity="info", about=member.name)
        if quota and used >= _ALMOST_FULL_SHARE * quota:
            facts = {"member": member.name, "size": humanize_bytes(used), "quota": humanize_bytes(quota)}
            if is_goal and used >= _FULL_SHARE * quota:
                raise Problem("almost-full", code=FAILED, **facts).suggest(quota_command(quota))
            output.report(Finding(id="almost-full", about=member.name, remedy=quota_command(quota), facts=facts))
            return


def _quota_of_process(name: str, hosts: Sequence[MemberHost]) -> int:
    """Read the quota from the settings of the member's process; 0 without a limit."""
    installation = next((reinspect(host) for host in hosts if host.name == name), None)
    if installation is not None and installation.running is not None:
        is_unlimited = installation.running.flags.get("quota-backend-bytes", "").startswith("-")
        if installation.host.quota_bytes or is_unlimited:
            return installation.host.quota_bytes
    raise Problem("quota-unobserved", member=name).suggest(balsadm("status"))


def quota_command(size: int) -> NextCommand:
    """The command that sets the quota to twice this size."""
    return restart_with({"quota-backend-bytes": 2 * size})
