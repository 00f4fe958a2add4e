"""`make_data`: turns the source of a rebuild into the members' new data, and records the result in the plan.

    verify the source -> record where it ends -> compact it -> check the quota and the disks -> write the archives

The planner calls it before any member stops. Only for a survivor whose files still change does a later step call it.
It works in the journal's directory, where COPY is the fetched data dir of a member, and NEW_DB is the result.

An intact survivor that starts alone needs only the last of these stages: see survivor_patch.py.

Two flags tell the three kinds of source apart:

    source                     `source.is_from_member`   `plan.is_from_survivor`   over the quota
    a member's intact data     yes                       yes                       accepted
    a member's salvaged data   yes                       no                        refused
    a backup or a file         no                        no                        refused
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from balsad.balsadm.base.problem import os_errors_as
from balsad.balsadm.base.state_dir import is_scratch_file
from balsad.balsadm.history.data_dir import data_dir_of
from balsad.balsadm.history.v2_keys import V2State
from balsad.balsadm.history.verifier import compact_source, require_quota, verify_source
from balsad.balsadm.hosts.data_origin import RECORD_NAME, read_marks
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.db_patch import PatchedDb
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.db_metadata import cluster_series, revision_of, storage_version
from balsad.balsadm.operations.recover.new_data import NEW_DB, write_archives
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.operations.recover.v2_data import carried_over, record_kept, supports_v2
from balsad.balsadm.survey.member_files.positions import read_copy
from balsad.balsadm.survey.write_loss.snapshot_mark import read_mark
from balsad.server.env import Disk
from balsad.server.offline.db_file import open_view

_NO_QUOTA: Final = 0


@dataclass(frozen=True, slots=True)
class SourceFile:
    """The db file from which the new cluster is made."""

    path: str
    name: str
    """What messages call it."""
    is_from_member: bool = False
    """Whether this operation has made it from COPY, a member's data dir. It is then verified, and may be used up."""
    is_partial: bool = False
    """Whether it was salvaged from damaged files, and lacks writes."""
    salvaged_from: str = ""
    """The fingerprint of the files from which it was salvaged; empty if it was not."""
    edit_db: Callable[[str], None] | None = None
    """Changes the compacted db file in place. A restore leaves out the locks of earlier holders: old_leases.py."""


def make_data(plan: ClusterPlan, source: SourceFile, directory: str) -> ClusterPlan:
    """Write the new db and each member's archive to `directory`, and return the updated plan. Raises Problem."""
    if not source.is_from_member:
        verify_source(source.path, source.name)
    plan = with_source_described(plan, source.path, is_partial=source.is_partial, salvaged_from=source.salvaged_from)

    hosts = plan.joining_hosts
    db = os.path.join(directory, NEW_DB)
    quota_bytes = quota_of(plan)
    with os_errors_as("system", path=db):
        compact_source(
            source.path, source.name, db, quota_bytes, moves_it=source.is_from_member or is_scratch_file(source.path)
        )
        if source.edit_db is not None:
            source.edit_db(db)
    if not plan.is_from_survivor:  # A survivor's data is accepted anyway: a full cluster is better than none.
        require_quota(db, source.name, quota_bytes)
    on_all(hosts, lambda host: HostWork(host, plan.stamp).require_space(os.path.getsize(db)))
    if plan.origin is not None and plan.origin.is_member:  # the backup target will record where the source ended
        plan = replace(plan, origin=replace(plan.origin, revision=revision_of(db)))

    v2, drops_v2_keys = _read_v2_keys(plan, source, directory, hosts)
    return write_new_data(plan, db, directory, v2, drops_v2_keys, source_index=plan.applied_log[1])


def quota_of(plan: ClusterPlan) -> int:
    """The lowest quota of the new members; 0 if none is known."""
    return min((host.quota_bytes for host in plan.joining_hosts if host.quota_bytes > 0), default=_NO_QUOTA)


def write_new_data(
    plan: ClusterPlan,
    db: str,
    directory: str,
    v2: V2State,
    drops_v2_keys: bool,
    source_index: int,
    patched: PatchedDb | None = None,
) -> ClusterPlan:
    """Rewrite a db file for the new cluster, write the archives, and return the updated plan. Raises Problem."""
    record_kept(directory, v2)
    marks = tuple(sorted({mark for own_marks in on_all(plan.joining_hosts, read_marks) for mark in own_marks}))
    data = write_archives(
        db,
        plan.founding_hosts,
        directory,
        plan.token,
        plan.old_revision_min,
        includes_db=False,
        v2_tree=v2.saved,
        earlier_marks=marks,
        source_index=source_index,
        patched=patched,
        rebuild=plan.record,
        skipped_billions=int(plan.may_follow_rebuild),
    )
    if plan.later_hosts:
        Path(directory, RECORD_NAME).write_bytes(data.record.encode())
    return replace(
        plan,
        revision=data.revision,
        written_cluster_id=f"{data.cluster_id:x}",
        db_id=data.db_id,
        drops_v2_keys=drops_v2_keys,
        keeps_all_v2_keys=not drops_v2_keys,
    )


def _read_v2_keys(
    plan: ClusterPlan, source: SourceFile, directory: str, hosts: list[MemberHost]
) -> tuple[V2State, bool]:
    """Return the keys of the v2 API that the new members get, and whether any others are left behind.

    They are not in a db file, so only a whole data dir can supply them.
    """
    data_dir = os.path.join(directory, COPY) if source.is_from_member else data_dir_of(source.path)
    if data_dir and supports_v2(plan.former_version):
        return carried_over(data_dir, hosts)
    return V2State(), False


def with_source_described(
    plan: ClusterPlan, path: str, disk: Disk | None = None, *, is_partial: bool = False, salvaged_from: str = ""
) -> ClusterPlan:
    """Record where the source ends and which releases can open it, before a compaction changes the file."""
    with open_view(path, disk) as view:
        mark = read_mark(view, is_partial=is_partial, salvaged_from=salvaged_from)
        if (series := cluster_series(view)) is not None:
            plan = replace(plan, former_version=max(plan.former_version, series, key=series_of))
    return replace(plan, source_mark=mark, source_digest="", data_version=storage_version(path, disk))


def with_applied_log(plan: ClusterPlan, directory: str, uncommitted_entries: int) -> ClusterPlan:
    """Record that the db contains the whole log of COPY, including the entries above its commit index."""
    position = read_copy(plan.survivor, os.path.join(directory, COPY))
    return replace(plan, uncommitted_entries=uncommitted_entries, applied_log=(position.term, position.index))
