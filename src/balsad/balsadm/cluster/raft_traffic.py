"""Whether the leader receives raft messages from a member, measured on the leader's metrics.

This distinguishes a member that is unreachable from this machine from one that is down, and reveals a partitioned
learner, which keeps naming its leader. The gauge `etcd_network_active_peers` stays 1 even for a frozen member.
So if the leader cannot be reached from here, a follower's metrics show only which members are down.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.members import MemberStatus, record_raft_traffic
from balsad.balsadm.cluster.verdict import Health

if TYPE_CHECKING:
    from ssl import SSLContext

_RECEIVED: Final = "etcd_network_peer_received_bytes_total"
_ACTIVE: Final = "etcd_network_active_peers"
_SAMPLES: Final = 4
_SAMPLE_INTERVAL_S: Final = 0.4
_CONCLUSIVE: Final = (Health.HEALTHY, Health.CORRUPT, Health.FOREIGN, Health.UNSTARTED, Health.NO_QUORUM)


def in_doubt(members: Sequence[MemberStatus]) -> list[MemberStatus]:
    """The members whose verdict the leader's metrics can change."""
    return [
        member
        for member in members
        if member.health not in _CONCLUSIVE or (member.member.isLearner and member.is_alive)
    ]


def refine_verdicts(members: Sequence[MemberStatus], tls: SSLContext | None) -> None:
    """Revise the members' verdicts; blocks for up to two seconds. Without metrics, they stay as they are."""
    healthy = [member for member in members if member.is_healthy]
    leader = next((member for member in healthy if member.role == "leader"), None)
    wanted = {member.member.ID for member in in_doubt(members)}
    if not healthy or not wanted:
        return
    from http.client import HTTPException

    try:
        if leader is None:
            silent = {member.member.ID for member in members if member.status is None}
            is_heard = dict.fromkeys(_disconnected_from(healthy[0], wanted & silent, tls), False)
        else:
            heard = _heard_by(leader.endpoint, wanted, tls)
            is_heard = {member_id: member_id in heard for member_id in wanted}
    except (OSError, HTTPException, ValueError):
        return
    record_raft_traffic(members, is_heard)


def _disconnected_from(follower: MemberStatus, member_ids: set[int], tls: SSLContext | None) -> set[int]:
    """Select the members to which a follower has no connection. Followers keep one to every peer that runs.

    Raises OSError, HTTPException; ValueError if the metrics are not this follower's.
    """
    from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics

    metrics = fetch_metrics(follower.endpoint, tls)[0]
    active = metrics.sums_by_label(_ACTIVE, "Remote", Local=f"{follower.member.ID:x}")
    if not any(active.values()):  # it serves, so it is connected at least to the leader
        raise ValueError("not the follower's metrics")
    return {member_id for member_id in member_ids if not active.get(f"{member_id:x}")}


def _heard_by(endpoint: str, member_ids: set[int], tls: SSLContext | None) -> set[int]:
    """The members from which the leader at `endpoint` receives bytes within a few samples of its metrics.

    Raises OSError, HTTPException; ValueError if the metrics are not the leader's.
    """
    from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics

    first = fetch_metrics(endpoint, tls)[0]
    if first.value("etcd_server_is_leader") != 1:
        raise ValueError("not the leader's metrics")  # a load balancer chose another member
    active, before = first.by_label(_ACTIVE, "Remote"), first.by_label(_RECEIVED, "From")
    connected = {member_id for member_id in member_ids if active.get(f"{member_id:x}")}
    heard: set[int] = set()
    for _ in range(_SAMPLES):
        if heard == connected:
            break
        time.sleep(_SAMPLE_INTERVAL_S)
        sample = fetch_metrics(endpoint, tls)[0]
        if sample.value("etcd_server_is_leader") != 1:
            raise ValueError("not the leader's metrics")
        now = sample.by_label(_RECEIVED, "From")
        heard = {member_id for member_id in connected if now.get(f"{member_id:x}", 0) > before.get(f"{member_id:x}", 0)}
    return heard
