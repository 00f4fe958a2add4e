"""`KeptSnapshot`: what the members lose if a new cluster is made from a snapshot. It reads nothing.

`Kept` describes the methods. The `mark` is the journal's summary of the snapshot. *Salvaged* data is a snapshot that
balsadm has made of a member's damaged files; it is *partial* if some writes could not be saved.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.survey.member_files.histories import (
    Match,
    compare_logs,
    has_same_history,
)
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, covers_newest, write_mark
from balsad.balsadm.survey.write_loss.loss_size import lost_revisions, member_loss, whole_history
from balsad.balsadm.survey.write_loss.lost_writes import Loss, LossKind
from balsad.balsadm.survey.write_loss.snapshot_mark import SnapshotMark, compare_auth, compare_leases


@dataclass(frozen=True, slots=True)
class KeptSnapshot(Kept):
    """A backup, a snapshot file or salvaged data, from which a new cluster is made.

    A member of the snapshot's history loses the revisions above it, and its changes to users, roles and leases.
    """

    mark: SnapshotMark
    verdicts: Sequence[tuple[DataPosition, Match]]
    """Each examined member, with the result of `continues_snapshot`."""

    def is_source(self, position: DataPosition) -> bool:
        return self.mark.has_all_of(position)

    def is_unconfirmed(self, position: DataPosition) -> bool:
        return position.has_known_revision and self.history(position) is not Match.SAME

    def history(self, position: DataPosition) -> Match:
        """Decide by whether the member has the snapshot's last write, unless it merely lags.

        A follower that stopped at revision 90 lacks the last write of a snapshot at 100, and so seems DIFFERENT. Two
        things can correct that: the snapshot has writes that were sampled from the follower, or another member whose
        log agrees with the follower's has the snapshot's last write.
        """
        by_last_row = next(verdict for other, verdict in self.verdicts if other == position)
        by_samples = dict(self.mark.earlier).get(write_mark(position))  # only for a member behind the snapshot
        own = by_last_row if by_samples is None else Match(by_samples)
        # Lag is no explanation for a db file that has reached the snapshot's revision.
        is_refuted = by_last_row is Match.DIFFERENT and position.db_revision >= self.mark.revision
        if is_refuted or not position.has_log:
            return own

        # Take the best verdict among the members whose logs agree with its own.
        verdicts = {own}
        for other, verdict in self.verdicts:
            if other.has_log and has_same_history(other, position):
                verdicts.add(verdict)
        if Match.SAME in verdicts:
            return Match.SAME
        return Match.UNKNOWN if Match.UNKNOWN in verdicts else Match.DIFFERENT

    def lacks(self, position: DataPosition) -> Loss | None:
        if not position.has_known_revision or self.mark.has_all_of(position):
            return None
        if self.history(position) is Match.DIFFERENT:
            return whole_history(position)
        loss = lost_revisions(position, max(1, self.mark.revision))
        auth, leases = (verdict is Match.DIFFERENT for verdict in self._compare_auth_and_leases(position))
        if auth or leases:
            return replace(loss or member_loss(position, LossKind.NO_KEYS, 0), auth=auth, leases=leases)
        return loss

    def covers_only_keys(self, position: DataPosition) -> bool:
        return self.history(position) is not Match.DIFFERENT and Match.UNKNOWN in self._compare_auth_and_leases(
            position
        )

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
        return False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        if len(self.mark.member_ids) == 1 and any(map(self.mark.has_all_of, positions)):
            return True  # the only member was salvaged without a loss
        return not self.mark.is_partial and covers_newest(list(filter(self.can_compare, positions)))

    def can_compare(self, position: DataPosition) -> bool:
        if not position.has_log or self.mark.is_partial:
            return False
        if position.has_known_revision:
            return True
        # Without a db file, its log must be a part of the one that was salvaged.
        salvaged = (log for log, _ in self.verdicts if self.mark.has_all_of(log))
        return any(position.end <= log.end and compare_logs(log, position) is Match.SAME for log in salvaged)
