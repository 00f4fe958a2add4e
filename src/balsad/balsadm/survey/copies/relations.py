"""What the comparison of a copy with the current data means. Pure functions; the first row that applies decides.

the copy                                                                relation
could not be compared                                                   UNKNOWN
has nothing that the current data lacks                                 CONTAINED
is only a recent directory, and no key proves two histories             CONTAINED
has a common history with it, and everything that it has                AHEAD
has a common history with it                                            DIVERGED
has none, and its server has started empty beside the cluster           SUCCESSOR
has none, and the cluster has started empty since                       PREDECESSOR
has none, and is a file beside a cluster whose data is old              FOREIGN
has none                                                                DIVERGED
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import Comparison, Side
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.screen import Screening, Sign, find_contradiction, find_sign, predates
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.table.copy_order import has_old_data, is_old


def relate(copy: DataCopy, screening: Screening, current: CurrentData, origin: DataOrigin | None = None) -> Relation:
    """Classify a compared copy by the table above. `origin` is that of the copy's own server, if it has one."""
    comparison = copy.comparison
    if comparison is None:
        return Relation.UNKNOWN
    if comparison.theirs.is_continued and find_sign(copy, screening, current) is Sign.SET_ASIDE:
        return Relation.CONTAINED
    # A member with another history cannot rejoin, whatever its keys are.
    is_stray = copy.kind is CopyKind.MEMBER and find_contradiction(screening, current.position) is not None
    if not (is_stray or _has_missed_writes(copy, comparison, screening)):
        return Relation.CONTAINED
    if _has_everything(copy, comparison, current):
        return Relation.AHEAD
    if comparison.is_related:
        return Relation.DIVERGED
    if copy.is_server:
        return _order_servers(origin, screening.position, current)
    if has_old_data(current):
        return Relation.FOREIGN
    # A snapshot may have been copied here at any time. A directory that was written since may be that of a test.
    is_earlier = copy.kind is not CopyKind.DIRECTORY or predates(copy, current)
    has_started_empty = current.is_member and _has_started_empty(current.origin, current.position)
    return Relation.PREDECESSOR if is_earlier and has_started_empty else Relation.DIVERGED


def is_covered(side: Side) -> bool:
    """Whether the other side may have continued this one, and lacks only keys that end with their leases."""
    return side.is_continued and side.own_count == len(side.leased)


def _has_missed_writes(copy: DataCopy, comparison: Comparison, screening: Screening) -> bool:
    """Whether the copy has changes that the operator would miss in the current data."""
    theirs = comparison.theirs
    if theirs.own_v2 and (screening.has_unconfirmed_v2 or not theirs.is_continued):
        return True
    has_own_users = bool(theirs.users or theirs.roles)
    if not theirs.is_continued:
        # Undoing a deletion is why people restore, so the deletions in a file are not missed.
        has_missed_deletions = copy.is_server and bool(theirs.deleted)
        return bool(theirs.own or theirs.further) or has_own_users or has_missed_deletions
    if screening.has_other_entries:  # the logs prove what no key does
        return bool(theirs.own) or has_own_users
    # Its own keys may have been deleted later. That is certain if the current data has its last write.
    return not screening.is_confirmed and not is_covered(theirs)


def _has_everything(copy: DataCopy, comparison: Comparison, current: CurrentData) -> bool:
    """Whether going back to the copy would lose nothing of the current data."""
    ours, theirs = comparison.ours, comparison.theirs
    are_two_servers = current.is_member and copy.is_server and not copy.is_damaged
    has_fallen_behind = ours.is_continued and comparison.is_related
    if current.needs_new_cluster and has_fallen_behind and not are_two_servers:
        return True  # what is left was not restored on purpose, so the copy's later deletions count too
    if ours.own_count or ours.deleted:
        return False
    if theirs.deleted and not copy.is_server:
        return False  # the cluster may have been restored to get these keys back
    if ours.is_continued:
        return True
    return theirs.own_count > 0 and not comparison.conflicts


def _order_servers(origin: DataOrigin | None, position: DataPosition, current: CurrentData) -> Relation:
    """Decide which of two servers without a common history has replaced the other."""
    if origin is None or current.origin is None:
        return Relation.DIVERGED
    if origin.created_at < current.origin.created_at:
        if _has_started_empty(current.origin, current.position) and not has_old_data(current):
            return Relation.PREDECESSOR
    elif origin.created_at > current.origin.created_at:
        if _has_started_empty(origin, position) and not is_old(origin.created_at, current.now):
            return Relation.SUCCESSOR
    return Relation.DIVERGED


def _has_started_empty(origin: DataOrigin | None, position: DataPosition) -> bool:
    """Whether nothing shows a restore. From an empty start, each revision has needed an entry of the log."""
    is_restored = origin is not None and origin.is_restored
    return not is_restored and position.db_revision <= position.db_index + 1
