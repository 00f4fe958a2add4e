"""Salvages damaged members on trial, so that they can be ranked among the sources of a new cluster.

Only a salvage shows which revisions damaged files still hold. It works on a copy of them, so it costs a transfer.
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.table.sources import needs_new_cluster


def salvage_if_it_could_win(
    search: CopySearch, read: ReadCopy, newest: DataPosition | None
) -> tuple[DataCopy, KeySet | None]:
    """Salvage a damaged member that may be the best source of a new cluster, and return it with its keys.

    Any other copy is returned as it is, without keys. `newest` is the best intact data, if there is any.
    """
    copy = read.copy
    if copy.kind is not CopyKind.MEMBER or not copy.is_damaged:
        return copy, None
    if len(search.found) <= 1 and not search.has_backups:  # the only source needs no rank
        return copy, None
    if not needs_new_cluster(search.case):  # the member will get its data from the leader
        return copy, None
    if newest is not None and _is_behind(read.position, newest):
        return copy, None
    search.sources.output.status("copy.salvages", name=copy.name)
    with search.skipping(copy.name):
        return reading.salvaged(read)
    return copy, None  # the salvage has failed, and `skipping` has recorded why


def _is_behind(position: DataPosition, newest: DataPosition) -> bool:
    """Whether two intact logs show that the newest has everything."""
    if not (newest.has_log and position.has_log) or position.is_log_truncated:
        return False
    return position.end <= newest.end and has_same_history(position, newest)
