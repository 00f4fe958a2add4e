"""Turns the comparison of a member's keys with the kept data into the lists of lost keys in a plan. Pure functions.

A repair discards a member's data, and keeps other data. In their comparison, `theirs` is the member and `ours` is the
kept data. The `estimate` is what logs and a few sampled writes had shown before.

The plan always lists the member's *own* keys, which only it has created or changed. Other differences may be harmless:
a member that was stopped yesterday has old values. So they are listed only if a write is, or may be, lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.history.comparison import Comparison
from balsad.balsadm.history.lost_objects import find_lost_objects
from balsad.balsadm.survey.judgement import Judgement, judge, own_keys
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, have_one_history
from balsad.balsadm.survey.write_loss.kept_data import Kept, whole_history, write_mark
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind


def describe_loss(
    estimate: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool
) -> KeyLoss:
    """List the keys that are lost with a group, given the comparison of its first member with the kept data.

    The other members of the `group` are earlier states of the first, and lose no more than it does.
    `is_corrupt` says that the member runs in the kept cluster, whose hashes differ.
    """
    member, theirs = group[0], comparison.theirs
    has_other_write = is_proven_loss(estimate.lacks(member))
    is_proven_by_keys = _keys_prove_lost_writes(estimate, member, comparison, is_corrupt=is_corrupt)
    may_lose_values = is_proven_by_keys or has_other_write or estimate.may_have_left_behind(member)
    return KeyLoss(
        members=tuple(position.name for position in group),
        write_marks=tuple(map(write_mark, group)),
        judgement=judge(comparison, has_other_write=has_other_write, is_server=is_proven_by_keys),
        own=KeyList.of(theirs.own, set(theirs.leased)),
        permanent=KeyList.of(own_keys(theirs)),
        conflicts=KeyList.of(comparison.conflicts if may_lose_values else (), comparison.leased),
        deleted=KeyList.of(_deleted_keys(estimate, member, comparison) if is_proven_by_keys else (), comparison.leased),
        is_other_history=is_proven_by_keys and _are_writes_of_other_history(estimate, member, comparison),
        may_be_earlier_state=theirs.may_be_earlier_state,
        can_be_merged=comparison.common is not None and bool(own_keys(theirs)),
        objects=find_lost_objects(comparison),
    )


def _keys_prove_lost_writes(estimate: Kept, member: DataPosition, comparison: Comparison, *, is_corrupt: bool) -> bool:
    """Whether neither lag nor corruption explains the member's differences."""
    if judge(comparison) is Judgement.PROVEN:
        return True
    # It has only deletions, conflicts or keys with leases. In a corrupt member, those are the damage.
    return not comparison.theirs.may_be_earlier_state and (not is_corrupt or predicts_lost_keys(estimate, member))


def _are_writes_of_other_history(estimate: Kept, member: DataPosition, comparison: Comparison) -> bool:
    """Whether a member with lost writes has branched off from the kept data. Otherwise, it is just ahead of it."""
    if predicts_lost_keys(estimate, member):
        return not comparison.ours.may_be_earlier_state  # both are possible, so the keys decide
    return True  # the estimate would have noticed a member that is just ahead


def _deleted_keys(estimate: Kept, member: DataPosition, comparison: Comparison) -> Sequence[bytes]:
    """List the keys that the member has deleted, and that return with the kept data."""
    may_share_history = estimate.history(member) is not Match.DIFFERENT
    if may_share_history and comparison.ours.may_be_earlier_state:
        # The member is a later state of the kept data, so it once had that side's own keys too.
        return sorted([*comparison.theirs.deleted, *comparison.ours.own])
    return comparison.theirs.deleted


def predicts_lost_keys(estimate: Kept, position: DataPosition) -> bool:
    """Whether the estimate says that the member loses a write to a key, and not only to users or leases."""
    if estimate.follows(position):  # the kept data will still get its writes
        return False
    loss = estimate.lacks(position)
    return loss is not None and loss.kind != LossKind.NO_KEYS


def is_proven_loss(loss: Loss | None) -> bool:
    """Whether an estimate has seen lost log entries or another history. A count of revisions may be only a bound."""
    return loss is not None and loss.kind in (LossKind.ENTRIES, LossKind.HISTORY)


# ---- which members are compared
#
# A comparison transfers the data, so it is left out after another proof that no key is lost:
#
#   the member has no data
#   it serves, and has the same hash as the kept data
#   its log is a prefix of the kept one, and nothing else differs
#
# A sample that matches, or a similar revision, is no proof.
#
# For example, a restore discards three members whose logs agree, and end at the indexes 61, 60 and 60. The first has
# all writes of the others. They form one *group*, of which only the first is read.


def groups_to_compare(
    estimate: Kept, positions: Sequence[DataPosition], serving: Sequence[DataPosition], *, hashes_differ: bool
) -> list[list[DataPosition]]:
    """Group the members that lose writes, or whose writes the kept data is not seen to have.

    The first member of a group has the writes of the others, so only its keys are read.

    `serving` have each served a linearizable read. `hashes_differ` says that HashKV has not shown them to be equal.
    """
    groups: list[list[DataPosition]] = []
    # The newest log comes first, so that it leads its group. `_is_covered_by` relies on this order.
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or estimate.is_source(position):
            continue  # it has nothing to lose, or its data is the kept data
        if hashes_differ:  # then no log shows which keys a member has
            groups.append([position])
        elif _needs_comparison(estimate, position, serving):
            _add_to_group(position, groups)
    return groups


def _needs_comparison(estimate: Kept, position: DataPosition, serving: Sequence[DataPosition]) -> bool:
    """Whether the estimate says that the member loses keys, or is uncertain about that."""
    if predicts_lost_keys(estimate, position):
        return True
    if position in serving and estimate.follows(position) and estimate.history(position) is Match.SAME:
        return False  # its hash would show a difference
    return not estimate.is_conclusive(position)


def _add_to_group(position: DataPosition, groups: list[list[DataPosition]]) -> None:
    """Add a member to the first group that has all its lost writes, or else begin a new group."""
    for group in groups:
        if _is_covered_by(position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _is_covered_by(position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later` include everything that is lost with this member."""
    if position.is_reported and later.is_reported:  # running pods, which only report a status through the API
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return not later.db_reason and have_one_history(position, later)


# ---- the estimate, corrected by the keys
#
#   a member has the kept data's log, and yet 30 more keys   it has another history, so all its writes are lost
#   a member's last requests have changed no key             the revisions that were estimated for them are not lost
#
# The keys are compared only once, for the plan. They say nothing about writes that the member accepts afterwards.


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """Wraps the uncorrected `estimate`, and answers the same questions. `losses` come from the comparisons."""

    estimate: Kept
    losses: Sequence[KeyLoss]

    def _comparisons_of(self, position: DataPosition) -> list[KeyLoss]:
        """Return the one result for a member, or none if its keys were not compared."""
        return [loss for loss in self.losses if position.name in loss.members]

    def _has_other_history(self, position: DataPosition) -> bool:
        return any(loss.is_other_history for loss in self._comparisons_of(position))

    def _is_unchanged(self, position: DataPosition) -> bool:
        """Whether it was compared, and has accepted no write since. A running pod has reported only its revision."""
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
            may_be_overwritten = loss.may_be_earlier_state and loss.conflicts.count > 0
            if loss.judgement is Judgement.POSSIBLE or may_be_overwritten:
                return Match.UNKNOWN
            # Its later writes are stated as lost, or will be kept.
            if self._is_unchanged(position) or self.estimate.lacks(position) or self.estimate.follows(position):
                return Match.SAME
        return estimated

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        estimated = self.estimate.lacks(position)
        if is_proven_loss(estimated):
            return None if self._has_lost_no_key(position) else estimated
        if self._has_other_history(position):
            return whole_history(position)
        if estimated is not None and self._looks_like_earlier_state(position):
            return _without_revisions(estimated)
        return estimated

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        return self.estimate.follows(position) and not self._has_other_history(position)

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases. A lost entry without a key may be one."""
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
    """Keep only the lost changes to users, roles and leases, about which keys say nothing."""
    if loss.auth or loss.leases:
        return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
    return None
