"""`KeptSnapshot`: the revisions that each member loses if a new cluster is made from a snapshot. It reads nothing.

With a snapshot at revision 100, a member at 120 loses revisions 101 to 120. Whether its earlier writes are those of the
snapshot stays UNKNOWN here: the plan always compares their keys.

A `position` is what one member's files show. The `mark` is the journal's summary of the snapshot. A *salvaged* snapshot
was made of a member's damaged files: it either `has_all_of` that member, or `is_partial`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import (
    Match,
    is_prefix,
)
from balsad.balsadm.survey.write_loss.kept_data import Kept, covers_newest, lost_revisions, member_loss
from balsad.balsadm.survey.write_loss.lost_writes import Loss, LossKind
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark, compare_auth, compare_leases


@dataclass(frozen=True, slots=True)
class KeptSnapshot(Kept):
    """A backup, a snapshot file or salvaged data, from which a new cluster is made.

    A member of the snapshot's history loses the revisions above it, and its changes to users, roles and leases.
    """

    mark: SnapshotMark
    positions: Sequence[DataPosition]
    """Of all members whose data is discarded."""

    def is_edited(self) -> bool:
        return self.mark.is_edited

    def is_source(self, position: DataPosition) -> bool:
        """Whether the snapshot was salvaged from this member without a loss."""
        return self.mark.has_all_of(position)

    def history(self, position: DataPosition) -> Match:
        return Match.UNKNOWN if self._has_other_data(position) and position.has_writes else Match.SAME

    def _has_other_data(self, position: DataPosition) -> bool:
        """Whether it has a readable db file, and is not the source. `can_compare` covers the unreadable ones."""
        return position.has_known_revision and not self.is_source(position)

    def may_have_left_behind(self, position: DataPosition) -> bool:
        """A member below the snapshot's revision may lag, or may have started again from older data."""
        return position.revision < self.mark.revision

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        if not self._has_other_data(position):
            return None
        after = max(1, self.mark.revision)
        # Each restore or rebuild since the snapshot has skipped whole billions of revisions.
        skipped = max(0, position.revision - after) // REVISIONS_AHEAD * REVISIONS_AHEAD
        loss = lost_revisions(position, after + skipped, source_may_have_more=skipped > 0)
        auth, leases = (verdict is Match.DIFFERENT for verdict in self._compare_auth_and_leases(position))
        if auth or leases:
            return replace(loss or member_loss(position, LossKind.NO_KEYS, 0), auth=auth, leases=leases)
        return loss

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases, because they could not be compared."""
        return self._has_other_data(position) and Match.UNKNOWN in self._compare_auth_and_leases(position)

    def _compare_auth_and_leases(self, position: DataPosition) -> tuple[Match, Match]:
        return compare_auth(self.mark, position), compare_leases(self.mark, position)

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        return False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether each acknowledged write is in the kept data, or in one of these members' files."""
        if len(self.mark.member_ids) == 1 and any(map(self.mark.has_all_of, positions)):
            return True  # the only member was salvaged without a loss
        witnesses = [position for position in positions if self.can_compare(position)]
        return covers_newest([position for position in witnesses if not self._has_started_again(position)])

    def _has_started_again(self, position: DataPosition) -> bool:
        """A sole voter cannot lag. Below the snapshot, it has lost data, and its member list may be from its flags."""
        return len(position.voters) == 1 and position.revision < self.mark.revision

    def can_compare(self, position: DataPosition) -> bool:
        """Whether enough is readable for `lacks` to find all of the member's lost writes."""
        if self.mark.is_partial:  # it may lack writes below its revision, which `lacks` does not count
            return False
        if not position.has_log:
            return False
        return position.has_known_revision or self._is_part_of_salvaged_log(position)

    def _is_part_of_salvaged_log(self, position: DataPosition) -> bool:
        """Whether the salvage has had all of the member's entries, so that its db file is not needed."""
        return any(is_prefix(position, log) for log in self.positions if self.is_source(log))
