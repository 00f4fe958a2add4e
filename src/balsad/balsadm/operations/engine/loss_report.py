"""Turns `LostWrites` into the lines that a plan prints about them. Pure functions.

An operation keeps one version of the data, and gives up that of other members. The loss is known in two forms:

    lost.members   a `Loss` for each member: the revisions or log entries that the kept data lacks
    lost.keys      a `KeyLoss` for each history that is given up, from a comparison of all keys

The default output counts keys, and counts writes only where there are no keys to name. Revisions, log entries and the
names of the keys are evidence. A `Detail` is printed only with --verbose, and a `Brief` only without it. The text IDs
are defined in `texts`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.plain import to_plain
from balsad.balsadm.history.kubernetes.lost_objects import LostObjects
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, NextStep
from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.write_loss.lost_writes import Bound, KeyList, KeyLoss, Loss, LossKind, LostWrites
from balsad.balsadm.texts import Note


def describe_lost_writes(lost: LostWrites, with_data: Collection[str] = ()) -> list[Item]:
    """Return the plan's lines about lost keys, members that could not be compared, and lost users and leases.

    `with_data` are the members whose files have writes.
    """
    # NO_KEYS is a loss of only users, roles or leases, which is stated at the end.
    write_losses = [loss for loss in lost.members if loss.kind != LossKind.NO_KEYS]
    key_losses = [loss for loss in lost.keys if loss.own.count or loss.conflicts.count or loss.deleted.count]
    items: list[Item] = [Detail(_evidence(loss)) for loss in write_losses]
    # Nothing is lost only if no member has further writes or v2 keys, still accepts writes, or has data that could not
    # be read or compared.
    is_lossless = not (write_losses or lost.v2 or lost.serving or lost.unexamined or lost.uncompared)
    if is_lossless:
        items.append(Note("loss.none", {}))
        # `keys_only` names the members whose users, roles and leases could not be compared.
        if not (lost.members or lost.keys_only):
            items.append(Detail(Note("state-loss.none", {})))

    for loss in key_losses:
        # A member that was stopped before these writes is compared with the others, but does not have them.
        holders = [other.member for other in write_losses if other.member in loss.members]
        items += _describe_keys(loss, holders or loss.members)
    with_named_keys = {name for loss in key_losses for name in loss.members}
    items += map(Brief, _count_writes([loss for loss in write_losses if loss.member not in with_named_keys], lost.keys))
    for v2 in lost.v2:
        fields = {"member": v2.member, "count": v2.count, "prefixes": ", ".join(v2.prefixes)}
        items.append(Note("loss.v2-unknown" if v2.count is None else "loss.v2", fields))

    # Name the members that could not be compared with the kept data. If their keys are already listed as possibly lost,
    # this adds little, and is shown only with --verbose.
    with_possible_loss = {name for loss in key_losses if _is_possible(loss) for name in loss.members}
    items += _about("loss.uncompared", (name for name in lost.uncompared if name not in with_possible_loss))
    items += map(Detail, _about("loss.uncompared", (name for name in lost.uncompared if name in with_possible_loss)))
    # Name the members whose data could not be read: it is either missing, or present but possibly incomplete.
    has_files = {*lost.damaged, *with_data}
    items += _about("loss.unexamined", (name for name in lost.unexamined if name not in has_files))
    items += _about("loss.incomplete", (name for name in lost.unexamined if name in has_files))

    # State what is lost besides keys: leases, users and roles. A loss in log entries, or of a whole history, may
    # include them, unlike one in revisions. The members in `keys_only` get their own line below.
    may_lose_state = (
        loss.member for loss in write_losses if loss.kind != LossKind.REVISIONS and loss.member not in lost.keys_only
    )
    items += map(Brief, _about("state-loss.own", may_lose_state))
    items += _about("state-loss.auth", (loss.member for loss in lost.members if loss.auth))
    if any(loss.leases for loss in lost.members):
        items.append(Note("state-loss.leases", {}))
    items += _about("state-loss.uncompared", lost.keys_only)
    items += _about("loss.serving", lost.serving)
    return items


def ways_back(copy: str, objects: LostObjects | None, merge: Note | None, digest: int | None = None) -> list[NextStep]:
    """Return the commands that get keys back from `copy`, the data that was given up.

    `objects` is set for Kubernetes' data, which has its own commands. `merge` is the sentence that introduces a merge;
    None if no merge is possible. `digest` identifies the data, so that members with equal data share one step.
    """
    if objects is not None:
        return list(objects.next_steps(copy, can_wait=True))
    if merge is not None:
        return [NextStep(merge, balsadm("restore", copy, "--merge"), can_wait=True, data_digest=digest)]
    return [NextStep.of("key-loss.by-prefix", balsadm("restore", copy, "--prefix", "PREFIX"), can_wait=True)]


def _about(text_id: str, names: Iterable[str]) -> list[Note]:
    """One note that names these members; none if there are no names."""
    members = ", ".join(names)
    return [Note(text_id, {"members": members})] if members else []


def _evidence(loss: Loss) -> Note:
    """Describe one member's loss in its own unit. A range of revisions that is only a bound has a separate text."""
    is_bound = loss.kind == LossKind.REVISIONS and loss.bound != Bound.EXACT
    return Note(f"loss.revisions-{loss.bound}" if is_bound else f"loss.{loss.kind}", to_plain(loss))


def _count_writes(losses: Collection[Loss], comparisons: Iterable[KeyLoss]) -> Iterator[Note]:
    """State the lost writes for which there are no keys to name."""
    # These members were compared, and have no key to name, because the caller has left out those that do.
    same_keys = {name for loss in comparisons for name in loss.members}
    with_other_history = [loss.member for loss in losses if loss.kind == LossKind.HISTORY]
    yield from _about("write-loss.same-keys", (name for name in with_other_history if name in same_keys))
    yield from _about("write-loss.history", (name for name in with_other_history if name not in same_keys))
    # The others are ahead of the kept data. They share one line, with the largest count.
    if ahead := [loss for loss in losses if loss.kind != LossKind.HISTORY]:
        is_lower_bound = any(loss.bound == Bound.AT_LEAST for loss in ahead)
        fields = {"members": ", ".join(loss.member for loss in ahead), "count": max(loss.count for loss in ahead)}
        yield Note("write-loss.at-least" if is_lower_bound else "write-loss.at-most", fields)


def _is_possible(loss: KeyLoss) -> bool:
    """Whether the loss is possible but unproven: the surviving data may have deleted these keys on purpose."""
    return loss.may_be_deleted and loss.judgement is not Judgement.NOTHING


def _describe_keys(loss: KeyLoss, holders: Collection[str]) -> Iterator[Item]:
    """Yield a heading that says how certain the loss is, and a line for each group of affected keys.

    The groups are the keys that only these members have written (`own`), those that both sides have changed
    (`conflicts`), and those that these members have deleted, which return (`deleted`).
    """
    if _is_possible(loss):
        heading, own_text_id = "key-loss.possible", "key-loss.doubtful"
    elif loss.judgement is Judgement.NOTHING:  # the members have no key of their own without a lease
        heading, own_text_id = "key-loss.minor", "key-loss.own"
    else:
        heading, own_text_id = "key-loss.proven", "key-loss.own"
    yield from _about(heading, sorted(holders))
    leased = {}
    groups = {own_text_id: loss.own, "key-loss.conflicts": loss.conflicts, "key-loss.deleted": loss.deleted}
    for text_id, keys in groups.items():
        # `tally` covers only the keys without a lease; old journals lack it. The brief form counts the keys with leases
        # together, in one last line.
        count = keys.count if keys.tally is None else keys.tally.count
        leased[text_id] = keys.count - count
        if count:
            yield Brief(Indented(Note(text_id, keys.tally.fields if keys.tally else _all_of(keys))))
        if keys.count:
            yield from map(Detail, list_keys(Note(text_id, _all_of(keys)), keys))
    returning, dropped = leased.pop("key-loss.deleted"), sum(leased.values())
    if dropped:
        text_id = "key-loss.leased-and-others" if returning else "key-loss.leased"
        yield Brief(Indented(Note(text_id, {"count": dropped, "others": returning})))
    elif returning:
        yield Brief(Indented(Note("key-loss.leased-return", {"count": returning})))


def _all_of(keys: KeyList) -> dict[str, object]:
    """Return the text fields for all keys of a group, with or without a lease."""
    return {"count": keys.count, "prefixes": keys.summary}


def list_keys(heading: Note, keys: KeyList) -> Iterator[Item]:
    """Yield the heading, the names of the first keys, and the number of the remaining ones."""
    yield Indented(heading)
    yield from (Indented(Indented(name)) for name in keys.names)
    if count := keys.count - len(keys.names):
        yield Indented(Indented(Note("keys.unlisted", {"count": count})))
