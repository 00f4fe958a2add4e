"""Decides whether a copy of the data, such as a snapshot, is *contained*: the cluster has lost none of its writes.

relations.py asks this after all keys were compared. The operator is asked about a copy that is not contained.
The functions are pure, and have two kinds of evidence:

    `theirs`      the copy's differences from the cluster. Its *own* keys are those that only it has created or changed.
    `screening`   what the Raft logs and a few sampled writes have shown before the comparison

Keys alone are often ambiguous. If yesterday's snapshot has /jobs/0 and the cluster does not, either a client has
deleted that key, or a restore has lost it. The screening then decides.

Users and roles count only if a lost write is proven. Otherwise, the advice could be to rebuild the cluster for a user
that was deleted on purpose. Unknown ones (None) never count. `recover` prints a note in both cases.
"""

from __future__ import annotations

from balsad.balsadm.history.comparison import Side
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.copies.screen import PRECAUTIONS, Screening, find_contradiction, find_sign


def is_contained(copy: DataCopy, theirs: Side, screening: Screening, current: CurrentData) -> bool:
    """Whether nothing shows that the copy has a write which the current data has never had."""
    if copy.kind is CopyKind.MEMBER and find_contradiction(screening, current.position) is not None:
        return False  # a member with another history cannot rejoin, even with equal keys
    if not theirs.may_be_earlier_state:  # the keys prove another or a longer history
        return not _has_own_changes(copy, theirs)
    if find_sign(copy, screening, current) in PRECAUTIONS:
        # It was compared only to be safe, like a recent `cp -a` of a data directory.
        # Nothing suggests a restore, so clients have deleted its own keys.
        return True
    return not _may_have_lost_writes(theirs, screening)


def _may_have_lost_writes(theirs: Side, screening: Screening) -> bool:
    """Decide for a copy whose keys are ambiguous. Evidence of a loss overrules the evidence against one."""
    if theirs.own_v2 and screening.has_unconfirmed_v2:
        return True  # a restore drops all v2 keys, even if it keeps the last v3 write
    if screening.has_lost_log_entry:
        # A write is known to be lost, so keys with leases count too, as do users and roles.
        return bool(theirs.own or theirs.users or theirs.roles)
    if screening.is_last_write_kept:  # then the cluster has had all its keys, and clients have deleted some
        return False
    # No evidence either way: only own keys without a lease count, because the others may have expired.
    return not may_have_only_expired_keys(theirs)


def may_have_only_expired_keys(side: Side) -> bool:
    """Whether the other side may be a later state that lacks only keys with leases, such as Kubernetes events."""
    return side.may_be_earlier_state and side.own_count == len(side.leased)


def _has_own_changes(copy: DataCopy, theirs: Side) -> bool:
    """Whether a copy of another or a longer history has keys, newer versions, users, roles or deletions of its own."""
    keys_with_newer_version = theirs.further
    if any((theirs.own, theirs.own_v2, keys_with_newer_version, theirs.users, theirs.roles)):
        return True
    # Undoing a deletion is why people restore, so the deletions in a file do not count.
    return copy.is_server and bool(theirs.deleted)
