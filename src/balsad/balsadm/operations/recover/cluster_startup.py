"""Waits for a new cluster whose members have just been started.

`cluster.until` repeats a check until its result is not None. `cluster.follow` replaces the client's endpoints.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.errors import AuthFailedError, RequestError


def await_new_cluster(cluster: ClusterClient, plan: ClusterPlan, names: Sequence[str]) -> list[MemberStatus]:
    """Point `cluster` at the new members, and return them once those with these names have a leader. Raises Problem."""
    old_endpoints = list(cluster.client.endpoints)
    cluster.until("clients", lambda: _find_endpoints(cluster, plan, old_endpoints))
    return cluster.until("members", lambda: _members_if_all_serve(cluster, plan, names))


def _find_endpoints(cluster: ClusterClient, plan: ClusterPlan, old_endpoints: Sequence[str]) -> list[str] | None:
    """Point the client at the new cluster, and return its endpoints; None if no member responds yet.

    Members may have moved, and servers of the old cluster may still respond at the old addresses.
    """
    with suppress(RequestError):
        # A cluster with users accepts no request without a token, and could not issue one until now.
        cluster.run(cluster.client.connect())
    responses = cluster.memberships(cluster.client.endpoints)
    endpoints = [response.source for response in responses if plan.is_new_cluster(response.cluster_id)]
    if endpoints:
        cluster.follow(endpoints)
        return endpoints
    if (problem := cluster.credentials_problem()) is not None:
        raise Problem("restored-unverified", reason=problem.facts["reason"]) from problem
    # For the next attempt, ask the hosts at which client URLs their new processes listen.
    joining = [HostWork(plan.host_of(name), plan.stamp) for name in plan.members]
    served = [url for urls in on_all(joining, HostWork.serves_at) for url in urls]
    cluster.follow([*served, *old_endpoints])
    return None


def _members_if_all_serve(cluster: ClusterClient, plan: ClusterPlan, names: Sequence[str]) -> list[MemberStatus] | None:
    try:
        cluster.run(cluster.client.connect())
    except AuthFailedError as error:  # The restored data has the passwords of its time.
        raise Problem("restored-unverified", reason=error.text) from error
    members = cluster.probe()
    with_leader = {member.name for member in members if member.status is not None and member.status.leader}
    if with_leader.issuperset(names) and plan.is_new_cluster(f"{members[0].cluster_id:x}"):
        return members
    return None
