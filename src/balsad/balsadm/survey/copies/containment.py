"""Decides whether a compared copy can be given up without asking the operator. Pure functions.

`theirs` is the copy's side of the comparison. Its `own` keys are those that only it has created or changed. It
`is_continued` if, judging by the keys, the current data may be a later state of it.

The hard case is such a copy with own keys. If yesterday's snapshot has /jobs/0 and the cluster does not, either a
client has deleted that key, or a restore has lost it. The keys look the same in both cases. So the `screening` decides:
what the logs and a few sampled writes have shown before the comparison.

relations.py asks this first for each compared copy. The first row that applies decides:

    the copy                                              the operator must decide
    is a member whose history contradicts the cluster's   yes
    cannot be an earlier state of the cluster             if it has changes of its own
    was compared only as a precaution                     no
    anything else: the hard case                          if `_may_have_lost_keys`
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import Side
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.copies.screen import PRECAUTIONS, Screening, find_contradiction, find_sign


def is_contained(copy: DataCopy, theirs: Side, screening: Screening, current: CurrentData) -> bool:
    """Whether nothing shows that the copy has a write which the current data has never had."""
    return not _needs_decision(copy, theirs, screening, current)


def _needs_decision(copy: DataCopy, theirs: Side, screening: Screening, current: CurrentData) -> bool:
    """Apply the table above, with one return for each row."""
    if copy.kind is CopyKind.MEMBER and find_contradiction(screening, current.position) is not None:
        return True  # it cannot rejoin, even with equal keys
    may_be_earlier_state = theirs.is_continued
    if not may_be_earlier_state:
        return _has_own_changes(copy, theirs)
    if find_sign(copy, screening, current) in PRECAUTIONS:
        # Such as a recent `cp -a` of a data directory. Nothing suggests a restore, so clients have deleted its keys.
        return False
    return _may_have_lost_keys(theirs, screening)


def _may_have_lost_keys(theirs: Side, screening: Screening) -> bool:
    """Decide the hard case above. Evidence of a loss comes first, and overrules the evidence against one."""
    if theirs.own_v2 and screening.has_unconfirmed_v2:
        return True  # a restore drops all v2 keys, even if it keeps the last v3 write
    if screening.has_other_entries:  # its log has a write that the cluster has never had
        # A write is known to be lost, so keys with leases count too, as do users and roles.
        return bool(theirs.own or theirs.users or theirs.roles)
    if screening.is_confirmed:  # the cluster has its last write, and so has had all its keys
        return False
    # No evidence either way: only own keys without a lease count, because the others may have expired.
    return not may_have_only_expired_keys(theirs)


def may_have_only_expired_keys(side: Side) -> bool:
    """Whether the other side may be a later state that lacks only keys with leases, such as Kubernetes events."""
    return side.is_continued and side.own_count == len(side.leased)


def _has_own_changes(copy: DataCopy, theirs: Side) -> bool:
    """Whether a copy of another or a longer history has keys, newer versions, users, roles or deletions of its own."""
    # This counts more than the hard case does: the cluster cannot be a later state that has undone these changes.
    if any((theirs.own, theirs.own_v2, theirs.further, theirs.users, theirs.roles)):
        return True
    # Undoing a deletion is why people restore, so the deletions in a file do not count.
    return copy.is_server and bool(theirs.deleted)
