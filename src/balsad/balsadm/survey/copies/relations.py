"""Orders a compared copy and the current data, so that the better one can be advised. Pure functions.

`relate` takes the first row that applies. Keys cannot order data without a common history, so its `DataOrigin` does.

    the copy                         for example                                                   relation
    proves no loss (judgement.py)    last night's snapshot                                         CONTAINED
    has all of the current data      the directory that an older snapshot replaced                 AHEAD
    shares some history with it      the same, once clients have created new keys                  DIVERGED
    shares none                      what the members had before they started empty                PREDECESSOR
                                     a server that has started empty beside the cluster            SUCCESSOR
                                     a file beside a cluster that has had its data for a week      FOREIGN
                                     anything else                                                 DIVERGED

In a `Comparison`, `ours` is the current data and `theirs` is the copy. Each side has its `own` keys, which only it has
written, and the keys that only it has `deleted`. It `may_be_earlier_state` if nothing shows that the other side is not
simply a later state of it. `Screening` is the evidence from samples and logs, from before the keys were compared. An
*origin* says when a server got its data (`created_at`), and whether that was by a restore.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.history.comparing.comparison import Comparison
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.screen import Screening, contradicts, predates
from balsad.balsadm.survey.judgement import Judgement, judge, own_keys
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.readings.copies import CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.readings.host import EMPTY_REVISION
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_old, is_outdated


def relate(
    copy: DataCopy, comparison: Comparison, screening: Screening, current: CurrentData, origin: DataOrigin | None = None
) -> DataCopy:
    """Return a copy with its judgement and its relation. `origin` is that of the copy's own server, if it has one."""
    # v2 keys have no history to look up. But a restore begins another log and drops them all. So they count as lost if
    # the copy has some, the cluster has none of them, and its log does not continue the copy's.
    has_dropped_v2 = bool(comparison.theirs.own_v2) and screening.has_other_log and not comparison.shares_v2_keys
    judgement = judge(
        comparison, has_other_write=screening.has_other_write or has_dropped_v2, counts_deletions=copy.is_server
    )
    # A member whose log the cluster cannot have continued needs new data even with equal keys, so it is not CONTAINED.
    cannot_rejoin = copy.kind is CopyKind.MEMBER and contradicts(screening, current.position)

    if judgement is not Judgement.PROVEN and not cannot_rejoin:
        relation = Relation.CONTAINED
    elif _has_everything(copy, comparison, current):
        relation = Relation.AHEAD
    elif comparison.is_related:
        relation = Relation.DIVERGED
    elif copy.is_server:
        relation = _relate_unrelated_server(origin, screening.position, current)
    else:
        relation = _relate_unrelated_file(copy, current)
    return replace(copy, comparison=comparison, judgement=judgement, relation=relation)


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
        # An example is a backup that is newer than the only surviving member. This is an exception to the next rule:
        # the keys that only the survivor has were deleted before the backup was written.
        return True
    cluster_has_own_changes = bool(own_keys(ours) or ours.deleted)
    if cluster_has_own_changes:
        return False
    is_file_with_deletions = bool(theirs.deleted) and not copy.is_server
    if is_file_with_deletions:
        return False  # the cluster may have been restored to get these keys back
    if ours.may_be_earlier_state:
        return True
    # There are two histories. The copy is ahead only if all differences are its own keys.
    return bool(own_keys(theirs)) and not comparison.conflicts


def _is_later_state_of_survivor(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether the data that has survived an outage merely lags behind the copy."""
    is_intact_server = copy.is_server and not copy.is_damaged
    # `is_member` is False if the members have lost their data, and a file stands in as the current data.
    if current.is_member and is_intact_server:
        return False  # each of two servers may have accepted writes of its own
    return comparison.is_related and comparison.ours.may_be_earlier_state


def _relate_unrelated_server(origin: DataOrigin | None, position: DataPosition, current: CurrentData) -> Relation:
    """Relate a server that shares no history with the current data. `origin` and `position` are that server's.

    If the younger of the two has started empty within the last week, it has replaced the other. The copy is then the
    SUCCESSOR if it is the younger one, and else the PREDECESSOR. In any other case they have DIVERGED.
    """
    if origin is None or current.origin is None:
        return Relation.DIVERGED
    if origin.created_at < current.origin.created_at:
        younger, younger_position, relation = current.origin, current.position, Relation.PREDECESSOR
    elif origin.created_at > current.origin.created_at:
        younger, younger_position, relation = origin, position, Relation.SUCCESSOR
    else:
        return Relation.DIVERGED
    has_replaced_it = _has_started_empty(younger, younger_position) and not is_old(younger.created_at, current.now)
    return relation if has_replaced_it else Relation.DIVERGED


def _relate_unrelated_file(copy: DataCopy, current: CurrentData) -> Relation:
    """Decide whether a file holds what the cluster had before it started empty."""
    if has_old_data(current):  # the cluster has run for over a week without any of these keys
        return Relation.FOREIGN
    # A newer directory may be that of a test. A snapshot's time says nothing, because it may have been copied here.
    if copy.kind is CopyKind.DIRECTORY and not predates(copy, current):
        return Relation.DIVERGED
    if current.is_member and _has_started_empty(current.origin, current.position):
        return Relation.PREDECESSOR
    return Relation.DIVERGED


def _has_started_empty(origin: DataOrigin | None, position: DataPosition) -> bool:
    """Whether nothing shows that this data began with a restore.

    From an empty start at revision 1, each further revision needs a log entry, so the revision is at most the applied
    index plus one. A restore keeps the revision but begins a new log, which usually breaks that bound.
    """
    is_restored = origin is not None and origin.is_restored
    return not is_restored and EMPTY_REVISION <= position.db_revision <= position.db_index + 1
