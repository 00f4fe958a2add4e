"""`KeptSnapshot`: estimates what each member loses if a new cluster is made from a snapshot. It reads nothing.

A restore asks this before it discards the members' data. For a snapshot at revision 100:

    the member                                                 history     loses
    is at 120, and has the snapshot's last write               SAME        revisions 101 to 120
    is at 120, and has another write at 100                    DIFFERENT   all its writes
    is at 90                                                   UNKNOWN     what its keys show

A `position` is what one member's files show. The `mark` is the journal's summary of the snapshot. A *salvaged* snapshot
was made of a member's damaged files: it either `has_all_of` that member, or `is_partial`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.survey.member_files.histories import (
    Match,
    compare_logs,
)
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, covers_newest, lost_revisions, member_loss, whole_history
from balsad.balsadm.survey.write_loss.lost_writes import Loss, LossKind
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark, compare_auth, compare_leases


@dataclass(frozen=True, slots=True)
class KeptSnapshot(Kept):
    """A backup, a snapshot file or salvaged data, from which a new cluster is made.

    A member of the snapshot's history loses the revisions above it, and its changes to users, roles and leases.
    """

    mark: SnapshotMark
    verdicts: Sequence[tuple[DataPosition, Match]]
    """Whether each member has the snapshot's last write. The methods accept only the positions listed here."""

    def is_source(self, position: DataPosition) -> bool:
        """Whether the snapshot was salvaged from this member without a loss."""
        return self.mark.has_all_of(position)

    def history(self, position: DataPosition) -> Match:
        return next(verdict for other, verdict in self.verdicts if other == position)

    def may_have_left_behind(self, position: DataPosition) -> bool:
        """A member below the snapshot's revision may lag, or may have started again from older data."""
        return position.revision < self.mark.revision

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        if self.is_source(position):
            return None
        if not position.has_known_revision:
            return None  # its db file is unreadable; `can_compare` says whether that may hide a loss
        if self.history(position) is Match.DIFFERENT:
            return whole_history(position)
        loss = lost_revisions(position, max(1, self.mark.revision))
        auth, leases = (verdict is Match.DIFFERENT for verdict in self._compare_auth_and_leases(position))
        if auth or leases:
            return replace(loss or member_loss(position, LossKind.NO_KEYS, 0), auth=auth, leases=leases)
        return loss

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases, because they could not be compared."""
        if self.history(position) is Match.DIFFERENT:  # everything is already stated as lost
            return False
        return Match.UNKNOWN in self._compare_auth_and_leases(position)

    def _compare_auth_and_leases(self, position: DataPosition) -> tuple[Match, Match]:
        """Return the verdicts on the member's users and roles, and on its leases."""
        mark = self.mark
        if position.revision < mark.revision:
            # A member that is behind has nothing newer, except perhaps users and roles.
            has_newer_auth = mark.state.is_auth_known and position.state.auth_revision > mark.state.auth_revision
            auth = compare_auth(mark, position) if has_newer_auth else Match.SAME
            return auth, Match.SAME
        if mark.has_all_of(position):
            return Match.SAME, Match.SAME
        return compare_auth(mark, position), compare_leases(mark, position)

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        return False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether each acknowledged write is in the kept data, or in one of these members' files."""
        if len(self.mark.member_ids) == 1 and any(map(self.mark.has_all_of, positions)):
            return True  # the only member was salvaged without a loss
        if self.mark.is_partial:
            return False
        return covers_newest([position for position in positions if self.can_compare(position)])

    def can_compare(self, position: DataPosition) -> bool:
        """Whether enough is readable for `lacks` to find all of the member's lost writes."""
        if self.mark.is_partial:  # it may lack writes below its revision, which `lacks` does not count
            return False
        if not position.has_log:
            return False
        return position.has_known_revision or self._is_part_of_salvaged_log(position)

    def _is_part_of_salvaged_log(self, position: DataPosition) -> bool:
        """Whether the salvage has had all of the member's entries, so that its db file is not needed."""
        salvaged = (log for log, _ in self.verdicts if self.mark.has_all_of(log))
        return any(position.end <= log.end and compare_logs(log, position) is Match.SAME for log in salvaged)
