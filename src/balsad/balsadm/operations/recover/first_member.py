"""Decides whether one member of a new cluster starts alone, and the others join while it serves.

That gives the first write soonest, because no db is transferred before it, or only one. But etcd accepts the second
addition only after five seconds, and each member then loads the db after the other. So all start at once if:

    the data is small
    the cluster still serves, and is restored from a file: its new db is sent to all hosts before any member stops
    the members are pods: their StatefulSet starts them, and their volumes cannot be reached while they run
    members cannot be added: that needs the role root, and the credentials are not known to have it (root_access.py)
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.last_segment import list_segments
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.root_access import has_root_role
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError

_RESTORE_FACTOR: Final = 128
"""A file is sent to all hosts at the same time, so adding members saves time only at a much larger size."""


def with_route_of_survivor(session: ClusterSession, plan: ClusterPlan) -> ClusterPlan:
    """Record whether the plan's survivor starts alone, and whether balsadm will have the role root."""
    host = plan.host_of(plan.survivor)
    try:
        found = read_db(host, lambda view: (view.high_water * view.page_size, has_root_role(session, view)))
    except Problem:  # the verification of its files names the fault
        return plan
    if found is None:
        return plan
    size_bytes, has_root = found
    plan = replace(plan, lacks_root=not has_root)
    if host.name not in plan.members or not _are_on_hosts(plan.hosts) or not (has_root or len(plan.members) == 1):
        return plan
    is_small = size_bytes < TIMING.small_data_mib * 2**20 and len(list_segments(machine_of(host), host.log_dir)) <= 1
    return plan if is_small else replace(plan, first_member=host.name)


def first_of_restore(session: ClusterSession, plan: ClusterPlan, path: str) -> str:
    """For a cluster that is down. Return the name of the member that starts alone, or else an empty string."""
    if not _are_on_hosts(plan.hosts) or os.path.getsize(path) < _RESTORE_FACTOR * TIMING.small_data_mib * 2**20:
        return ""
    with suppress(OpsError), open_view(path) as view:  # the verification of the file names the fault
        if has_root_role(session, view):
            return min(plan.joining_hosts, key=lambda host: bool(host.ssh)).name  # preferably on this machine
    return ""


def _are_on_hosts(hosts: Sequence[MemberHost]) -> bool:
    return all(supervisor_of(host).is_data_reachable_while_running for host in hosts)
