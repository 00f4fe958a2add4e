"""The two changes to the member list that replace a member.

A request may time out and still be applied, so each attempt reads the list first. `cluster.until` repeats an
attempt until it returns a result. The step EXCHANGE in replace_member.py calls both functions.
"""

from __future__ import annotations

from contextlib import suppress

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.operations.recover.member_plan import MemberPlan
from balsad.client.messages import Member
from balsad.errors import MemberNotFoundError


def remove_old_member(cluster: ClusterClient, plan: MemberPlan) -> None:
    """Remove the old ID if it is listed. Raises Problem."""

    def remove() -> bool:
        if any(plan.old_id == member.ID for member in _members(cluster)):
            with suppress(MemberNotFoundError):
                cluster.run(cluster.client.cluster.remove(plan.old_id, timeout=cluster.timeout_s))
        return True

    cluster.until("member remove", remove)


def add_replacement(cluster: ClusterClient, plan: MemberPlan) -> int:
    """Add a member at the planned peer URLs, and return its ID. Raises Problem."""
    api = cluster.client.cluster

    def add() -> int | None:
        # Refused until the others have been connected for five seconds.
        if (added := _find_replacement(cluster, plan)) is None:
            cluster.run(api.add(plan.peer_urls, is_learner=plan.is_learner, timeout=cluster.timeout_s))
            added = _find_replacement(cluster, plan)
        return added.ID if added else None

    return cluster.until("member add", add)


def _find_replacement(cluster: ClusterClient, plan: MemberPlan) -> Member | None:
    """Return the member that is listed at the old one's peer URL with another ID."""
    for member in _members(cluster):
        if plan.old_id != member.ID and set(plan.peer_urls) & set(member.peerURLs):
            return member
    return None


def _members(cluster: ClusterClient) -> list[Member]:
    return list(cluster.run(cluster.client.cluster.members(timeout=cluster.timeout_s)).members)
