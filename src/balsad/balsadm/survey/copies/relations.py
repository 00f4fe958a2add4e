"""What the comparison of a copy's keys with the current data means. Pure functions.

In a comparison, `theirs` is the copy and `ours` is the current data. A side's *own* keys are those that only it has
created or changed. A side *is continued* if no key rules out that the other side is a later state of it.

`relate` takes the first row that applies:

    the copy                                                             relation
    could not be compared                                                UNKNOWN
    can be given up without a decision (`_is_contained`)                 CONTAINED
    could replace the current data without a loss (`_has_everything`)    AHEAD
    shares some history with the current data                            DIVERGED
    is a server's (`_relate_unrelated_server`)                           PREDECESSOR, SUCCESSOR or DIVERGED
    is a file (`_relate_unrelated_file`)                                 FOREIGN, PREDECESSOR or DIVERGED
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import Comparison, Side
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.screen import PRECAUTIONS, Screening, find_contradiction, find_sign, predates
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.table.copy_order import has_old_data, is_declined, is_old, is_outdated


def relate(copy: DataCopy, screening: Screening, current: CurrentData, origin: DataOrigin | None = None) -> Relation:
    """Classify a compared copy by the table above. `origin` is that of the copy's own server, if it has one."""
    comparison = copy.comparison
    if comparison is None:
        return Relation.UNKNOWN
    if _is_contained(copy, comparison.theirs, screening, current):
        return Relation.CONTAINED
    if _has_everything(copy, comparison, current):
        return Relation.AHEAD
    if comparison.is_related:
        return Relation.DIVERGED
    if copy.is_server:
        return _relate_unrelated_server(origin, screening.position, current)
    return _relate_unrelated_file(copy, current)


def is_settled(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the operator need not be asked about a copy, because it was declined or is too old to matter."""
    if is_declined(copy, current):
        return True
    if not is_outdated(copy, current):
        return False
    if not current.needs_new_cluster:
        return True
    # Even an old copy may be the best source of a new cluster, unless its keys prove another history.
    return copy.comparison is not None and copy.comparison.is_forked


def is_covered(side: Side) -> bool:
    """Whether a side is continued, and all its own keys have leases, so that they may simply have expired."""
    return side.is_continued and side.own_count == len(side.leased)


# ---- what is lost with the copy


def _is_contained(copy: DataCopy, theirs: Side, screening: Screening, current: CurrentData) -> bool:
    """Whether the copy can be given up without a decision by the operator."""
    if theirs.is_continued and find_sign(copy, screening, current) in PRECAUTIONS:
        return True  # it was compared only as a precaution, so its own keys count as deleted later
    if copy.kind is CopyKind.MEMBER and find_contradiction(screening, current.position) is not None:
        return False  # a member with another history cannot rejoin, whatever its keys are
    if theirs.is_continued:
        return not _may_have_lost_keys(theirs, screening)
    return not _has_own_changes(copy, theirs)


def _may_have_lost_keys(theirs: Side, screening: Screening) -> bool:
    """Whether the own keys of a continued copy may be lost. Clients may also have deleted them later."""
    if theirs.own_v2 and screening.has_unconfirmed_v2:
        return True
    if screening.has_other_entries:  # its log has a write that the cluster has never had
        return bool(theirs.own or theirs.users or theirs.roles)
    if screening.is_confirmed:  # the cluster has its last write, and so has had all its keys
        return False
    return not is_covered(theirs)


def _has_own_changes(copy: DataCopy, theirs: Side) -> bool:
    """Whether a copy that is not continued has keys, newer versions, users, roles or deletions of its own."""
    if any((theirs.own, theirs.own_v2, theirs.further, theirs.users, theirs.roles)):
        return True
    # Undoing a deletion is why people restore, so the deletions in a file do not count.
    return copy.is_server and bool(theirs.deleted)


# ---- what is lost with the current data


def _has_everything(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether going back to the copy would lose nothing of the current data."""
    ours, theirs = comparison.ours, comparison.theirs
    if current.needs_new_cluster and _is_later_state_of_survivor(copy, comparison, current):
        return True  # keys that only the surviving data has were deleted before the copy was written
    if ours.own_count or ours.deleted:
        return False
    if theirs.deleted and not copy.is_server:
        return False  # the cluster may have been restored to get these keys back
    if ours.is_continued:
        return True
    # There are two histories. The copy is ahead only if all differences are its own keys.
    return theirs.own_count > 0 and not comparison.conflicts


def _is_later_state_of_survivor(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether the data that has survived an outage merely lags behind the copy."""
    is_intact_server = copy.is_server and not copy.is_damaged
    if current.is_member and is_intact_server:
        return False  # each of two servers may have accepted writes of its own
    return comparison.is_related and comparison.ours.is_continued


# ---- copies that share no history with the current data


def _relate_unrelated_server(origin: DataOrigin | None, position: DataPosition, current: CurrentData) -> Relation:
    """Order two servers. The one with the younger data has replaced the other if it has recently started empty."""
    if origin is None or current.origin is None:
        return Relation.DIVERGED
    if origin.created_at < current.origin.created_at:
        if _has_started_empty(current.origin, current.position) and not has_old_data(current):
            return Relation.PREDECESSOR
    elif origin.created_at > current.origin.created_at:
        if _has_started_empty(origin, position) and not is_old(origin.created_at, current.now):
            return Relation.SUCCESSOR
    return Relation.DIVERGED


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
    """Whether nothing shows a restore. From an empty start, each revision has needed an entry of the log."""
    is_restored = origin is not None and origin.is_restored
    return not is_restored and position.db_revision <= position.db_index + 1
