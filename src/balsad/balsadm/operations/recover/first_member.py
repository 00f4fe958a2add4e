"""Decides whether one member of a new cluster starts alone, and the others join while it serves.

That gives the first write soonest, because no db is transferred before it, or only one. But etcd accepts the second
addition only after five seconds, and each member then loads the db after the other. So all start at once if:

    the data is small
    the cluster still serves, and is restored from a file: its new db is sent to all hosts before any member stops
    the members are pods: their StatefulSet starts them, and their volumes cannot be reached while they run
    members cannot be added: that needs the role root, and the credentials are not known to have it (root_access.py)
    a member could not join: the first would raise the cluster version above its program, or its own program is unknown
    a member would not work after joining: authentication is enabled, and its release has a snapshot defect
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.snapshot_defects import drops_writes, rejects_tokens
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import next_release, require_can_open
from balsad.balsadm.hosts.last_segment import list_segments
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.db_metadata import cluster_series, known_series
from balsad.balsadm.operations.recover.root_access import has_root_role
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.balsadm.texts import Note
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.bolt import View

_RESTORE_FACTOR: Final = 128
"""A file is sent to all hosts at the same time, so adding members saves time only at a much larger size."""


class _Source(NamedTuple):
    size_bytes: int
    series: str | None
    has_auth: bool
    has_root: bool


def with_route_of_survivor(session: ClusterSession, plan: ClusterPlan) -> ClusterPlan:
    """Record whether the plan's survivor starts alone, and whether balsadm will have the role root.

    Raises Problem if a member's program is too old for the cluster.
    """
    host = plan.host_of(plan.survivor)
    try:
        found = read_db(host, partial(_describe, session))
    except Problem:  # the verification of its files names the fault
        return plan
    if found is None:
        return plan
    if found.series is not None:
        series = found.series
        on_all(plan.joining_hosts, lambda joining: require_can_open(reinspect(joining), series))
    plan = replace(plan, lacks_root=not found.has_root)
    if host.name not in plan.members or not _are_on_hosts(plan.hosts):
        return plan
    if len(plan.members) > 1 and not _can_others_join(plan, host.name, found):
        return plan
    is_small = found.size_bytes < TIMING.small_data_mib * 2**20
    is_quick = is_small and len(list_segments(machine_of(host), host.log_dir)) <= 1
    return plan if is_quick else replace(plan, first_member=host.name)


def first_of_restore(session: ClusterSession, plan: ClusterPlan, path: str) -> str:
    """For a cluster that is down. Return the name of the member that starts alone, or else an empty string."""
    if not _are_on_hosts(plan.hosts) or os.path.getsize(path) < _RESTORE_FACTOR * TIMING.small_data_mib * 2**20:
        return ""
    with suppress(OpsError), open_view(path) as view:  # the verification of the file names the fault
        first = min(plan.joining_hosts, key=lambda host: bool(host.ssh)).name  # preferably on this machine
        if _can_others_join(plan, first, _describe(session, view)):
            return first
    return ""


def report_raised_version(output: Reporter, plan: ClusterPlan) -> None:
    """Warn if the members that are left out were the ones that have held the cluster version back. Raises Problem."""
    if not plan.gone and len(plan.members) == len(plan.hosts):
        return
    releases = _releases(plan).values()
    if any(release is None or release.balsad for release in releases):
        return
    lowest = min(release.series for release in releases if release is not None)
    for series in known_series([plan.host_of(plan.survivor)]):
        if series_of(series) < lowest:
            output.add_cost(Note("rebuild.raises-version", {"old": series, "new": series_name(lowest)}))


def can_join_later(first: Release | None, releases: Sequence[Release], series: str | None, *, has_auth: bool) -> bool:
    """Apply the last two rows of the table. `releases` are all that are known, and `series` is the cluster version."""
    if first is None:
        return False
    etcds = [release for release in releases if not release.balsad]
    if has_auth and any(rejects_tokens(release.version) or drops_writes(release.version) for release in etcds):
        return False
    if first.balsad:
        return True
    keeps_version = series is None or first.series <= series_of(series)
    return keeps_version and all(release.series >= first.series for release in etcds)


def _can_others_join(plan: ClusterPlan, first: str, source: _Source) -> bool:
    if not source.has_root:
        return False
    releases = _releases(plan)
    known = [release for release in releases.values() if release is not None]
    return can_join_later(releases[first], known, source.series, has_auth=source.has_auth)


def _releases(plan: ClusterPlan) -> dict[str, Release | None]:
    """By name: the release with which each new member starts; None if that is unknown."""
    releases = on_all(plan.joining_hosts, lambda host: next_release(reinspect(host)))
    return {host.name: release for host, release in zip(plan.joining_hosts, releases, strict=True)}


def _describe(session: ClusterSession, view: View) -> _Source:
    has_auth = FileBuckets("", view).get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"
    return _Source(view.high_water * view.page_size, cluster_series(view), has_auth, has_root_role(session, view))


def _are_on_hosts(hosts: Sequence[MemberHost]) -> bool:
    return all(supervisor_of(host).is_data_reachable_while_running for host in hosts)
