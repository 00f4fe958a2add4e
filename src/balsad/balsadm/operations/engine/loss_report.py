"""What a plan says about lost writes. Pure functions.

The brief form counts keys, once for each history. Revisions, log entries and the names of the keys are evidence.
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
    writes = [loss for loss in lost.members if loss.kind != LossKind.NO_KEYS]
    compared = [loss for loss in lost.keys if loss.own.count or loss.conflicts.count or loss.deleted.count]
    items: list[Item] = [Detail(_evidence(loss)) for loss in writes]
    is_lossless = not (writes or lost.v2 or lost.serving or lost.unexamined or lost.uncompared)
    if is_lossless:
        items.append(Note("loss.none", {}))
        if not (lost.members or lost.keys_only):
            items.append(Detail(Note("state-loss.none", {})))

    for loss in compared:
        items += _describe_keys(loss)
    listed = {name for loss in compared for name in loss.members}
    items += map(Brief, _count_writes([loss for loss in writes if loss.member not in listed], lost.keys))
    for v2 in lost.v2:
        fields = {"member": v2.member, "count": v2.count, "prefixes": ", ".join(v2.prefixes)}
        items.append(Note("loss.v2-unknown" if v2.count is None else "loss.v2", fields))

    # The members of which it is unknown what they lose.
    doubted = {name for loss in compared if _is_possible(loss) for name in loss.members}
    items += _about("loss.uncompared", (name for name in lost.uncompared if name not in doubted))
    items += map(Detail, _about("loss.uncompared", (name for name in lost.uncompared if name in doubted)))
    has_files = {*lost.damaged, *with_data}
    items += _about("loss.unexamined", (name for name in lost.unexamined if name not in has_files))
    items += _about("loss.incomplete", (name for name in lost.unexamined if name in has_files))

    # What is lost besides keys.
    by_log = (loss.member for loss in writes if loss.kind != LossKind.REVISIONS and loss.member not in lost.keys_only)
    items += map(Brief, _about("state-loss.own", by_log))
    items += _about("state-loss.auth", (loss.member for loss in lost.members if loss.auth))
    if any(loss.leases for loss in lost.members):
        items.append(Note("state-loss.leases", {}))
    items += _about("state-loss.uncompared", lost.keys_only)
    items += _about("loss.serving", lost.serving)
    return items


def ways_back(copy: str, objects: LostObjects | None, merge: Note | None, digest: int | None = None) -> list[NextStep]:
    """How to get keys back from data that was given up. `merge` is the condition for a merge, if one is possible."""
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
    is_bound = loss.kind == LossKind.REVISIONS and loss.bound != Bound.EXACT
    return Note(f"loss.revisions-{loss.bound}" if is_bound else f"loss.{loss.kind}", to_plain(loss))


def _count_writes(losses: Collection[Loss], comparisons: Iterable[KeyLoss]) -> Iterator[Note]:
    """State the lost writes for which there are no keys to name."""
    same_keys = {name for loss in comparisons for name in loss.members}
    apart = [loss.member for loss in losses if loss.kind == LossKind.HISTORY]
    yield from _about("write-loss.same-keys", (name for name in apart if name in same_keys))
    yield from _about("write-loss.history", (name for name in apart if name not in same_keys))
    if ahead := [loss for loss in losses if loss.kind != LossKind.HISTORY]:
        is_open = any(loss.bound == Bound.AT_LEAST for loss in ahead)
        fields = {"members": ", ".join(loss.member for loss in ahead), "count": max(loss.count for loss in ahead)}
        yield Note("write-loss.at-least" if is_open else "write-loss.at-most", fields)


def _is_possible(loss: KeyLoss) -> bool:
    """Whether the loss is possible but unproven: the surviving data may have deleted these keys on purpose."""
    return loss.may_be_deleted and loss.judgement is not Judgement.NOTHING


def _describe_keys(loss: KeyLoss) -> Iterator[Item]:
    if _is_possible(loss):
        heading, own = "key-loss.possible", "key-loss.doubtful"
    elif loss.judgement is Judgement.NOTHING:
        heading, own = "key-loss.minor", "key-loss.own"
    else:
        heading, own = "key-loss.proven", "key-loss.own"
    yield from _about(heading, sorted(loss.members))
    leased = 0
    groups = {own: loss.own, "key-loss.conflicts": loss.conflicts, "key-loss.deleted": loss.deleted}
    for text_id, keys in groups.items():
        count = keys.count if keys.tally is None else keys.tally.count
        leased += keys.count - count
        if count:
            yield Brief(Indented(Note(text_id, keys.tally.fields if keys.tally else _all_of(keys))))
        if keys.count:
            yield from map(Detail, list_keys(Note(text_id, _all_of(keys)), keys))
    if leased:
        yield Brief(Indented(Note("key-loss.leased", {"count": leased})))


def _all_of(keys: KeyList) -> dict[str, object]:
    return {"count": keys.count, "prefixes": keys.summary}


def list_keys(heading: Note, keys: KeyList) -> Iterator[Item]:
    yield Indented(heading)
    yield from (Indented(Indented(name)) for name in keys.names)
    if count := keys.count - len(keys.names):
        yield Indented(Indented(Note("keys.unlisted", {"count": count})))
