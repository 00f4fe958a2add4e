"""`SnapshotMark`: a journal's summary of a snapshot, and its comparison with one member's users, roles and leases.

A resumed restore must still know what the members lose, although the snapshot file may be gone.

A `DataPosition` is what a member's files show. In the comparisons, `kept` is the snapshot's state and `own` is the
member's. SAME means that restoring the snapshot loses nothing of the member's, DIFFERENT that it may, and UNKNOWN that
the digests cannot tell. A snapshot is *salvaged* if it was built from a member's damaged files.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from balsad.balsadm.survey.member_files.auth_and_leases import MANY, StateMark, read_state
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import (
    Match,
)
from balsad.balsadm.survey.member_files.member_list import stored_members
from balsad.server.offline.db_file import store_revision
from balsad.server.storage.bolt.tree import View


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMark:
    """Where a snapshot ends. It has no cluster ID and no log, so only its keys show its history."""

    revision: int = 0
    member_ids: tuple[str, ...] = ()
    is_partial: bool = False
    """Whether it was salvaged, and may lack writes below its revision."""
    salvaged_from: str = ""
    """The fingerprint of the files that it was salvaged from; empty for an ordinary snapshot."""
    state: StateMark = field(default_factory=StateMark)
    """Digests of its users, roles and leases."""
    is_edited: bool = False
    """Whether the rules for going back in time have removed or replaced keys."""

    # ---- only the journals of earlier releases have these
    last_row: str = ""
    last_row_crc: int = 0
    earlier: tuple[tuple[str, str], ...] = ()

    def has_all_of(self, position: DataPosition) -> bool:
        """Whether it has all of a member's data: it was salvaged from these files, without a loss, and they are
        unchanged.
        """
        is_origin = bool(self.salvaged_from) and self.salvaged_from == position.fingerprint
        return is_origin and not self.is_partial and position.db_revision <= self.revision


def read_mark(view: View, *, is_partial: bool = False, salvaged_from: str = "") -> SnapshotMark:
    """Summarize an open snapshot."""
    stored = stored_members(view)
    return SnapshotMark(
        revision=max(1, store_revision(view)),
        # Zombies are removed members that are still listed. They count too, because only a log proves the removal.
        member_ids=tuple(member.id for member in stored.members + stored.zombies),
        is_partial=is_partial,
        salvaged_from=salvaged_from,
        state=read_state(view).mark(),
    )


def compare_auth(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has all changes to the users and roles of a member of its history."""
    kept, own = mark.state, position.state
    if not kept.is_auth_known or not own.is_auth_known:
        return Match.UNKNOWN
    if own.has_pending_auth:  # its log has a change that the digest does not cover
        return Match.DIFFERENT
    has_never_changed = own.auth_revision <= 1
    if own.auth_digest == kept.auth_digest or has_never_changed:
        return Match.SAME
    # The digests differ. A member with fewer changes may only lag behind the snapshot.
    return Match.UNKNOWN if own.auth_revision < kept.auth_revision else Match.DIFFERENT


def compare_leases(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has the same leases as a member of its history."""
    kept, own = mark.state, position.state
    if position.revision < mark.revision:
        return Match.SAME  # the member is behind the snapshot, so it is taken to have no newer lease
    if not kept.are_leases_known or not own.are_leases_known:
        return Match.UNKNOWN
    if kept.lease_digest != own.lease_digest:
        return Match.DIFFERENT
    # MANY stands in for the digest if there are too many leases, so equality proves nothing then.
    has_too_many_to_compare = own.lease_digest == MANY
    return Match.UNKNOWN if has_too_many_to_compare else Match.SAME
