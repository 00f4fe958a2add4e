"""The quorum gate: whether a member may be stopped, removed or defragmented now.

The runner asks it before each step that declares a `Disruption`. Planners ask it too, to refuse before the prompt.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health, quorum_of
from balsad.balsadm.hosts.detection import require_lasting, supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_name, series_of
from balsad.balsadm.output.reporter import Reporter


@dataclass(frozen=True, slots=True, kw_only=True)
class Disruption:
    """A member is about to stop serving."""

    name: str
    member_id: int | None = None
    """Identifies the member instead of its name, which need not be unique."""
    removes: bool = False
    """Whether it leaves the member list first, which lowers the quorum."""
    is_planned: bool = False
    """A planned change can wait, so it needs all members to be healthy voters, and no alarm."""
    cures: str = ""
    """An alarm that does not block the change, because the change removes its cause."""
    may_pause: bool = False
    """Whether the plan says that a cluster without a spare voter is unavailable meanwhile."""
    known_down: tuple[str, ...] = ()
    """The members that this plan already counts as down."""
    host: MemberHost | None = None
    """Shows whether an interrupted step has already stopped the member, even if the cluster does not respond."""

    def affects(self, member: MemberStatus) -> bool:
        return member.name == self.name if self.member_id is None else self.member_id == member.member.ID


def require_quorum(members: Sequence[MemberStatus], disruption: Disruption) -> None:
    """Raises Problem unless the cluster survives the disruption."""
    others = [member for member in members if not disruption.affects(member)]
    if disruption.is_planned:
        require_healthy(members)
        _require_no_alarm(members, disruption.cures)
    if disruption.removes:
        refuse_finalizing(members, others, disruption.name)
    voters = [member for member in others if not member.member.isLearner]
    down = [member.name for member in voters if not is_in_quorum(member)]
    size = len(voters) if disruption.removes else sum(not member.member.isLearner for member in members)
    if len(voters) - len(down) >= quorum_of(size):
        return
    if disruption.may_pause and set(down) <= set(disruption.known_down):
        return
    if not voters:
        raise Problem("last-member" if disruption.removes else "only-member", code=REFUSED, name=disruption.name)
    problem = Problem("quorum-would-be-lost", code=REFUSED, name=disruption.name, silent=", ".join(down) or "-")
    if cluster_health(members).has_quorum:
        problem.suggest(balsadm("doctor"))  # `recover quorum` would refuse
    raise problem


def probe_after_election(session: ClusterSession) -> list[MemberStatus]:
    """The members. A majority that responds but does not serve first gets time to elect a leader. Raises Problem."""
    deadline = time.monotonic() + TIMING.settle_s
    while True:
        members = session.probe()
        voters = [member for member in members if not member.member.isLearner]
        serving, responding = sum(map(is_in_quorum, voters)), sum(member.is_alive for member in voters)
        may_be_electing = serving < quorum_of(len(voters)) <= responding
        if not may_be_electing or time.monotonic() > deadline:
            return members
        time.sleep(TIMING.poll_s)


def await_quorum(cluster: ClusterClient, disruption: Disruption) -> list[MemberStatus]:
    """`require_quorum`, with time for an election to finish. Returns the members. Raises Problem."""

    def attempt() -> list[MemberStatus]:
        members = cluster.probe()
        require_quorum(members, disruption)
        if any(disruption.affects(member) and is_in_quorum(member) for member in members):
            _require_lasting(members, is_planned=disruption.is_planned)
        return members

    return cluster.settled(attempt)


def check_ready(cluster: ClusterClient, *, cures: str = "") -> list[MemberStatus]:
    """The members, leader last, if a planned change may begin with any of them. Raises Problem."""
    members = cluster.probe()
    require_healthy(members)
    _require_no_alarm(members, cures)
    _require_lasting(members, is_planned=True)
    return sorted(members, key=lambda member: member.role == "leader")


def _require_lasting(members: Sequence[MemberStatus], *, is_planned: bool) -> None:
    """Refuse if a supervisor is about to stop one of the members that serve."""
    serving = {member.name: member.member.peerURLs for member in filter(is_in_quorum, members)}
    require_lasting(serving, is_planned=is_planned)


def require_healthy(members: Sequence[MemberStatus], problem_id: str = "roll-unhealthy") -> None:
    """Raises Problem unless all these members are healthy voters."""
    for member in members:
        if not member.member.name or member.member.isLearner:
            problem = Problem(
                "roll-learner" if member.member.name else "roll-unstarted", code=REFUSED, member=member.name
            )
            raise problem.suggest(balsadm("member remove", member.name))
    for member in members:
        if not member.is_healthy:
            raise Problem(problem_id, code=REFUSED, member=member.name, state=member.health.value)


def _require_no_alarm(members: Sequence[MemberStatus], cures: str) -> None:
    alarms = {member_id: alarm for member_id, alarm in cluster_health(members).alarms if alarm != cures}
    if alarms:
        names = [member.name for member in members if member.member.ID in alarms]
        problem = Problem("roll-alarm", code=REFUSED, members=", ".join(names) or "-")
        raise problem.suggest(balsadm("doctor") if "CORRUPT" in alarms.values() else balsadm("recover space"))


def refuse_finalizing(members: Sequence[MemberStatus], others: Sequence[MemberStatus], name: str) -> None:
    """Refuse to remove the last member of the old release series: the cluster version would rise for good."""
    if oldest_series(members) < oldest_series(others):
        raise Problem("member-held-back", code=REFUSED, member=name, version=series_name(oldest_series(others)))


def report_finalizing(
    output: Reporter, cluster: ClusterClient, leaving: MemberStatus, others: Sequence[MemberStatus]
) -> None:
    """Warn if the removal of a member that is down lets the cluster version rise.

    It is no refusal, because it must be possible to replace or remove a member that is down.
    """
    source = next((member for member in others if member.is_healthy), None)
    if leaving.is_alive or source is None:
        return
    versions = cluster.metrics(source).by_label("etcd_cluster_version", "cluster_version")
    # A new cluster has the version 3.0 until all of its members have started.
    current = max((series_of(version) for version, value in versions.items() if value), default=())
    if (3, 0) < current < oldest_series(others):
        output.find("removal-finalizes", about=leaving.name, version=series_name(oldest_series(others)))


def oldest_series(members: Sequence[MemberStatus]) -> tuple[int, ...]:
    """The cluster version that these members would agree on; empty if none responds."""
    return min(
        (series_of(member.status.version) for member in members if member.status and member.is_alive), default=()
    )


def is_in_quorum(member: MemberStatus) -> bool:
    """Whether a member keeps the cluster available. A corrupt one has wrong keys but still votes."""
    return member.is_healthy or member.health is Health.CORRUPT


def is_out_of_service(host: MemberHost, members: Sequence[MemberStatus]) -> bool:
    """Whether the cluster does not depend on a member. That it does not respond to this machine is no proof."""
    healthy = [member.name for member in members if member.is_healthy and not member.member.isLearner]
    if host.name in healthy:
        return False
    return len(healthy) >= quorum_of(len(members)) or not supervisor_of(host).pid()
