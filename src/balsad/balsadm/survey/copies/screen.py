"""Decides from cheap evidence whether all keys of a copy must be compared with the cluster's data. Pure functions.

A copy is, for example, a snapshot or an old data directory. Normally, the cluster's *current* data is a later state of
it. A restore, a rollback or a start without data *breaks* that line, and may lose the copy's writes.

    the copy                                                  is compared
    last night's snapshot, whose last write the cluster has   no
    a directory at revision 120, beside a cluster at 100      yes: that is a sign of a break
    a directory of the last week, from before a restart       yes: putting an older one in its place leaves no sign
    a safety copy, since which no member has restarted        no: nothing can replace the data of a running member

The screen only saves work, and its reason has no effect on the judgement. screener.py reads the evidence.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import (
    Match,
    Sampled,
    revisions_fit_indexes,
)
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.copies import CopyKind, CurrentData, DataCopy
from balsad.balsadm.survey.table.copy_order import has_old_data, is_leftover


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
    """Whether it may have v2 keys. No sample covers them."""
    has_other_log: bool = False
    """Whether the current log does not continue its log. Even a restore that loses nothing causes that."""
    serves_apart: bool = False
    """Whether it is a running server whose writes do not reach the current data."""

    @property
    def has_other_write(self) -> bool:
        """Whether the copy is seen to have another history, whatever its present keys show."""
        return self.sampled.match is Match.DIFFERENT or self.has_lost_log_entry or self.serves_apart

    @property
    def is_cleared(self) -> bool:
        """Whether the current data is seen to have the copy's last write, in both APIs."""
        return self.is_last_write_kept and not self.has_unconfirmed_v2


def has_sign_of_break(copy: DataCopy, screening: Screening, current: CurrentData) -> bool:
    """Whether anything suggests that the current data is not a later state of the copy."""
    if contradicts(screening, current.position):
        return True
    if screening.is_cleared:  # the other signs are circumstantial
        return False
    # An earlier file that was copied here has a new time, so only its keys can show its age.
    may_be_copied_here = screening.sampled.lacks_every_key and not has_old_data(current)
    has_lost_voters = _has_lost_its_voters(screening.position, current.position)
    has_left_log = screening.has_other_log and copy.kind is not CopyKind.MEMBER  # a member's log may be damaged
    return predates(copy, current) or may_be_copied_here or has_lost_voters or has_left_log


def may_hide_break(copy: DataCopy, screening: Screening, current: CurrentData) -> bool:
    """Whether a copy without a sign is still compared: recent data that is unused, or whose screen has failed."""
    if screening.is_cleared or is_leftover(copy, current.now) or copy.kind is CopyKind.MEMBER:
        return False
    if screening.has_failed_lookup or copy.is_server:
        return True
    return copy.kind is CopyKind.DIRECTORY and _may_precede(copy, current.last_started_at)


def contradicts(screening: Screening, later: DataPosition) -> bool:
    """Whether `later` cannot have continued the copy's log."""
    position = screening.position
    return _is_ahead(position, later) or screening.has_other_write or not revisions_fit_indexes(position, later)


def _is_ahead(position: DataPosition, later: DataPosition) -> bool:
    """Whether the copy has a higher revision, applied index or committed term. In one history, these only grow."""
    if position.db_revision > later.revision:
        return True
    if position.db_index > max(later.index, later.db_index):
        return True
    has_reached_its_commit = later.has_log and position.commit <= later.index
    return has_reached_its_commit and position.term_at(position.commit) > later.term


def have_peers_started_empty(screening: Screening, members: Sequence[Server]) -> bool:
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
    return not contradicts(screening, later) and not _has_lost_its_voters(screening.position, later)


def has_last_write(screening: Screening) -> bool:
    """Whether the other data has the last write of the copy's db file, and the copy's log has no later one."""
    return screening.sampled.has_last_write and not screening.position.unapplied_indexes


def predates(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the copy may have been written before the members got their data. False if no host was read."""
    return current.origin is not None and _may_precede(copy, current.origin.created_at)


def _may_precede(copy: DataCopy, time: float) -> bool:
    return copy.written_at is None or int(copy.written_at) <= time  # hosts report whole seconds


def _has_lost_its_voters(position: DataPosition, later: DataPosition) -> bool:
    """Whether voters of the copy have left, and at most one remains."""
    remaining = position.voters & later.voters
    return remaining != position.voters and len(remaining) <= 1
