"""Selects the members whose keys are all compared with the data that an operation keeps. Pure functions.

Each comparison transfers a member's data, so as few as possible are made. For example, a restore discards three members
whose logs agree, and end at the indexes 61, 60 and 60. They form one *group*, of which only the first is read.

The caller is planning a repair. `kept` is its estimate of the loss, from logs and a few sampled writes.
The first row that applies to a member decides:

    has no writes, or supplies the kept data                  not compared
    the serving members' hashes differ                        compared alone
    loses keys by the estimate                                compared, in a group if possible
    serves together with the kept data, and has its history   not compared
    anything else                                             compared alone if the estimate is uncertain
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.survey.member_files.histories import Match, compare_logs, have_one_revision_count
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.lost_keys import predicts_lost_keys


def groups_to_compare(
    kept: Kept, positions: Sequence[DataPosition], serving: Sequence[DataPosition], *, hashes_differ: bool
) -> list[list[DataPosition]]:
    """Group the members that lose writes, or whose writes the kept data is not seen to have.

    The first member of a group has the writes of the others, so only its keys are read.

    `serving` are the members that have a quorum. `hashes_differ` says that HashKV shows different data among them.
    """
    groups: list[list[DataPosition]] = []
    # The newest log comes first, so that it leads its group. `_is_prefix` relies on this order.
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or kept.is_source(position):
            continue
        if hashes_differ:  # then no log shows which keys a member has
            groups.append([position])
        elif _needs_comparison(kept, position, serving):
            _add_to_group(kept, position, groups)
    return groups


def _needs_comparison(kept: Kept, position: DataPosition, serving: Sequence[DataPosition]) -> bool:
    """Whether a member's keys must be read although no hashes differ."""
    if predicts_lost_keys(kept, position):
        return True
    if _serves_with_kept_data(kept, position, serving):
        return False  # its hash would show a difference
    return kept.is_unconfirmed(position)


def _serves_with_kept_data(kept: Kept, position: DataPosition, serving: Sequence[DataPosition]) -> bool:
    """Whether the member serves, the kept data gets its new writes, and both have one history."""
    return position in serving and kept.follows(position) and kept.history(position) is Match.SAME


def _add_to_group(kept: Kept, position: DataPosition, groups: list[list[DataPosition]]) -> None:
    """Add a member to the first group that has all its lost writes, or else begin a new group."""
    for group in groups:
        if _is_prefix(kept, position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _is_prefix(kept: Kept, position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later` include everything that is lost with this member."""
    both_lose_keys = predicts_lost_keys(kept, position) and predicts_lost_keys(kept, later)
    has_intact_db = not later.db_reason
    return both_lose_keys and has_intact_db and _have_one_history(position, later)


def _have_one_history(position: DataPosition, later: DataPosition) -> bool:
    """Whether the logs of two members agree, and their revisions fit those logs."""
    if position.is_reported and later.is_reported:  # their logs are in use, and were not read
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return compare_logs(position, later) is Match.SAME and have_one_revision_count(position, later)
