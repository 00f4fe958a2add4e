"""`SnapshotMark`: a journal's summary of a snapshot, and its comparison with one member's files. Pure functions.

A resumed restore must still know what the members lose, although the snapshot file may be gone. A db file stores each
write as a *row* under its revision. A member that has the snapshot's last row is a later state of that snapshot.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto

from balsad.balsadm.survey.member_files.auth_and_leases import MANY, StateMark
from balsad.balsadm.survey.member_files.histories import (
    Match,
)
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.server.storage import schema


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMark:
    """Where a snapshot ends, and what shows that a member's data continues it. A snapshot has no cluster ID."""

    revision: int = 0
    member_ids: tuple[str, ...] = ()
    last_row: str = ""
    """The key of its newest row in the bucket `key`, in hexadecimal; empty if it has no rows."""
    last_row_crc: int = 0
    is_partial: bool = False
    """Whether it was salvaged, and may lack writes below its revision."""
    salvaged_from: str = ""
    """The fingerprint of the files that it was salvaged from; empty for an ordinary snapshot."""
    state: StateMark = field(default_factory=StateMark)
    """Digests of its users, roles and leases."""
    earlier: tuple[tuple[str, str], ...] = ()
    """Only journals of earlier releases have it. The comparison of keys has replaced these verdicts."""

    @property
    def last_row_revision(self) -> int:
        return schema.decode_revision(bytes.fromhex(self.last_row))[0] if self.last_row else 0

    def has_all_of(self, position: DataPosition) -> bool:
        """Whether it was salvaged without a loss from the files as they are now."""
        is_origin = bool(self.salvaged_from) and self.salvaged_from == position.fingerprint
        return is_origin and not self.is_partial and position.db_revision <= self.revision


class LastRow(Enum):
    """What a member's db file has in the place of a snapshot's last row."""

    EQUAL = auto()
    OTHER = auto()
    ABSENT = auto()
    UNREAD = auto()
    """The file has not reached that revision, or could not be read."""


def continues_snapshot(mark: SnapshotMark, position: DataPosition, row: LastRow) -> Match:
    """Decide from one member's files whether its history contains the snapshot.

    Only the snapshot's last write, its last `row`, shows that. Without it, the comparison of all keys decides.
    """
    if mark.has_all_of(position):
        return Match.SAME
    if position.revision < max(1, mark.revision):
        may_lag = position.has_known_revision and position.has_writes and len(position.voters) > 1
        return Match.UNKNOWN if may_lag else Match.DIFFERENT
    if row is LastRow.EQUAL or mark.revision <= 1:  # an empty snapshot has no row
        return Match.SAME
    is_missing = row is LastRow.ABSENT and mark.last_row_revision > position.compacted
    return Match.DIFFERENT if is_missing or row is LastRow.OTHER else Match.UNKNOWN


def compare_auth(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has all changes to the users and roles of a member of its history."""
    kept, own = mark.state, position.state
    if not kept.is_auth_known or not own.is_auth_known:
        return Match.UNKNOWN
    if own.has_pending_auth:  # its log has a change that the digest does not cover
        return Match.DIFFERENT
    is_behind = own.auth_revision < kept.auth_revision and position.revision <= mark.revision
    return Match.SAME if own.auth_digest == kept.auth_digest or is_behind else Match.DIFFERENT


def compare_leases(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has the same leases as a member of its history."""
    kept, own = mark.state, position.state
    if not kept.are_leases_known or not own.are_leases_known:
        return Match.UNKNOWN
    if kept.lease_digest != own.lease_digest:
        return Match.DIFFERENT
    has_too_many_to_compare = own.lease_digest == MANY
    return Match.UNKNOWN if has_too_many_to_compare else Match.SAME
