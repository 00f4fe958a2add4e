"""What the comparison of a copy's keys with the current data means. Pure functions.

`relate` takes the first row that applies. Equal data fits both the second and the third, and must raise no alarm.

    the copy                                  for example                                     relation
    could not be compared                                                                     UNKNOWN
    has nothing to lose (containment.py)      last night's snapshot                           CONTAINED
    has all of the current data               the directory that an older snapshot replaced   AHEAD
    shares some history with it               the same, once clients have created new keys    DIVERGED
    shares none                               the data from before an empty start             see unrelated.py

In a comparison, `theirs` is the copy and `ours` is the current data. A side's *own* keys are those that only it has
created or changed.
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import Comparison
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.containment import is_contained
from balsad.balsadm.survey.copies.model import CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.screen import Screening
from balsad.balsadm.survey.copies.unrelated import relate_unrelated_file, relate_unrelated_server
from balsad.balsadm.survey.table.copy_order import is_declined, is_outdated


def relate(copy: DataCopy, screening: Screening, current: CurrentData, origin: DataOrigin | None = None) -> Relation:
    """Classify a compared copy by the table above. `origin` is that of the copy's own server, if it has one."""
    comparison = copy.comparison
    if comparison is None:
        return Relation.UNKNOWN
    if is_contained(copy, comparison.theirs, screening, current):
        return Relation.CONTAINED
    if _has_everything(copy, comparison, current):
        return Relation.AHEAD
    if comparison.is_related:
        return Relation.DIVERGED
    if copy.is_server:
        return relate_unrelated_server(origin, screening.position, current)
    return relate_unrelated_file(copy, current)


def is_settled(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the operator need not be asked about a copy, because it was declined or is too old to matter."""
    if is_declined(copy, current):
        return True
    return is_outdated(copy, current) and not _may_become_source(copy, current)


def _may_become_source(copy: DataCopy, current: CurrentData) -> bool:
    """Whether a new cluster may be made from the copy. Even an old one can be the best that is left."""
    has_other_history = copy.comparison is not None and copy.comparison.is_forked
    return current.needs_new_cluster and not has_other_history


def _has_everything(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether going back to the copy would lose nothing of the current data."""
    ours, theirs = comparison.ours, comparison.theirs
    if current.needs_new_cluster and _is_later_state_of_survivor(copy, comparison, current):
        # Such as a backup that is newer than the only survivor. This is an exception to the next rule:
        # the keys that only the survivor has were deleted before the backup was written.
        return True
    cluster_has_own_changes = bool(ours.own_count or ours.deleted)
    if cluster_has_own_changes:
        return False
    is_file_with_deletions = bool(theirs.deleted) and not copy.is_server
    if is_file_with_deletions:
        return False  # the cluster may have been restored to get these keys back
    if ours.may_be_earlier_state:
        return True
    # There are two histories. The copy is ahead only if all differences are its own keys.
    return theirs.own_count > 0 and not comparison.conflicts


def _is_later_state_of_survivor(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether the data that has survived an outage merely lags behind the copy."""
    is_intact_server = copy.is_server and not copy.is_damaged
    if current.is_member and is_intact_server:
        return False  # each of two servers may have accepted writes of its own
    return comparison.is_related and comparison.ours.may_be_earlier_state
