"""Selects the members whose keys are compared with the kept data, in groups of which only one is read.

A repair discards the data of some members, and keeps other data, such as that of the cluster or of a backup. A
`DataPosition` says where a member's data ends. `estimate` judges what the kept data lacks, from logs and a few sampled
writes alone.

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
    # The member serves, the kept data still gets its writes (`follows`), and both are seen to have one history.
    if position in serving and estimate.follows(position) and estimate.history(position) is Match.SAME:
        return False  # a difference would have shown in the hashes, which the caller has found equal
    # The estimate is conclusive if, for example, the member's log is a prefix of the kept one.
    return not estimate.is_conclusive(position)


def _add_to_group(position: DataPosition, groups: list[list[DataPosition]]) -> None:
    """Add a member to the first group that has all its lost writes, or else begin a new group."""
    for group in groups:
        if _is_covered_by(position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _is_covered_by(position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later`, whose log ends no earlier, include everything that is lost with this member."""
    if position.is_reported and later.is_reported:
        # Both are running pods, whose files cannot be read. One cluster ID and term count as one history.
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    # `db_reason` is set if the db file cannot be read in full. Such a member cannot stand in for another.
    return not later.db_reason and have_one_history(position, later)
