"""Counts the writes that are lost with a member: as log entries, as revisions, or as its whole history.

Revisions are often only a bound. A write that is still only in the log may fail, and then creates no revision.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.lost_writes import Bound, Loss, LossKind


def lost_entries(position: DataPosition, after: int) -> Loss | None:
    """Describe the loss of the logged writes after an index; None if there are none."""
    count = sum(index > after for index in position.writes)
    return member_loss(position, LossKind.ENTRIES, count) if count else None


def lost_revisions(position: DataPosition, after: int, *, source_may_have_more: bool = False) -> Loss | None:
    """Describe the loss of the member's revisions above `after`; None if there are none.

    `source_may_have_more` says that `after` is only a lower bound of the revision of the kept data.
    """
    if position.revision <= after:
        return None
    if not position.has_log or position.is_reported:  # its log may have more
        bound = Bound.AT_LEAST
    elif source_may_have_more or not position.has_exact_revision:
        bound = Bound.AT_MOST
    else:
        bound = Bound.EXACT
    return replace(member_loss(position, LossKind.REVISIONS, position.revision - after, after + 1), bound=bound)


def whole_history(position: DataPosition) -> Loss | None:
    """Describe the loss of all of a member's writes; None if it has none."""
    if not position.has_writes:
        return None
    if not position.has_known_revision:  # its db cannot be read
        has_whole_log = position.begins == 0
        return member_loss(position, LossKind.ENTRIES, len(position.writes) if has_whole_log else position.index)
    # The first write to a key has revision 2. Writes to users and leases have none.
    count = max(position.revision - 1, len(position.writes))
    loss = member_loss(position, LossKind.HISTORY, count, min(2, position.revision))
    return loss if position.has_log else replace(loss, bound=Bound.AT_LEAST)


def member_loss(position: DataPosition, kind: LossKind, count: int, first_revision: int = 0) -> Loss:
    """Build a `Loss` that records where the member's data ends, so that a later write is noticed."""
    return Loss(
        member=position.name,
        kind=kind,
        cluster_id=f"{position.cluster_id:x}",
        count=count,
        first_revision=first_revision,
        last_revision=position.revision,
        last_write=position.last_write,
    )
