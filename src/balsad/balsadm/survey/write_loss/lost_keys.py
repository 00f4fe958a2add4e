"""Corrects what logs and samples say about a member's lost writes by a comparison of all its keys. Pure functions.

the comparison with the kept data shows                        so the member loses
a witness, or writes that its log does not account for         its whole history, unless the logs count its writes
no witness, and keys that only the member has                  what the logs say; these keys were lost or deleted later
nothing that the kept data lacks                               no revision, whatever its log might have created

A witness is a key that proves two histories; see history/comparison.py.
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
    """Group the members that lose writes or show a sign of a break.

    The first member of a group has the writes of the others, so only its keys are read.
    """
    groups: list[list[DataPosition]] = []
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or kept.is_source(position):
            continue
        # For a member that serves with the kept data, equal hashes say more than its last sampled write.
        is_in_step = position in serving and kept.follows(position) and kept.history(position) is Match.SAME
        if hashes_differ:  # then no log shows which keys a member has
            groups.append([position])
        elif _loses_keys(kept, position) or (kept.is_unconfirmed(position) and not is_in_step):
            _add_to_group(kept, position, groups)
    return groups


def _add_to_group(kept: Kept, position: DataPosition, groups: list[list[DataPosition]]) -> None:
    for group in groups:
        if _is_prefix(kept, position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _loses_keys(kept: Kept, position: DataPosition) -> bool:
    """Whether the logs and samples already show that the member loses a write to a key."""
    loss = kept.lacks(position)
    return loss is not None and loss.kind != LossKind.NO_KEYS and not kept.follows(position)


def _is_prefix(kept: Kept, position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later` include everything that is lost with this member."""
    if not (_loses_keys(kept, position) and _loses_keys(kept, later)) or later.db_reason:
        return False
    if position.is_reported and later.is_reported:
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return compare_logs(position, later) is Match.SAME and have_one_revision_count(position, later)


def describe_loss(kept: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool) -> KeyLoss:
    """List the keys that are lost with a group, given the comparison of its first member with the kept data.

    `is_corrupt` says that the member runs with the log of the kept data. A key that it lacks or garbles is then no
    write.
    """
    furthest, theirs = group[0], comparison.theirs
    is_expected = _loses_keys(kept, furthest)
    has_newer_keys = bool(theirs.own or theirs.further)
    is_only_damaged = is_corrupt and not is_expected and not has_newer_keys
    has_writes = not theirs.is_continued and not is_only_damaged
    # If two histories have only rewritten the same keys, the longer one can look like a continuation of the other.
    has_conflicts = has_writes or _is_proven(kept.lacks(furthest))
    deleted = theirs.deleted
    if comparison.ours.is_continued and kept.history(furthest) is not Match.DIFFERENT:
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
    """Wraps a `Kept`, and corrects its answers by the table above.

    The keys are compared once, for the plan. The logs then show whether a member has accepted more writes.
    """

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
        # The writes since the comparison are either announced as lost revisions, or reach the kept data.
        are_later_writes_covered = self.kept.lacks(position) is not None or self.kept.follows(position)
        return Match.SAME if is_unchanged or are_later_writes_covered else history

    def lacks(self, position: DataPosition) -> Loss | None:
        keys, loss = self._loss_of(position), self.kept.lacks(position)
        if keys is None or _is_proven(loss):
            return loss
        if keys.is_other_history:
            return whole_history(position)
        is_unchanged = write_mark(position) in keys.write_marks
        if loss is None or not keys.is_continued or not is_unchanged:
            return loss
        # Its log allowed for more revisions, but the keys show that those requests have changed nothing.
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
