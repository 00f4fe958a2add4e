"""`ComparedKept`: the estimate of lost writes, corrected by the comparison of the keys.

The *kept* data is that which survives a repair. The data gate first estimates from logs what it lacks. For example:

    a member has the kept data's log, and yet 30 more keys   it has another history, so all its writes are lost
    a member's last requests have changed no key             the revisions that were estimated for them are not lost

The keys are compared only once, for the plan. They say nothing about writes that the member accepts afterwards.

A `position` is what one member's files show. A `Loss` is an estimate, counted in log entries or revisions. A `KeyLoss`
is the result of comparing keys: its `own` keys were created or changed only by the member, and its `conflicts` by both
sides.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.write_loss.kept_data import Kept, whole_history, write_mark
from balsad.balsadm.survey.write_loss.lost_keys import is_proven_loss
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss, Loss, LossKind


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """Wraps the uncorrected `estimate`, and answers the same questions. `losses` come from the comparisons."""

    estimate: Kept
    losses: Sequence[KeyLoss]

    def _comparisons_of(self, position: DataPosition) -> list[KeyLoss]:
        """Return the one result for a member, or none if its keys were not compared."""
        return [loss for loss in self.losses if position.name in loss.members]

    def _has_other_history(self, position: DataPosition) -> bool:
        """Whether the keys prove that the member is neither an earlier nor a later state of the kept data."""
        return any(loss.is_other_history for loss in self._comparisons_of(position))

    def _is_unchanged(self, position: DataPosition) -> bool:
        """Whether the member's keys were compared, and it has accepted no write since.

        A write mark is a text that changes with each write, and a comparison stores the mark of that time. The member
        may then have been a running pod, which reports only its revision, so the mark is also tried in that form.
        """
        marks = {write_mark(position), write_mark(replace(position, in_use_on=position.name))}
        return any(marks.intersection(loss.write_marks) for loss in self.losses)

    def _looks_like_earlier_state(self, position: DataPosition) -> bool:
        """Whether later writes to the kept data can explain each difference from the member as it is now."""
        was_earlier_state = any(loss.may_be_earlier_state for loss in self._comparisons_of(position))
        return was_earlier_state and self._is_unchanged(position)

    def history(self, position: DataPosition) -> Match:
        """Whether the member and the kept data are states of one history."""
        estimated = self.estimate.history(position)
        if estimated is Match.DIFFERENT or self._has_other_history(position):  # each is a proof
            return Match.DIFFERENT
        for loss in self._comparisons_of(position):
            # A lost value that was overwritten looks like an earlier version of its key.
            # So a key that both sides have changed leaves the history open.
            may_be_overwritten = loss.may_be_earlier_state and loss.conflicts.count > 0
            # POSSIBLE: only the member has some keys, which the kept data has either lost or deleted later.
            if loss.judgement is Judgement.POSSIBLE or may_be_overwritten:
                return Match.UNKNOWN
            # The keys showed one history. That still holds if the member has written nothing since, or if its later
            # writes are accounted for: they are stated as lost (`lacks`), or will be kept (`follows`).
            if self._is_unchanged(position) or self.estimate.lacks(position) or self.estimate.follows(position):
                return Match.SAME
        return estimated

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        estimated = self.estimate.lacks(position)
        # The estimate has seen lost log entries or another history. Only identical keys can overrule that.
        if is_proven_loss(estimated):
            return None if self._has_lost_no_key(position) else estimated
        if self._has_other_history(position):
            loss = whole_history(position)
            return replace(loss, auth=estimated.auth) if loss and estimated else loss
        # The estimate has only counted revisions, which may be just a bound, and the keys prove no lost write.
        if estimated is not None and self._looks_like_earlier_state(position):
            return _without_revisions(estimated)
        return estimated

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        return self.estimate.follows(position) and not self._has_other_history(position)

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases.

        That is also so if `lacks` has dropped a loss because no key is lost: the lost entries may be such changes.
        """
        return self._has_lost_no_key(position) or self.estimate.covers_only_keys(position)

    def _has_lost_no_key(self, position: DataPosition) -> bool:
        """Whether the kept data has every key of a member of another history, exactly as it is."""
        if self.estimate.history(position) is not Match.DIFFERENT or not self._looks_like_earlier_state(position):
            return False
        loss = self._comparisons_of(position)[0]
        return loss.judgement is Judgement.NOTHING and loss.own.count + loss.conflicts.count == 0

    # ---- the keys change none of these answers

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return self.estimate.is_complete(positions)

    def can_compare(self, position: DataPosition) -> bool:
        return self.estimate.can_compare(position)

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        return self.estimate.witnesses(positions)


def _without_revisions(loss: Loss) -> Loss | None:
    """Keep only the lost changes to users, roles and leases, about which keys say nothing; None without any."""
    if loss.auth or loss.leases:
        return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
    return None
