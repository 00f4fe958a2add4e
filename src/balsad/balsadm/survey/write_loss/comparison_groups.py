"""Selects the members whose keys a repair's plan must read, to list what is lost with their data. Pure functions.

A repair discards the data of some members, and continues with the *kept data*: a snapshot, one member's data or the
running cluster. The planner already has an `estimate` of each member's loss, from logs and a few sampled writes.
Comparing all keys is exact, but transfers the member's data, so it is left out after another proof that no key is lost:

    the member has no data
    it serves, and has the same hash as the kept data
    its log is a prefix of the kept one, and nothing else differs

A sample that matches, or a similar revision, is no proof.

For example, a restore discards three members whose logs agree, and end at the indexes 61, 60 and 60. The first has all
writes of the others. They form one *group*, of which only the first is read.

A member is given by its `DataPosition`: where its log and its db file end.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.survey.member_files.histories import Match, compare_logs, revisions_fit_indexes
from balsad.balsadm.survey.member_files.positions import DataPosition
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
    if position.is_reported:
        return position in serving  # the files of a running pod cannot be read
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
    has_intact_db = not later.db_reason
    return has_intact_db and position.db_revision <= later.revision and _have_one_history(position, later)


def _have_one_history(position: DataPosition, later: DataPosition) -> bool:
    """Whether the logs of two members agree, and their revisions fit those logs."""
    if position.is_reported and later.is_reported:  # running pods, which only report a status through the API
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return compare_logs(position, later) is Match.SAME and revisions_fit_indexes(position, later)
