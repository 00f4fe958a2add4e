"""Lists the keys that a repair loses when it discards a member's data. Pure functions.

Three inputs are combined:

    member       a `DataPosition`: where the discarded data ends
    estimate     a `Kept`: what the kept data lacks, judged only from logs and a few sampled writes
    comparison   a `Comparison` of all keys, in which `theirs` is the member and `ours` is the kept data

The result has three lists:

    own          only the member has created or changed the key     always listed
    conflicts    the two sides have different values                listed if a write is, or may be, lost
    deleted      the member has deleted it, so it returns           listed if the keys prove lost writes

`permanent` is the part of `own` that has no lease, and that a merge could therefore bring back.

The last two are often harmless: a member that was stopped yesterday has old values, and lacks newer keys.
`compared_groups.py` selects the members to compare, and `corrected_estimate.py` applies the result to the estimate.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain

from balsad.balsadm.history.comparing.comparison import Comparison
from balsad.balsadm.history.kubernetes.lost_objects import find_lost_objects
from balsad.balsadm.history.writing.elections import INDEX
from balsad.balsadm.history.writing.patroni import scope_of
from balsad.balsadm.survey.judgement import Judgement, judge, own_keys
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.lost_writes import KeyList, KeyLoss, Loss, LossKind


def describe_loss(
    estimate: Kept, group: Sequence[DataPosition], comparison: Comparison, *, is_corrupt: bool
) -> KeyLoss:
    """List the keys that are lost with a group, given the comparison of its first member with the kept data.

    The other members of the `group` are earlier states of the first, and lose no more than it does.
    `is_corrupt` says that the member runs in the kept cluster, whose hashes differ.
    """
    member, theirs = group[0], comparison.theirs
    # There are two independent kinds of proof that writes are lost: the logs, and the keys.
    estimate_proves_loss = is_proven_loss(estimate.lacks(member))
    keys_prove_loss = _keys_prove_lost_writes(estimate, member, comparison, is_corrupt=is_corrupt)
    may_lose_values = keys_prove_loss or estimate_proves_loss or estimate.may_have_left_behind(member)
    return KeyLoss(
        members=tuple(position.name for position in group),
        write_marks=tuple(map(write_mark, group)),
        judgement=judge(comparison, has_other_write=estimate_proves_loss, counts_deletions=keys_prove_loss),
        own=KeyList.of(theirs.own, set(theirs.leased)),
        permanent=KeyList.of(own_keys(theirs)),
        conflicts=KeyList.of(comparison.conflicts if may_lose_values else (), comparison.leased),
        deleted=KeyList.of(_deleted_keys(estimate, member, comparison) if keys_prove_loss else (), comparison.leased),
        is_other_history=keys_prove_loss and _are_writes_of_other_history(estimate, member, comparison),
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
    if estimate.is_edited():
        ours, theirs = comparison.ours, comparison.theirs
        differing = chain(ours.own, ours.deleted, theirs.own, theirs.deleted, comparison.conflicts)
        if all(key in comparison.leased or scope_of(key) or key.startswith(INDEX) for key in differing):
            return False
        if predicts_lost_keys(estimate, member):  # an edited key may be the only witness
            return not comparison.is_related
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
