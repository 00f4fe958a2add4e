"""`ComparedKept`: corrects the estimate of a member's lost writes by the comparison of all its keys.

Before a repair discards a member's data, it states which writes the surviving, *kept* data lacks.
The estimate rests on logs and a few sampled writes. The keys can correct it in both directions:

    a member has the kept data's log, and yet 30 more keys   it has another history, so all its writes are lost
    a member's last requests have changed no key             the revisions that were estimated for them are not lost

The keys are compared only once, for the plan. They say nothing about writes that the member accepts afterwards.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.loss_size import whole_history
from balsad.balsadm.survey.write_loss.lost_keys import is_proven_loss
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss, Loss, LossKind


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """Wraps the uncorrected `estimate`, and answers the same questions. `losses` come from the comparisons."""

    estimate: Kept
    losses: Sequence[KeyLoss]

    def _comparison_of(self, position: DataPosition) -> KeyLoss | None:
        """Return the result for a member; None if its keys were not compared."""
        return next((loss for loss in self.losses if position.name in loss.members), None)

    def history(self, position: DataPosition) -> Match:
        """Whether the member and the kept data are states of one history."""
        compared, estimated = self._comparison_of(position), self.estimate.history(position)
        if compared is None:
            return estimated
        if estimated is Match.DIFFERENT:  # a proof, which keys cannot overrule
            return estimated
        if compared.is_other_history:
            return Match.DIFFERENT
        if compared.may_be_deleted and compared.judgement is not Judgement.NOTHING:
            return Match.UNKNOWN  # only the member has /jobs/0: that key is lost, or a client has deleted it
        if (
            compared.may_be_earlier_state
            and _has_listed_keys(compared)
            and self.estimate.may_have_left_behind(position)
        ):
            return Match.UNKNOWN  # a lost value that was overwritten looks like an earlier version of its key
        if self._are_all_writes_accounted_for(position, compared):
            return Match.SAME
        return estimated

    def _are_all_writes_accounted_for(self, position: DataPosition, compared: KeyLoss) -> bool:
        """Whether the comparison has seen all of the member's writes, or the fate of its newer ones is known."""
        if _is_unchanged_since(compared, position):
            return True
        are_stated_as_lost = self.estimate.lacks(position) is not None
        will_be_kept = self.estimate.follows(position)
        return are_stated_as_lost or will_be_kept

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        compared, estimated = self._comparison_of(position), self.estimate.lacks(position)
        if compared is None:
            return estimated
        if is_proven_loss(estimated):
            return None if self._has_lost_no_key(position) else estimated
        if compared.is_other_history:
            return whole_history(position)
        if _looks_like_earlier_state(position, compared):
            return _without_revisions(estimated)
        return estimated

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        compared = self._comparison_of(position)
        if compared is not None and compared.is_other_history:
            return False
        return self.estimate.follows(position)

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases. A lost entry without a key may be one."""
        has_lost_other_entries = is_proven_loss(self.estimate.lacks(position)) and self._has_lost_no_key(position)
        return has_lost_other_entries or self.estimate.covers_only_keys(position)

    def _has_lost_no_key(self, position: DataPosition) -> bool:
        """Whether the kept data has every key of a member of another history, exactly as it is."""
        compared = self._comparison_of(position)
        if compared is None or position.is_reported or self.estimate.history(position) is not Match.DIFFERENT:
            return False
        has_nothing = compared.judgement is Judgement.NOTHING and not _has_listed_keys(compared)
        return has_nothing and _looks_like_earlier_state(position, compared)

    # ---- the keys change none of these answers

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return self.estimate.is_complete(positions)

    def can_compare(self, position: DataPosition) -> bool:
        return self.estimate.can_compare(position)

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        return self.estimate.witnesses(positions)


def _has_listed_keys(compared: KeyLoss) -> bool:
    return compared.own.count + compared.conflicts.count > 0


def _without_revisions(loss: Loss | None) -> Loss | None:
    """Keep only the lost changes to users, roles and leases, about which keys say nothing."""
    if loss is None:
        return None
    if loss.auth or loss.leases:
        return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
    return None


def _looks_like_earlier_state(position: DataPosition, compared: KeyLoss) -> bool:
    """Whether later writes to the kept data can explain each difference from the member as it is now."""
    return compared.may_be_earlier_state and _is_unchanged_since(compared, position)


def _is_unchanged_since(compared: KeyLoss, position: DataPosition) -> bool:
    """Whether the member's last write is still the one that it had when its keys were compared."""
    return write_mark(position) in compared.write_marks
