"""Reads the hosts that the operator has declared lost with --gone, because they may have returned. Changes nothing.

    the host                                                   the rebuild
    does not respond, or has no readable log of the cluster    continues, and states that the loss is unknown
    has a log with no write beyond the other members' logs     continues, and leaves it behind
    has writes that no other member has                        is refused: `gone-has-writes`

It is checked before the confirmation prompt, again under the lock, and when an interrupted rebuild is resumed.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.inspection import find_any_data
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.logins import expecting_lost_host
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.inputs import Depth, visiting_hosts
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.table.situation import RECOVER
from balsad.balsadm.survey.write_loss.kept_log import KeptLog


class GoneHasWrites(Problem):
    """A host that was declared lost responds, and has writes that the rebuild would lose."""

    def __init__(self, names: Sequence[str]) -> None:
        super().__init__("gone-has-writes", code=REFUSED, members=", ".join(names))
        self.names = tuple(names)


def refuse_writes_on_gone_hosts(
    cluster: ClusterClient, gone: Sequence[KnownMember], hosts: Sequence[MemberHost], cluster_id: str
) -> None:
    """Apply the table. `hosts` are those of the other members. Raises Problem."""
    if not gone or cluster.session.connection.statefulset is not None:  # Kubernetes confirms that a pod is gone
        return
    with visiting_hosts(Depth.ALL_HOSTS):
        found = on_all(gone, partial(_read_logs, cluster.session))
    logs = [log for of_host in found for log in of_host if cluster_id in ("", f"{log.cluster_id:x}")]
    if logs and (names := with_own_writes(logs, read_positions(hosts, or_ask=cluster))):
        raise GoneHasWrites(names).suggest(RECOVER)


def with_own_writes(logs: Sequence[DataPosition], others: Sequence[DataPosition]) -> list[str]:
    """Name the members whose logs have a write that is in none of the `others`."""
    names = []
    for log in logs:
        related = [KeptLog(other) for other in others if other.cluster_id == log.cluster_id]
        if log.has_writes and all(kept.lacks(log) for kept in related):
            names.append(log.name)
    return list(dict.fromkeys(names))


def _read_logs(session: ClusterSession, member: KnownMember) -> list[DataPosition]:
    """Return the logs on a member's host; none if it cannot be read."""
    if member.client_urls and all(map(routes.is_unreachable, member.client_urls)):
        return []  # a connection to it is pending right now, so a login would only add its timeout
    try:
        with expecting_lost_host():
            hosts = find_any_data(member.name, member.peer_urls, session.connection.host_settings(member.name))
            return [log for log in read_positions(hosts) if log.has_log]
    except Problem:
        return []
