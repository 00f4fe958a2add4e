"""Waits for a member that joins without data, and works around the defects of etcd that affect such a member.

It gets a snapshot from the leader, or the leader's whole log if that is still complete.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import LONG_S, ClusterClient, WaitExpired
from balsad.balsadm.cluster.members import has_authentication
from balsad.balsadm.cluster.snapshot_defects import drops_writes, rejects_tokens
from balsad.balsadm.hosts.data_transfer import data_bytes
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import persist
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.gate import Disruption
from balsad.balsadm.operations.engine.same_keys import require_leader_revision
from balsad.balsadm.survey.table.actions import Reset

_EMPTY_BYTES: Final = 128 << 20
"""A member that has received nothing has up to two preallocated WAL segments."""


def await_data(
    cluster: ClusterClient, host: MemberHost, member_id: int, require_alive: Callable[[], None] = lambda: None
) -> None:
    """Wait until the member has caught up, and beyond the usual limit while its files grow. Raises Problem."""
    largest = 0
    while True:
        try:
            cluster.caught_up(member_id, host.name, require_alive)
        except WaitExpired:
            size = 0
            with suppress(Problem):  # the expired wait is reported, and can be resumed
                size = data_bytes(host)
            if size <= max(largest, _EMPTY_BYTES):
                raise
            largest = size
        else:
            persist_received_db(host)
            require_leader_revision(cluster, member_id, host.name)
            return


def refuse_dropped_writes(cluster: ClusterClient, host: MemberHost, version: str) -> None:
    """Raises Problem if a member of this release would drop writes as it joins. A restart would come too late."""
    if not drops_writes(version) or cluster.run(has_authentication(cluster.client)) is False:
        return
    listed = cluster.settled(lambda: cluster.run(cluster.client.auth.user_list(timeout=cluster.timeout_s)))
    if set(listed.users) - {"root"}:
        problem = Problem("release-drops-writes", code=REFUSED, member=host.name, host=host.place, version=version)
        raise problem.suggest(Reset().line.with_arguments("--dry-run"))


def restart_for_logins(
    cluster: ClusterClient, pass_gate: Callable[[Disruption], object], host: MemberHost, member_id: int
) -> bool:
    """Restart a member that has just got its data, if its release needs that to accept tokens. Raises Problem."""
    member = cluster.caught_up(member_id, host.name)
    assert member.status is not None
    if not rejects_tokens(member.status.version) or cluster.run(has_authentication(cluster.client)) is False:
        return False
    pass_gate(Disruption(name=host.name, member_id=member_id))
    cluster.disconnect()
    supervisor_of(host).restart()
    return True


def persist_received_db(host: MemberHost) -> None:
    """Sync the directory of the db file of a member that has caught up. Raises Problem.

    etcd does not sync the rename with which it adopts the leader's snapshot. If a power cut undoes that, etcd 3.5
    starts on its empty db, which by then has the snapshot's index.
    """
    if supervisor_of(host).is_data_reachable_while_running:
        persist(machine_of(host), f"{host.data_dir}/member/snap")


def free_replayed_history(
    cluster: ClusterClient, pass_gate: Callable[[Disruption], object], member_id: int, name: str
) -> None:
    """Defragment a member that has just joined, and clear its alarm, if it has reached its quota.

    The log has no defragmentations, so a member that replays it can exceed a quota that the others are below.
    """
    member = cluster.caught_up(member_id, name)
    assert member.status is not None
    quota_bytes = cluster.quota_bytes(member) or 0  # 0: unlimited or unknown
    is_full = 0 < quota_bytes <= member.status.dbSize
    if is_full or (member_id, "NOSPACE") in cluster.alarms():
        pass_gate(Disruption(name=member.name, member_id=member_id, may_pause=True))
        cluster.at(member.endpoint, lambda client: client.maintenance.defragment(timeout=LONG_S))
        cluster.clear_alarm("NOSPACE", member_id)
