"""Adds a member in place of one that engine/removal.py has removed, or to a rebuilt cluster.

A request may time out and still be applied, so each attempt reads the list first. `cluster.until` repeats an
attempt until it returns a result. All functions but `find_at` raise Problem.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import UserWanted
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.client.messages import Member
from balsad.errors import MemberNotLearnerError, PermissionDeniedError, UserEmptyError


def add_member(cluster: ClusterClient, peer_urls: Sequence[str], *, is_learner: bool, old_id: int = 0) -> int:
    """Add a member at these peer URLs, and return its ID. A follower may still list `old_id` there."""
    api = cluster.client.cluster

    def add() -> int | None:
        # Refused until the others have been connected for five seconds.
        if (added := find_at(cluster, peer_urls, old_id)) is None:
            try:
                cluster.run(api.add(peer_urls, is_learner=is_learner, timeout=cluster.timeout_s))
            except (PermissionDeniedError, UserEmptyError) as error:  # no further attempt would succeed
                raise UserWanted(error.text) from error
            added = find_at(cluster, peer_urls, old_id)
        return added.ID if added else None

    return cluster.until("member add", add)


def promote_learner(cluster: ClusterClient, member_id: int, name: str) -> None:
    """Ask the leader itself: before etcd 3.5.28 and 3.6.6, a follower forwards the request without its credentials."""

    def promote() -> bool:
        leader = cluster.leader()
        with suppress(MemberNotLearnerError):  # done by a run that was killed
            cluster.at(leader.endpoint, lambda client: client.cluster.promote(member_id, timeout=cluster.timeout_s))
        return True

    cluster.until("promote", promote, member=name)


def update_peer_urls(cluster: ClusterClient, member_id: int, peer_urls: Sequence[str]) -> None:
    api = cluster.client.cluster
    cluster.until("member update", lambda: cluster.run(api.update(member_id, peer_urls, timeout=cluster.timeout_s)))


def find_at(cluster: ClusterClient, peer_urls: Sequence[str], except_id: int = 0) -> Member | None:
    """Return the member that is listed at one of these peer URLs. Raises RequestError."""
    for member in _members(cluster):
        if except_id != member.ID and set(peer_urls) & set(member.peerURLs):
            return member
    return None


def _members(cluster: ClusterClient) -> list[Member]:
    return list(cluster.run(cluster.client.cluster.members(timeout=cluster.timeout_s)).members)
