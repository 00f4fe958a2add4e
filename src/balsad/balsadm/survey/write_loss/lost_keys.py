"""Turns the comparison of a member's keys with the kept data into the lists of lost keys in a plan. Pure functions.

In a comparison, `ours` is the kept data and `theirs` is the member. `kept` also gives an *estimate* of the loss, from
logs and a few sampled writes.

    own keys    only the member has created or changed them     always listed
    conflicts   both sides have changed them                    listed if the keys or the estimate prove a loss
    deleted     the member has deleted them, so they return     listed if the keys prove a loss

A side *is continued* if the other side may be a later state of it. Its differences then prove no loss: a member that
was stopped yesterday still has the keys that clients have deleted since.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.history.comparison import Comparison, Side
from balsad.balsadm.history.key_groups import describe_keys
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind

_NAMES_MAX: Final = 1000


def loses_keys(kept: Kept, position: DataPosition) -> bool:
    """Whether the estimate already shows that the member loses a write to a key."""
    loss = kept.lacks(position)
    return loss is not None and loss.kind != LossKind.NO_KEYS and not kept.follows(position)


def describe_loss(kept: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool) -> KeyLoss:
    """List the keys that are lost with a group, given the comparison of its first member with the kept data.

    The other members of the `group` are earlier states of the first, and lose no more than it does.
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
            is_other_history=comparison.is_forked or not loses_keys(kept, member),
        )
    if is_certain(kept.lacks(member)):
        # If two histories have only rewritten the same keys, the longer one can look like a later state of the other.
        return replace(loss, conflicts=_list_keys(comparison.conflicts))
    return loss


def _keys_prove_lost_writes(kept: Kept, member: DataPosition, theirs: Side, *, is_corrupt: bool) -> bool:
    """Whether the member's keys differ because of writes that the kept data has never had."""
    if theirs.is_continued:
        return False
    if theirs.own or theirs.further:  # it has new keys, or newer versions
        return True
    if loses_keys(kept, member):  # the estimate has seen a write, such as a deletion
        return True
    # It only lacks keys, or has other values. In a corrupt member, that is the damage and no write.
    return not is_corrupt


def _deleted_keys(kept: Kept, member: DataPosition, comparison: Comparison) -> Sequence[bytes]:
    """List the keys that the member has deleted, and that return with the kept data."""
    if comparison.ours.is_continued and kept.history(member) is not Match.DIFFERENT:
        # The member is a later state of the kept data, so it once had that side's own keys too.
        return sorted([*comparison.theirs.deleted, *comparison.ours.own])
    return comparison.theirs.deleted


def is_certain(loss: Loss | None) -> bool:
    """Whether the estimate has seen lost entries or another history. No comparison of keys overrules that."""
    return loss is not None and loss.kind in (LossKind.ENTRIES, LossKind.HISTORY)


def _list_keys(keys: Sequence[bytes]) -> KeyList:
    names = tuple(key.decode(errors="backslashreplace") for key in keys[:_NAMES_MAX])
    return KeyList(count=len(keys), summary=describe_keys(keys), names=names)
