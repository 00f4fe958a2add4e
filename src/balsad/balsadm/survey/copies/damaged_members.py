"""Salvages damaged members on trial, so that they can be ranked among the sources of a new cluster.

Only a salvage shows which revisions damaged files still hold. It works on a copy of them, so it costs a transfer.
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.table.sources import needs_new_cluster


def salvage_if_it_could_win(
    search: CopySearch, read: ReadCopy, newest: DataPosition | None
) -> tuple[DataCopy, KeySet | None]:
    """Salvage a damaged member that may be the best source of a new cluster, and return it with its keys.

    Any other copy is returned as it is, without keys. `newest` is the best intact data, if there is any.
    """
    if _could_be_best_source(search, read, newest):
        search.sources.output.status("copy.salvages", name=read.copy.name)
        with search.skipping(read.copy.name):  # catches a failure, and records it for the report
            return reading.salvaged(read)
    return read.copy, None


def _could_be_best_source(search: CopySearch, read: ReadCopy, newest: DataPosition | None) -> bool:
    """Whether it is a damaged member that competes with other copies to become the source of a new cluster."""
    is_damaged_member = read.copy.kind is CopyKind.MEMBER and read.copy.is_damaged
    has_competitors = len(search.found) > 1 or search.has_backups
    if is_damaged_member and has_competitors and needs_new_cluster(search.case):
        return newest is None or not _is_behind(read.position, newest)
    return False


def _is_behind(position: DataPosition, newest: DataPosition) -> bool:
    """Whether two intact logs show that the newest has everything."""
    are_logs_usable = newest.has_log and position.has_log and not position.is_log_truncated
    return are_logs_usable and position.end <= newest.end and may_share_history(position, newest)
