"""Checks whether the local copy of a survivor's data is still current. All functions raise Problem.

    the survivor's data dir -> COPY, beside the journal -> NEW_DB, which the new members get; or NEW_PATCH

Either can become outdated: members run until the operation stops them, and may be started after an interruption.
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.new_data import NEW_DB, NEW_PATCH
from balsad.balsadm.operations.recover.survivor_patch import read_patched_source
from balsad.balsadm.operations.recover.survivors import COPY
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.member_files.positions import DataPosition, read_copy, read_positions
from balsad.balsadm.survey.write_loss.kept_log import KeptLog


def is_db_current(plan: ClusterPlan, journal: Journal) -> bool:
    """Whether the new db exists, and has everything that the surviving member has now."""
    if not plan.has_new_db or not os.path.exists(journal.path(NEW_PATCH if plan.is_patched else NEW_DB)):
        return False
    (log,) = read_positions([plan.host_of(plan.survivor)])
    copy = copied_log(plan, journal)
    if copy.end != plan.applied_log:
        return False  # the db was made from an earlier copy
    if not log.has_log or log.end != copy.end:
        return False  # the member has run since the copy, or its log can no longer rule that out
    # Equal ends do not prove equal data: the log or the db file may have been replaced.
    return may_share_history(copy, log) and log.db_revision <= copy.revision


def newer_logs(
    plan: ClusterPlan, journal: Journal, cluster: ClusterClient, hosts: Sequence[MemberHost]
) -> list[DataPosition]:
    """Return the logs on these hosts that could be the source, and have writes that the copy lacks.

    A member without a readable log cannot be the source. If its db file is ahead, the data gate states that loss.
    """
    if plan.is_survivor_named:  # the operator has named the source with --from
        hosts = [host for host in hosts if host.name == plan.survivor]
    copy = copied_log(plan, journal)
    logs = read_positions(hosts, or_ask=cluster)
    return [log for log in logs if log.cluster_id == copy.cluster_id and KeptLog(copy).lacks(log)]


def copied_log(plan: ClusterPlan, journal: Journal) -> DataPosition:
    read = read_patched_source if plan.is_patched else read_copy
    return read(plan.survivor, journal.path(COPY))


def planned_first(logs: Sequence[DataPosition], source: str) -> list[DataPosition]:
    """Order logs so that the planned source wins a tie. Only its data has been verified."""
    return sorted(logs, key=lambda log: log.name != source)
