"""Decides from cheap evidence whether all keys of a copy must be compared with the cluster's data. Pure functions.

A copy is, for example, a snapshot or an old data directory. Normally, the cluster's *current* data is a later state of
it. A restore, a rollback or a start without data *breaks* that line, and may lose the copy's writes.

    the copy                                                  `find_sign`
    last night's snapshot, whose last write the cluster has   None: it is not compared
    a directory at revision 120, beside a cluster at 100      AHEAD
    a snapshot that has another write at revision 90          OTHER_WRITE

A sign only causes the comparison, and is no alarm. screener.py reads the evidence, and calls this for each copy.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.copies.model import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.member_files.histories import (
    Match,
    Sampled,
    compare_logs,
    revisions_fit_indexes,
    was_removed_by_quorum,
)
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.table.copy_order import has_old_data, is_leftover


class Sign(Enum):
    """A reason to suspect a break, the strongest first."""

    AHEAD = auto()
    """The copy has a revision, a committed entry or a term that the current data has not reached."""
    OTHER_WRITE = auto()
    """A write that both still have differs, or the current log lacks an acknowledged one."""
    REVISION_JUMP = auto()
    """The revision has grown by more than the index, as after a restore."""
    LEFT = auto()
    """Its server has left without a removal, or all of its voters but one have, as after --force-new-cluster."""
    REPLACED = auto()
    """The members got their data after the copy was written; or their data is new, and has no sampled key."""
    SET_ASIDE = auto()
    """It is a recent data directory. Putting an older one in its place leaves no other sign, not even in file times."""
    REMOVED = auto()
    """Its server was recently removed by a quorum, as with `etcdctl member remove`."""
    UNCHECKED = auto()
    """It is a recent snapshot whose sampled writes could not be looked up, so a sign may have been missed."""


PRECAUTIONS: Final = (Sign.SET_ASIDE, Sign.REMOVED, Sign.UNCHECKED)
"""These are no evidence of a break. They raise an alarm only if the keys then prove one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Screening:
    """What a few pages and the logs show about a copy."""

    position: DataPosition
    sampled: Sampled = field(default_factory=Sampled)
    """What the current data has of the first and last few writes of the copy's db file."""
    has_failed_lookup: bool = False
    """Whether `sampled` is incomplete, because a reading has failed."""
    has_lost_log_entry: bool = False
    """Whether its log has an acknowledged write that the current log lacks."""
    is_last_write_kept: bool = False
    """Whether the current data or its log has the copy's last acknowledged write."""
    has_unconfirmed_v2: bool = False
    """Whether it may have v2 keys, and the current log does not show its last request. No sample covers them."""

    @property
    def is_cleared(self) -> bool:
        """Whether the current data is seen to have the copy's last write, in both APIs."""
        return self.is_last_write_kept and not self.has_unconfirmed_v2


def find_sign(copy: DataCopy, screening: Screening, current: CurrentData) -> Sign | None:
    """Return the strongest reason to compare a copy; None if there is none.

    The order is that of `Sign`. The PRECAUTIONS must stay last: callers take them to mean that no other sign applies.
    """
    if sign := find_contradiction(screening, current.position):
        return sign
    if screening.is_cleared:  # the other signs are circumstantial
        return None
    is_removed = was_removed_by_quorum(screening.position, current.position.cluster_id, current.position.voters)
    has_left = copy.kind is CopyKind.UNLISTED and not is_removed
    if has_left or _has_lost_its_voters(screening.position, current.position):
        return Sign.LEFT
    if _may_have_been_replaced(copy, screening, current):
        return Sign.REPLACED
    return _find_precaution(copy, screening, current.now)


def _may_have_been_replaced(copy: DataCopy, screening: Screening, current: CurrentData) -> bool:
    """Whether the copy seems to be from before the members got their data."""
    if predates(copy, current):
        return True
    # An earlier file that was copied here has a new time, so only its keys can show its age.
    is_cluster_under_a_week_old = not has_old_data(current)
    return is_cluster_under_a_week_old and screening.sampled.lacks_every_key


def _find_precaution(copy: DataCopy, screening: Screening, now: float) -> Sign | None:
    """Return a reason to compare a copy although nothing suggests a lost write."""
    if is_leftover(copy, now):
        return None  # a mere precaution is not worth the transfer of a file that is over a week old
    if copy.kind is CopyKind.DIRECTORY:
        return Sign.SET_ASIDE
    if copy.kind is CopyKind.UNLISTED:
        return Sign.REMOVED
    if copy.kind is CopyKind.SNAPSHOT and screening.has_failed_lookup:  # it has no log to make up for that
        return Sign.UNCHECKED
    return None


def find_contradiction(screening: Screening, later: DataPosition) -> Sign | None:
    """Return a sign that cannot occur if `later` is a later state of the copy."""
    position = screening.position
    if _is_ahead(position, later):
        return Sign.AHEAD
    if screening.sampled.match is Match.DIFFERENT or screening.has_lost_log_entry:
        return Sign.OTHER_WRITE
    return None if revisions_fit_indexes(position, later) else Sign.REVISION_JUMP


def _is_ahead(position: DataPosition, later: DataPosition) -> bool:
    """Whether the copy has a higher revision, applied index or committed term. In one history, these only grow."""
    if position.db_revision > later.revision:
        return True
    if position.db_index > max(later.index, later.db_index):
        return True
    has_reached_its_commit = later.has_log and position.commit <= later.index
    return has_reached_its_commit and position.term_at(position.commit) > later.term


def have_peers_started_empty(screening: Screening, members: Sequence[MemberFacts]) -> bool:
    """Whether the copy's member has served, but the member list says that it has never started.

    The other members have then lost their data, and have formed a new cluster with the same IDs.
    """
    position = screening.position
    if not position.has_applied_writes or screening.sampled.match is Match.SAME:
        return False
    unstarted = (member for member in members if member.health is Health.UNSTARTED)
    return any(member.id == f"{position.member_id:x}" and member.host.has_served for member in unstarted)


def may_be_earlier_state(screening: Screening, later: DataPosition) -> bool:
    """Whether nothing suggests that two copies have different histories. That does not prove one history."""
    position = screening.position
    if position.has_log and later.has_log and compare_logs(position, later) is Match.DIFFERENT:
        return False
    return find_contradiction(screening, later) is None and not _has_lost_its_voters(position, later)


def has_last_write(screening: Screening) -> bool:
    """Whether the other data has the last write of the copy's db file, and the copy's log has no later one."""
    return screening.sampled.has_last_write and not screening.position.unapplied_indexes


def predates(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the copy may have been written before the members got their data. Hosts report whole seconds."""
    if current.origin is None:  # no member's host was read
        return False
    return copy.written_at is None or int(copy.written_at) <= current.origin.placed_at


def _has_lost_its_voters(position: DataPosition, later: DataPosition) -> bool:
    """Whether voters of the copy have left, and at most one remains."""
    remaining = position.voters & later.voters
    return remaining != position.voters and len(remaining) <= 1
