"""Classifies a copy that shares no history with the current data. Pure functions.

Keys cannot order such data, so its `DataOrigin` does: when the data directory was created, and whether by a restore.

    PREDECESSOR   the members lost their data yesterday and started empty; the copy is what they had before
    SUCCESSOR     one server did so, beside a cluster that has kept its data
    FOREIGN       a file of another cluster, beside one that has had its data for over a week
    DIVERGED      nothing shows an order, so the operator must choose
"""

from __future__ import annotations

from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.screen import predates
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.table.copy_order import has_old_data, is_old


def relate_unrelated_server(origin: DataOrigin | None, position: DataPosition, current: CurrentData) -> Relation:
    """Order two servers. The one with the younger data has replaced the other if it has recently started empty."""
    if origin is None or current.origin is None:
        return Relation.DIVERGED
    if origin.created_at < current.origin.created_at:
        if _has_started_empty(current.origin, current.position) and not has_old_data(current):
            return Relation.PREDECESSOR
    elif origin.created_at > current.origin.created_at:
        if _has_started_empty(origin, position) and not is_old(origin.created_at, current.now):
            return Relation.SUCCESSOR
    return Relation.DIVERGED


def relate_unrelated_file(copy: DataCopy, current: CurrentData) -> Relation:
    """Decide whether a file holds what the cluster had before it started empty."""
    if has_old_data(current):  # the cluster has run for over a week without any of these keys
        return Relation.FOREIGN
    # A newer directory may be that of a test. A snapshot's time says nothing, because it may have been copied here.
    if copy.kind is CopyKind.DIRECTORY and not predates(copy, current):
        return Relation.DIVERGED
    if current.is_member and _has_started_empty(current.origin, current.position):
        return Relation.PREDECESSOR
    return Relation.DIVERGED


def _has_started_empty(origin: DataOrigin | None, position: DataPosition) -> bool:
    """Whether nothing shows a restore. From an empty start, each revision has needed an entry of the log."""
    if origin is None and not position.has_db:
        return False  # neither its directory nor its db file was read, so a restore would not show
    is_restored = origin is not None and origin.is_restored
    return not is_restored and position.db_revision <= position.db_index + 1
