"""Corrects what logs and samples say about a member's lost writes by a comparison of all its keys. Pure functions.

the comparison with the kept data shows                        so the member loses
a witness, or writes that its log does not account for         its whole history, unless the logs count its writes
no witness, and keys that only the member has                  as before; these were lost, or were deleted later
nothing that the kept data lacks                               no revision, whatever its log might have created
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.history.comparison import Comparison
from balsad.balsadm.history.key_groups import describe_keys
from balsad.balsadm.survey.member_files.histories import Match, compare_logs, have_one_revision_count
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, whole_history, write_mark
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind

_NAMES_MAX: Final = 1000


def groups_to_compare(
    kept: Kept, positions: Sequence[DataPosition], serving: Sequence[DataPosition], *, hashes_differ: bool
) -> list[list[DataPosition]]:
    """The members that lose writes or show a sign of a break. The first of a group has the writes of the others."""
    groups: list[list[DataPosition]] = []
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or kept.is_source(position):
            continue
        # For a member that serves with the kept data, equal hashes say more than its last sampled write.
        is_in_step = position in serving and kept.follows(position) and kept.history(position) is Match.SAME
        if hashes_differ:
            groups.append([position])
        elif _loses_keys(kept, position) or (kept.is_unconfirmed(position) and not is_in_step):
            group = next((group for group in groups if _is_prefix(kept, position, group[0])), None)
            if group is None:
                groups.append([position])
            else:
                group.append(position)
    return groups


def _loses_keys(kept: Kept, position: DataPosition) -> bool:
    loss = kept.lacks(position)
    return loss is not None and loss.kind != LossKind.NO_KEYS and not kept.follows(position)


def _is_prefix(kept: Kept, position: DataPosition, later: DataPosition) -> bool:
    if not (_loses_keys(kept, position) and _loses_keys(kept, later)) or later.db_reason:
        return False
    if position.is_reported and later.is_reported:
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return compare_logs(position, later) is Match.SAME and have_one_revision_count(position, later)


def describe_loss(kept: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool) -> KeyLoss:
    """`is_corrupt`: the member runs with the log of the kept data, so a key that it lacks or garbles is no write."""
    theirs, is_expected = comparison.theirs, _loses_keys(kept, group[0])
    has_writes = not theirs.is_continued and (is_expected or bool(theirs.own or theirs.further) or not is_corrupt)
    # If two histories have only rewritten the same keys, the longer one can look like a continuation of the other.
    has_conflicts = has_writes or _is_proven(kept.lacks(group[0]))
    deleted = theirs.deleted
    if comparison.ours.is_continued and kept.history(group[0]) is not Match.DIFFERENT:
        deleted = sorted([*deleted, *comparison.ours.own])  # the member once had all of the kept keys
    return KeyLoss(
        members=tuple(position.name for position in group),
        write_marks=tuple(map(write_mark, group)),
        own=_list_keys(theirs.own),
        conflicts=_list_keys(comparison.conflicts if has_conflicts else ()),
        deleted=_list_keys(deleted if has_writes else ()),
        is_other_history=has_writes and (comparison.is_forked or not is_expected),
        is_continued=theirs.is_continued,
        can_be_merged=comparison.common is not None and len(theirs.own) > len(theirs.leased),
    )


def _is_proven(loss: Loss | None) -> bool:
    """Whether the logs or the samples show the loss, so that the keys need no witness."""
    return loss is not None and loss.kind in (LossKind.ENTRIES, LossKind.HISTORY)


def _list_keys(keys: Sequence[bytes]) -> KeyList:
    names = tuple(key.decode(errors="backslashreplace") for key in keys[:_NAMES_MAX])
    return KeyList(count=len(keys), summary=describe_keys(keys), names=names)


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """The keys are compared once, for the plan. The logs then show whether a member has accepted more writes."""

    kept: Kept
    losses: Sequence[KeyLoss]

    def _loss_of(self, position: DataPosition) -> KeyLoss | None:
        return next((loss for loss in self.losses if position.name in loss.members), None)

    def history(self, position: DataPosition) -> Match:
        keys, history = self._loss_of(position), self.kept.history(position)
        if keys is None or history is Match.DIFFERENT:
            return history
        if keys.is_other_history:
            return Match.DIFFERENT
        if keys.may_be_deleted:
            return Match.UNKNOWN
        is_unchanged = write_mark(position) in keys.write_marks
        # A member that has served since is covered by its lost revisions, or by the cluster that it follows.
        return Match.SAME if is_unchanged or self.kept.lacks(position) or self.kept.follows(position) else history

    def lacks(self, position: DataPosition) -> Loss | None:
        keys, loss = self._loss_of(position), self.kept.lacks(position)
        if keys is None or _is_proven(loss):
            return loss
        if keys.is_other_history:
            return whole_history(position)
        if loss is None or not keys.is_continued or write_mark(position) not in keys.write_marks:
            return loss
        if loss.auth or loss.leases:
            return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
        return None

    def follows(self, position: DataPosition) -> bool:
        keys = self._loss_of(position)
        return self.kept.follows(position) and not (keys is not None and keys.is_other_history)

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return self.kept.is_complete(positions)

    def can_compare(self, position: DataPosition) -> bool:
        return self.kept.can_compare(position)

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        return self.kept.witnesses(positions)

    def covers_only_keys(self, position: DataPosition) -> bool:
        return self.kept.covers_only_keys(position)
