"""Spares a joining member of etcd the 7 s after which it repeats the request that publishes its client URLs.

etcd serves once it has applied that request. If the leader applies it first and then makes the member's snapshot, the
member never sees the entry, and waits for its timeout. A restart makes it publish again at once.

The member is restarted only when its snapshot is durable, so it continues as after a power cut.
Whatever is unknown or cannot be read leaves it to its own retry.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import single_endpoint
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import next_release
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import numbers
from balsad.balsadm.hosts.rejoining import is_published_in_snapshot
from balsad.client.messages import Member
from balsad.errors import RequestError

_WINDOW_S: Final = 5.0
"""After this time, the member's own retry comes as soon as a restart would."""
_POLL_S: Final = 0.05
_RESPONSE_S: Final = 0.1
_ROUND_TRIPS: Final = 4
"""Of a new connection with TLS."""
_OLDEST_RELEASE: Final = (3, 5, 5)
"""Earlier ones may not start again if they end just after a snapshot."""


def skip_publish_retry(cluster: ClusterClient, host: MemberHost, member_id: int) -> None:
    """For a member that has just been started without data. Raises Problem only if its restart fails."""
    supervisor, needs_restart = supervisor_of(host), False
    if supervisor.restarts_quickly:
        with suppress(Problem, RequestError):
            needs_restart = _waits_needlessly(cluster, host, member_id) and _is_affected(host)
    if needs_restart:
        cluster.disconnect()
        supervisor.restart()


def _is_affected(host: MemberHost) -> bool:
    release = next_release(reinspect(host))
    return release is not None and not release.balsad and numbers(release.version) >= _OLDEST_RELEASE


def _waits_needlessly(cluster: ClusterClient, host: MemberHost, member_id: int) -> bool:
    """Follow the member's start until it shows whether a restart helps, and is safe. Raises Problem, RequestError."""
    deadline = time.monotonic() + _WINDOW_S
    while (asked_at := time.monotonic()) < deadline:
        members = cluster.run(cluster.client.cluster.members(linearizable=False, timeout=deadline - asked_at)).members
        timeout_s = _RESPONSE_S + _ROUND_TRIPS * (time.monotonic() - asked_at)
        for member in members:
            if member_id == member.ID and member.clientURLs:
                if cluster.run(_responds(cluster, member, timeout_s)):
                    return False
                if (is_published := is_published_in_snapshot(host, member_id)) is not None:
                    return is_published and (member.isLearner or _has_quorum_without(cluster, member, list(members)))
        time.sleep(_POLL_S)
    return False


async def _responds(cluster: ClusterClient, member: Member, timeout_s: float) -> bool:
    with suppress(RequestError):
        async with single_endpoint(cluster.client, routes.member_urls(member.clientURLs)[0]) as client:
            await reach(client, timeout_s)
            return True
    return False


def _has_quorum_without(cluster: ClusterClient, member: Member, members: list[Member]) -> bool:
    """A voter counts for the quorum even while it serves no client."""
    voters = [voter for voter in members if not voter.isLearner]
    others = [voter for voter in voters if voter.ID != member.ID and voter.clientURLs]
    serving = cluster.serving([routes.member_urls(voter.clientURLs)[0] for voter in others])
    return len(serving) >= quorum_of(len(voters))
