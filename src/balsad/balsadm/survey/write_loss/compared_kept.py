"""`ComparedKept`: corrects the estimate of a member's lost writes by the comparison of all its keys.

Before a repair discards a member's data, it states which writes the surviving, *kept* data lacks.
The estimate, a `Kept`, rests on logs and a few sampled writes. The keys can correct it in three ways:

    the keys show that                     for example                                    correction
    the member has another history         it has the kept data's log, and 30 more keys   all its writes are lost
    its own keys may have been deleted     it has /jobs/0, and is otherwise just behind   its history is UNKNOWN
    the kept data has all its writes       its last requests have changed no key          no revision is lost

The keys are compared only once, for the plan. So the last correction ends when the member accepts another write.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.loss_size import whole_history
from balsad.balsadm.survey.write_loss.lost_keys import is_certain
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss, Loss, LossKind


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """`kept` is the estimate, and `losses` are the results of the comparisons. `Kept` describes the methods."""

    kept: Kept
    losses: Sequence[KeyLoss]

    def _comparison_of(self, position: DataPosition) -> KeyLoss | None:
        """Return the result for a member; None if its keys were not compared."""
        return next((loss for loss in self.losses if position.name in loss.members), None)

    def history(self, position: DataPosition) -> Match:
        """Whether the member and the kept data are states of one history."""
        compared, estimate = self._comparison_of(position), self.kept.history(position)
        if compared is None:
            return estimate
        if estimate is Match.DIFFERENT or compared.is_other_history:  # either proof is enough
            return Match.DIFFERENT
        if compared.may_be_deleted:
            return Match.UNKNOWN
        return estimate if self._has_unaccounted_writes(position, compared) else Match.SAME

    def _has_unaccounted_writes(self, position: DataPosition, compared: KeyLoss) -> bool:
        """Whether the member has writes since the comparison that are neither stated as lost nor known to be kept."""
        if not _has_written_since(position, compared):
            return False
        return self.kept.lacks(position) is None and not self.kept.follows(position)

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        compared, estimate = self._comparison_of(position), self.kept.lacks(position)
        if compared is None or is_certain(estimate):  # keys cannot disprove lost log entries or another history
            return estimate
        if compared.is_other_history:
            return whole_history(position)
        # The third correction. `is_continued`: by the keys, the kept data may be a later state of the member.
        is_earlier_state = compared.is_continued and not _has_written_since(position, compared)
        if estimate is not None and is_earlier_state:
            return _without_revisions(estimate)
        return estimate

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        compared = self._comparison_of(position)
        if compared is not None and compared.is_other_history:
            return False
        return self.kept.follows(position)

    # ---- the keys change none of these answers

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return self.kept.is_complete(positions)

    def can_compare(self, position: DataPosition) -> bool:
        return self.kept.can_compare(position)

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        return self.kept.witnesses(positions)

    def covers_only_keys(self, position: DataPosition) -> bool:
        return self.kept.covers_only_keys(position)


def _without_revisions(loss: Loss) -> Loss | None:
    """Keep only the lost changes to users, roles and leases, about which keys say nothing."""
    if loss.auth or loss.leases:
        return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
    return None


def _has_written_since(position: DataPosition, compared: KeyLoss) -> bool:
    """Whether the member has accepted a write since its keys were compared."""
    return write_mark(position) not in compared.write_marks
