"""Decides whether one member of a new cluster starts alone, and the others join while it serves.

That gives the first write soonest, because no db is transferred before it, or only one. But etcd accepts the second
addition only after five seconds, and each member then loads the db after the other. `choose_route` has the rules.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from enum import StrEnum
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
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.member_data.db_metadata import cluster_series, known_series
from balsad.balsadm.operations.rebuild.plan import ClusterPlan
from balsad.balsadm.operations.rebuild.root_access import has_root_role
from balsad.balsadm.output.report import Detail
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.balsadm.texts import Note
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_store import FileBuckets
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View

_RESTORE_FACTOR: Final = 128
"""A file is sent to all hosts at the same time, so adding members saves time only at a much larger size."""


class Reason(StrEnum):
    """Why one member starts alone, or all start at once. The values are the IDs of the messages."""

    SERVING = "rebuild.route-serving"
    PODS = "rebuild.route-pods"
    LEFT_OUT = "rebuild.route-left-out"
    SMALL = "rebuild.route-small"
    UNREAD = "rebuild.route-unread"
    USERS = "rebuild.route-users"
    NO_ROOT = "rebuild.route-no-root"
    CANNOT_JOIN = "rebuild.route-cannot-join"
    LARGE = "rebuild.route-large"


class Route(NamedTuple):
    reason: Reason
    first_member: str = ""
    """Empty if all members start at once."""

    @property
    def explanation(self) -> Detail:
        return Detail(Note(self.reason.value, {"member": self.first_member}))


class _Db(NamedTuple):
    """What the source's db file shows."""

    size_bytes: int
    series: str | None
    has_auth: bool
    has_root: bool


def choose_route(
    plan: ClusterPlan, candidate: str, db: _Db | None, *, is_small: Callable[[], bool], is_serving: bool = False
) -> Route:
    """Decide whether `candidate` starts alone. The first row that applies is the reason. Raises Problem.

    reason        condition                                                                      who starts
    SERVING       the cluster serves, so a file's new db reaches all hosts before they stop      all
    PODS          a StatefulSet starts the members, and their volumes are closed while they run  all
    LEFT_OUT      the survivor is no member of the new cluster                                   all
    SMALL         a survivor has below 8 MiB and one log segment, or a file below 1 GiB          all
    UNREAD        the source's db file is damaged, or could not be read                          all
    USERS         the new cluster may get other users than the source has                        all
    NO_ROOT       adding members needs the role root, which the credentials lack                 all
    CANNOT_JOIN   another member could not join, or would not work then (`can_join_later`)       all
    LARGE         otherwise                                                                      the candidate

    With the kind of source (sources/kinds.py), that makes six routes. Salvaged data is a file that counts as UNREAD.

    source                                                    LARGE                      any other reason
    a survivor                                                patched on its host        copied, sent to all hosts
    a survivor whose db changes, is damaged or fills a quota  copied, sent to its host   the same
    a backup or a snapshot file                               sent to one host           sent to all hosts
    salvaged data                                             never                      sent to all hosts
    """
    if is_serving:
        return Route(Reason.SERVING)
    if not all(supervisor_of(host).is_data_reachable_while_running for host in plan.hosts):
        return Route(Reason.PODS)
    if candidate not in plan.members:
        return Route(Reason.LEFT_OUT)
    if is_small():
        return Route(Reason.SMALL)
    if db is None:
        return Route(Reason.UNREAD)
    if plan.possible_gap is not None and plan.possible_gap.may_lack_users:
        return Route(Reason.USERS)
    if len(plan.members) > 1:
        if not db.has_root:
            return Route(Reason.NO_ROOT)
        releases = _releases(plan)
        known = list(filter(None, releases.values()))
        if not can_join_later(releases[candidate], known, db.series, has_auth=db.has_auth):
            return Route(Reason.CANNOT_JOIN)
    return Route(Reason.LARGE, candidate)


def route_of_survivor(session: ClusterSession, plan: ClusterPlan) -> tuple[ClusterPlan, Route]:
    """Record whether the plan's survivor starts alone, and whether balsadm will have the role root.

    Raises Problem if a member's program is too old for the cluster.
    """
    host, db = plan.host_of(plan.survivor), None
    with suppress(Problem):  # the verification of its files names the fault
        db = read_db(host, partial(_describe, session))
    if db is not None:
        plan = replace(plan, lacks_root=not db.has_root)
        if db.has_auth and plan.possible_gap is not None:
            plan = replace(plan, possible_gap=replace(plan.possible_gap, may_lack_users=False))
        if (series := db.series) is not None:
            on_all(plan.joining_hosts, lambda joining: require_can_open(reinspect(joining), series))

    def is_small() -> bool:
        has_small_db = db is not None and db.size_bytes < TIMING.small_data_mib * 2**20
        return has_small_db and len(list_segments(machine_of(host), host.log_dir)) <= 1

    route = choose_route(plan, host.name, db, is_small=is_small)
    return replace(plan, first_member=route.first_member), route


def route_of_file(session: ClusterSession, plan: ClusterPlan, path: str, *, is_serving: bool) -> Route:
    """Choose the route for a backup or a db file. Raises Problem."""
    is_small, db = os.path.getsize(path) < _RESTORE_FACTOR * TIMING.small_data_mib * 2**20, None
    if not is_small and not is_serving:  # reading it may ask for a password
        with suppress(OpsError), open_view(path) as view:  # the verification of the file names the fault
            db = _describe(session, view)
    candidate = min(plan.joining_hosts, key=lambda host: bool(host.ssh)).name  # preferably on this machine
    return choose_route(plan, candidate, db, is_small=lambda: is_small, is_serving=is_serving)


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
    """Whether the other members can join the first. `releases` are all that are known; `series` is the cluster version.

    They cannot if the first would raise the cluster version above their programs, or if its own program is unknown.
    With authentication, they would not work after joining if their release has a snapshot defect.
    """
    if first is None:
        return False
    etcds = [release for release in releases if not release.balsad]
    if has_auth and any(rejects_tokens(release.version) or drops_writes(release.version) for release in etcds):
        return False
    if first.balsad:
        return True
    keeps_version = series is None or first.series <= series_of(series)
    return keeps_version and all(release.series >= first.series for release in etcds)


def _releases(plan: ClusterPlan) -> dict[str, Release | None]:
    """By name: the release with which each new member starts; None if that is unknown."""
    releases = on_all(plan.joining_hosts, lambda host: next_release(reinspect(host)))
    return {host.name: release for host, release in zip(plan.joining_hosts, releases, strict=True)}


def _describe(session: ClusterSession, view: View) -> _Db:
    buckets = FileBuckets("", view)
    has_auth = buckets.get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"
    return _Db(view.high_water * view.page_size, cluster_series(view), has_auth, has_root_role(session, buckets))
