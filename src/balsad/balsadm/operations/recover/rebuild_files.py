"""Finds the work files that an interrupted rebuild has lost. rebuild_resumption.py decides what follows from that.

All functions raise Problem, OSError.
"""

from __future__ import annotations

import json
import os
from pathlib import Path

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.hosts import staging
from balsad.balsadm.hosts.data_origin import RECORD_NAME
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.host_script import archive_name
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.work_files import is_whole_archive
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.new_data import NEW_DB, NEW_PATCH
from balsad.balsadm.operations.recover.survivor_copy import copied_log
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.operations.recover.v2_data import KEPT_V2


def find_lost_file(plan: ClusterPlan, journal: Journal) -> str:
    """Return a missing or damaged file of those that the new data is made of; empty if there is none."""
    if not plan.has_new_db:
        return ""
    for host in plan.founding_hosts:
        if not is_whole_archive(archive := journal.path(archive_name(host.name))):
            return archive
    if os.path.exists(v2_keys := journal.path(KEPT_V2)) and not _is_json(v2_keys):
        return v2_keys
    if plan.is_from_survivor and not _is_copy_whole(plan, journal):
        return journal.path(COPY)
    db = journal.path(NEW_PATCH if plan.is_patched else NEW_DB)
    has_checksum = os.path.exists(db) and staging.identify(db).partition("-")[2] == plan.db_id.partition("-")[2]
    return "" if has_checksum else db


def restore_record(plan: ClusterPlan, journal: Journal) -> None:
    """Copy the record that the joining members get from the first member's data, if the local one is lost."""
    if not _is_json(path := journal.path(RECORD_NAME)):
        first = plan.host_of(plan.first_member)
        replace_file(path, (read_file(machine_of(first), f"{first.data_dir}/member/{RECORD_NAME}") or "").encode())


def _is_copy_whole(plan: ClusterPlan, journal: Journal) -> bool:
    try:
        copy = copied_log(plan, journal)
    except (FileNotFoundError, ValueError):
        return False
    return copy.has_log and plan.applied_log in (copy.end, (0, 0))  # an earlier release has not recorded it


def _is_json(path: str) -> bool:
    try:
        json.loads(Path(path).read_bytes().decode(errors="replace"))
    except (FileNotFoundError, ValueError):
        return False
    return True
