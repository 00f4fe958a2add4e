"""Which copies of the data still count, and which is advised first.

The search in `copies/` asks which copies count. The rules that offer a choice of data sort them with `ranked`.

A copy that no longer counts is "settled": it blocks nothing, and ranks last. There are two reasons:

    declined   other data was chosen, as with `recover --from n1`, or by a later rebuild
    outdated   it is an old unused file (a "leftover"), such as /var/lib/etcd.bak from last year's upgrade, and the
               members' data has not been replaced recently
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from balsad.balsadm.survey.judgement import own_keys
from balsad.balsadm.survey.readings.copies import CopyKind, CurrentData, DataCopy, Relation

_OLD_S: Final = 7 * 86400


# ---- which copies count


def is_old(time: float, now: float) -> bool:
    return now - time > _OLD_S


def has_old_data(current: CurrentData) -> bool:
    """Whether the members are known to have had their data for over a week."""
    return current.origin is not None and is_old(current.origin.created_at, current.now)


def is_leftover(copy: DataCopy, now: float) -> bool:
    """Whether no member uses the copy, and its last write is known to be over a week old."""
    if copy.kind is CopyKind.MEMBER or copy.is_running or not copy.written_at:
        return False
    return is_old(copy.written_at, now)


def is_outdated(copy: DataCopy, current: CurrentData) -> bool:
    """The rule about age: the copy's last write and the members' data, if any is left, are both over a week old."""
    no_member_has_data = not current.is_member
    return is_leftover(copy, current.now) and (has_old_data(current) or no_member_has_data)


def is_declined(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the operator or a repair has chosen against the copy. An unknown revision or time shows no choice."""
    choices = current.choices
    is_declined_individually = copy.mark in choices.marks | choices.earlier_marks
    if is_declined_individually and copy.kind is not CopyKind.MEMBER:  # a merged member must still be replaced
        return True
    # A rebuild that was cut off may have reached only a minority. The others then serve on, at the old revisions.
    may_have_served_on = copy.kind is CopyKind.MEMBER and copy.is_running and current.needs_new_cluster
    if choices.rebuilt_at is not None and 0 < copy.revision < choices.rebuilt_at and not may_have_served_on:
        # A plan says nothing about files, so `was_stated_by_rebuild` checks the content of recent ones.
        is_recent_file = copy.kind in (CopyKind.SNAPSHOT, CopyKind.DIRECTORY) and not is_leftover(copy, current.now)
        if choices.source_revision is None or not is_recent_file:
            return True
    declined_until = choices.until.get(copy.kind)  # covers all copies of this kind up to that time
    if declined_until is None or not copy.written_at:
        return False
    return copy.written_at <= declined_until


# ---- their order


class _Merit(NamedTuple):
    """The criteria for the best copy, the most important first. A higher value is better."""

    is_unsettled: bool
    """False if the operator has chosen against the copy, or it is outdated."""
    is_trusted: bool
    """False for a file that another user could have written."""
    is_from_before_empty_start: bool
    """What clients have written to an emptied cluster does not outweigh the data that it has lost."""
    is_not_from_empty_start: bool
    """False for a server that has started again from nothing, beside the cluster."""
    is_recent: bool
    """False for an old file of another history. After an outage has replaced the members' data, it is not outdated."""
    gained_keys: int
    """The keys without a lease that only it has, minus those that only the current data has; 0 if not compared."""
    is_current_history: bool
    """With as many keys on both sides, the current data stays."""
    is_end_of_its_history: bool
    """False if a later copy continues it, as Tuesday's snapshot does Monday's."""
    usable_revisions: int
    preferred_kind: int
    """Higher for the kinds that `CopyKind` lists first."""
    is_intact: bool


def ranked(copies: Iterable[DataCopy]) -> list[DataCopy]:
    """Sort copies, the best first. Keys order different histories, and the revision orders the copies of one."""
    return sorted(copies, key=_merit, reverse=True)


def _merit(copy: DataCopy) -> _Merit:
    is_forked = copy.comparison is not None and copy.comparison.is_forked
    return _Merit(
        is_unsettled=not copy.is_settled,
        is_trusted=copy.is_trusted,
        is_from_before_empty_start=copy.relation is Relation.PREDECESSOR,
        is_not_from_empty_start=copy.relation is not Relation.SUCCESSOR,
        is_recent=not (copy.is_leftover and copy.relation in (Relation.PREDECESSOR, Relation.DIVERGED)),
        gained_keys=_gain(copy),
        is_current_history=not is_forked and copy.relation is not Relation.DIVERGED,
        is_end_of_its_history=not copy.continued_by,
        usable_revisions=copy.revision - copy.missing_revisions,
        preferred_kind=-list(CopyKind).index(copy.kind),
        is_intact=not copy.is_damaged,
    )


def _gain(copy: DataCopy) -> int:
    """How many more keys are kept with this copy than with the current data."""
    if copy.comparison is None:
        return 0
    gain = len(copy.own_keys) - len(own_keys(copy.comparison.ours))
    # Within one history, the earlier state has only the keys that were deleted later. Those are no gain.
    if copy.relation is Relation.AHEAD:
        return max(gain, 0)
    return min(gain, 0) if copy.relation is Relation.CONTAINED else gain
