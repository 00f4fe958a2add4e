"""Names the keys that are lost with a member's data, and corrects the estimate of kept_data.py. Pure functions.

That estimate, a `Kept`, rests on logs and a few sampled writes. A plan improves on it in three steps:

    1. `groups_to_compare` selects the members whose keys are all compared with the kept data.
    2. `describe_loss` turns each comparison into a `KeyLoss`, which the journal stores.
    3. `ComparedKept` gives the estimate's answers, corrected by these results.

In a comparison, `ours` is the kept data and `theirs` is the member. A side's *own* keys are those that only it has
created or changed. A side *is continued* if no key rules out that the other side is a later state of it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.history.comparison import Comparison, Side
from balsad.balsadm.history.key_groups import describe_keys
from balsad.balsadm.survey.member_files.histories import Match, compare_logs, have_one_revision_count
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, whole_history, write_mark
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind

_NAMES_MAX: Final = 1000


def groups_to_compare(
    kept: Kept, positions: Sequence[DataPosition], serving: Sequence[DataPosition], *, hashes_differ: bool
) -> list[list[DataPosition]]:
    """Group the members that lose writes, or whose writes the kept data is not seen to have.

    The first member of a group has the writes of the others, so only its keys are read.
    """
    groups: list[list[DataPosition]] = []
    for position in sorted(positions, key=lambda position: position.end, reverse=True):
        if not position.has_writes or kept.is_source(position):
            continue
        if hashes_differ:  # then no log shows which keys a member has
            groups.append([position])
        elif _needs_comparison(kept, position, serving):
            _add_to_group(kept, position, groups)
    return groups


def _needs_comparison(kept: Kept, position: DataPosition, serving: Sequence[DataPosition]) -> bool:
    """Whether a member's keys must be read although no hashes differ."""
    if _loses_keys(kept, position):
        return True
    if position in serving and kept.follows(position) and kept.history(position) is Match.SAME:
        return False  # it serves together with the kept data, so its hash would show a difference
    return kept.is_unconfirmed(position)


def _add_to_group(kept: Kept, position: DataPosition, groups: list[list[DataPosition]]) -> None:
    """Add a member to the first group that has all its lost writes, or else begin a new group."""
    for group in groups:
        if _is_prefix(kept, position, group[0]):
            group.append(position)
            return
    groups.append([position])


def _loses_keys(kept: Kept, position: DataPosition) -> bool:
    """Whether the estimate already shows that the member loses a write to a key."""
    loss = kept.lacks(position)
    return loss is not None and loss.kind != LossKind.NO_KEYS and not kept.follows(position)


def _is_prefix(kept: Kept, position: DataPosition, later: DataPosition) -> bool:
    """Whether the keys of `later` include everything that is lost with this member."""
    if not (_loses_keys(kept, position) and _loses_keys(kept, later)):
        return False
    if later.db_reason:  # its db file is damaged
        return False
    if position.is_reported and later.is_reported:  # their logs are in use, and were not read
        return (position.cluster_id, position.term) == (later.cluster_id, later.term)
    return compare_logs(position, later) is Match.SAME and have_one_revision_count(position, later)


def describe_loss(kept: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool) -> KeyLoss:
    """List the keys that are lost with a group, given the comparison of its first member with the kept data.

    `is_corrupt` says that the member runs in the kept cluster, whose hashes differ.
    """
    member, theirs = group[0], comparison.theirs
    loss = KeyLoss(
        members=tuple(position.name for position in group),
        write_marks=tuple(map(write_mark, group)),
        own=_list_keys(theirs.own),
        conflicts=_list_keys(()),
        deleted=_list_keys(()),
        is_other_history=False,
        is_continued=theirs.is_continued,
        can_be_merged=comparison.common is not None and len(theirs.own) > len(theirs.leased),
    )
    if _keys_prove_lost_writes(kept, member, theirs, is_corrupt=is_corrupt):
        return replace(
            loss,
            conflicts=_list_keys(comparison.conflicts),
            deleted=_list_keys(_deleted_keys(kept, member, comparison)),
            # If the member were only ahead in the kept history, the estimate would have shown these writes.
            is_other_history=comparison.is_forked or not _loses_keys(kept, member),
        )
    if _is_certain(kept.lacks(member)):
        # If two histories have only rewritten the same keys, the longer one can look like a later state of the other.
        return replace(loss, conflicts=_list_keys(comparison.conflicts))
    return loss


def _keys_prove_lost_writes(kept: Kept, member: DataPosition, theirs: Side, *, is_corrupt: bool) -> bool:
    """Whether the member's keys differ because of writes that the kept data has never had."""
    if theirs.is_continued:
        return False
    if theirs.own or theirs.further:  # it has new keys, or newer versions
        return True
    if _loses_keys(kept, member):
        return True
    # It only lacks keys, or has other values. In a corrupt member, that is the damage and no write.
    return not is_corrupt


def _deleted_keys(kept: Kept, member: DataPosition, comparison: Comparison) -> Sequence[bytes]:
    """List the keys that the member has deleted, and that return with the kept data."""
    if comparison.ours.is_continued and kept.history(member) is not Match.DIFFERENT:
        # The member is a later state of the kept data, so it once had that side's own keys too.
        return sorted([*comparison.theirs.deleted, *comparison.ours.own])
    return comparison.theirs.deleted


def _is_certain(loss: Loss | None) -> bool:
    """Whether the estimate has seen lost entries or another history. No comparison of keys overrules that."""
    return loss is not None and loss.kind in (LossKind.ENTRIES, LossKind.HISTORY)


def _list_keys(keys: Sequence[bytes]) -> KeyList:
    names = tuple(key.decode(errors="backslashreplace") for key in keys[:_NAMES_MAX])
    return KeyList(count=len(keys), summary=describe_keys(keys), names=names)


@dataclass(frozen=True, slots=True)
class ComparedKept(Kept):
    """An estimate, with corrected answers for the members whose keys were compared. `Kept` describes the methods.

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
        if not _has_written_since(position, keys):
            return Match.SAME
        if self.kept.lacks(position) is not None or self.kept.follows(position):
            return Match.SAME  # its later writes are announced as lost, or reach the kept data
        return history

    def lacks(self, position: DataPosition) -> Loss | None:
        keys, loss = self._loss_of(position), self.kept.lacks(position)
        if keys is None or _is_certain(loss):
            return loss
        if keys.is_other_history:
            return whole_history(position)
        if loss is None or not keys.is_continued:
            return loss  # the keys do not contradict the estimate
        if _has_written_since(position, keys):
            return loss
        # Its log allowed for more revisions, but the keys show that those requests have changed nothing.
        if loss.auth or loss.leases:
            return replace(loss, kind=LossKind.NO_KEYS, count=0, first_revision=0)
        return None

    def follows(self, position: DataPosition) -> bool:
        keys = self._loss_of(position)
        if keys is not None and keys.is_other_history:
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


def _has_written_since(position: DataPosition, keys: KeyLoss) -> bool:
    """Whether the member has accepted a write since its keys were compared."""
    return write_mark(position) not in keys.write_marks
