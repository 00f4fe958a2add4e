"""The judgement of lost keys: what is lost if a copy of the data is given up for the *kept* data. Pure functions.

The survey, the plans and the guard all use it. In a comparison, `theirs` is the copy and `ours` is the kept data.

    the copy                                                                    judgement
    or the kept data could not be read                                          UNKNOWN
    has changes of its own, and is ahead, unrelated or of another history       PROVEN
    has own keys, and nothing proves that                                       POSSIBLE
    has no changes of its own                                                   NOTHING

If yesterday's snapshot has /jobs/0 and the cluster does not, either a client has deleted that key, or a restore has
lost it. The data cannot show which, and file times or the reason for the comparison must not decide it.

Keys with a lease never count, because they are meant to expire. Nor do keys that both sides have rewritten, such as
heartbeats. A plan still lists both.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.balsadm.history.comparing.comparison import Comparison, Side


class Judgement(StrEnum):
    """The values are stored in journals, and appear in JSON output."""

    NOTHING = "nothing"
    POSSIBLE = "possible"
    PROVEN = "proven"
    UNKNOWN = "unknown"


def judge(comparison: Comparison | None, *, has_other_write: bool = False, counts_deletions: bool = False) -> Judgement:
    """Apply the table above.

    `has_other_write` says that a log, or a key's history, has shown a write which the kept data has never had.
    `counts_deletions` is for servers only: undoing the deletions of a file is why people restore.
    """
    if comparison is None:
        return Judgement.UNKNOWN
    theirs = comparison.theirs
    own = own_keys(theirs)
    if theirs.may_be_earlier_state and not has_other_write:
        if not own:
            return Judgement.NOTHING
        return Judgement.POSSIBLE if comparison.is_related else Judgement.PROVEN
    changes = (own, theirs.further, theirs.users, theirs.roles, counts_deletions and theirs.deleted)
    return Judgement.PROVEN if any(changes) else Judgement.NOTHING


def own_keys(side: Side) -> list[bytes]:
    """List the keys without a lease, of both APIs, that only this side has created or changed."""
    return [*sorted(set(side.own).difference(side.leased)), *side.own_v2]


def is_earlier_state(side: Side) -> bool:
    """Whether the other side may be a later state that lacks only keys with leases, such as Kubernetes events."""
    return side.may_be_earlier_state and not own_keys(side)
