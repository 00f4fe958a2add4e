"""Selects the members whose keys are compared with the kept data, in groups of which only one is read.

A comparison transfers the data, so it is left out after another proof that no key is lost:

    the member has no data
    it serves, and has the same hash as the kept data
    its log is a prefix of the kept one, and nothing else differs

A sample that matches, or a similar revision, is no proof.

For example, a restore discards three members whose logs agree, and end at the indexes 61, 60 and 60. The first has
all writes of the others. They form one *group*, of which only the first is read.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, have_one_history
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.lost_keys import predicts_lost_keys


def groups_to_compare(
    estimate: Kept, positions: Sequence[DataPosition], serving: Sequence[DataPosition], *, hashes_differ: bool
) -> list[list[DataPosition]]:
    """Group the members that lose writes, or whose writes the kept data is not seen to have.

    The first member of a group has the writes of the others, so only its keys are read.

    `serving` have each served a linearizable read. `hashes_differ` says that HashKV has not shown them to be equal.
    """
    groups: list[list[DataPosition]] = []
    # The newest log comes first, so that it leads its group. `_is_covered_by` relies on this order.
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or estimate.is_source(position):
            continue  # it has nothing to lose, or its data is the kept data
        if hashes_differ:  # then no log shows which keys a member has
            groups.append([position])
        elif _needs_comparison(estimate, position, serving):
            _add_to_group(position, groups)
    return groups


def _needs_comparison(estimate: Kept, position: DataPosition, serving: Sequence[DataPosition]) -> bool:
    """Whether the estimate says that the member loses keys, or is uncertain about that."""
    if predicts_lost_keys(estimate, position):
        return True
    if position in serving and estimate.follows(position) and estimate.history(position) is Match.SAME:
        return False  # its hash would show a difference
    return not estimate.is_conclusive(position)


def _add_to_group(position: DataPosition, groups: list[list[DataPosition]]) -> None:
    """Add a member to the first group that has all its lost writes, or else begin a new group."""
    for group in groups:
        if _is_covered_by(position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _is_covered_by(position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later` include everything that is lost with this member."""
    if position.is_reported and later.is_reported:  # running pods, which only report a status through the API
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return not later.db_reason and have_one_history(position, later)
