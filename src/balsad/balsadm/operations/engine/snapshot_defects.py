"""Releases of etcd whose authentication breaks when a member gets its data as a snapshot from the leader.

    release                       after the snapshot, and until it is restarted, the member
    before 3.4.19; 3.5.0-3.5.4    rejects every token, also one that it has just issued
    3.4.20, 3.4.21, 3.5.5         drops the writes of all users but root, and so gets other keys than its peers

Source: etcd issues 13205 and 14648.
"""

from __future__ import annotations

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import has_authentication
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import numbers
from balsad.balsadm.survey.table.actions import Reset


def rejects_tokens(version: str) -> bool:
    release = numbers(version)
    return len(release) == 3 and (release < (3, 4, 19) or (3, 5, 0) <= release <= (3, 5, 4))


def drops_writes(version: str) -> bool:
    return numbers(version) in ((3, 4, 20), (3, 4, 21), (3, 5, 5))


def refuse_dropped_writes(cluster: ClusterClient, host: MemberHost, version: str) -> None:
    """Raises Problem if a member of this release would drop writes as it joins. A restart would come too late."""
    if not drops_writes(version) or cluster.run(has_authentication(cluster.client)) is False:
        return
    users = cluster.settled(lambda: cluster.run(cluster.client.auth.user_list(timeout=cluster.timeout_s))).users
    if set(users) - {"root"}:
        problem = Problem("release-drops-writes", code=REFUSED, member=host.name, host=host.place, version=version)
        raise problem.suggest(Reset().line.with_arguments("--dry-run"))
