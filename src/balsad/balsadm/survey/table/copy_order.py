"""Which copies of the data still count, and which is advised first."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy, Relation

_OLD_S: Final = 7 * 86400
_GENERATIONS: Final = {Relation.PREDECESSOR: -1, Relation.SUCCESSOR: 1}
"""What clients have written to an emptied cluster does not outweigh the data that it has lost."""


def is_old(time: float, now: float) -> bool:
    return now - time > _OLD_S


def has_old_data(current: CurrentData) -> bool:
    """An unknown age is not old."""
    return current.origin is not None and is_old(current.origin.created_at, current.now)


def is_leftover(copy: DataCopy, now: float) -> bool:
    if copy.kind is CopyKind.MEMBER or copy.is_running:
        return False
    return bool(copy.written_at) and is_old(copy.written_at, now)


def is_outdated(copy: DataCopy, current: CurrentData) -> bool:
    """The rule about age: the copy's last write and the members' data, if any is left, are both over a week old."""
    return is_leftover(copy, current.now) and (has_old_data(current) or not current.is_member)


def is_declined(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the operator or a repair has chosen against the copy."""
    choices = current.choices
    if copy.mark in choices.marks and copy.kind is not CopyKind.MEMBER:  # a merged member must still be replaced
        return True
    if choices.rebuilt_at is not None and 0 < copy.revision < choices.rebuilt_at:
        return True
    until = choices.until.get(copy.kind)
    return until is not None and 0 < copy.written_at <= until


def ranked(copies: Iterable[DataCopy]) -> list[DataCopy]:
    """The best first. Keys order different histories, and the revision orders the copies of one.

    An outage can replace the members' data, so that no leftover is outdated. Recent data still comes before it.
    """

    def order(copy: DataCopy) -> tuple[int, ...]:
        is_other_history = copy.comparison is not None and copy.comparison.is_forked
        return (
            copy.is_settled,
            not copy.is_trusted,
            _GENERATIONS.get(copy.relation, 0),
            copy.is_leftover and copy.relation in (Relation.PREDECESSOR, Relation.DIVERGED),
            -_gain(copy),
            is_other_history or copy.relation is Relation.DIVERGED,  # in a tie, the current data stays
            bool(copy.continued_by),
            copy.missing_revisions - copy.revision,
            list(CopyKind).index(copy.kind),
            copy.is_damaged,
        )

    return sorted(copies, key=order)


def _gain(copy: DataCopy) -> int:
    """How many more keys are kept with this copy than with the current data."""
    if copy.comparison is None:
        return 0
    gain = len(copy.comparison.theirs.own) - len(copy.comparison.ours.own)
    if copy.relation is Relation.AHEAD:
        return max(gain, 0)
    return min(gain, 0) if copy.relation is Relation.CONTAINED else gain
