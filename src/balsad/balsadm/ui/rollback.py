"""Restore keys to an earlier state: the plan for each key, confirmed by typing the cluster's name."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history import Difference, LiveState, State, Version, differences
from balsad.balsadm.history.object_order import write_order
from balsad.balsadm.history.object_plan import plan_objects
from balsad.balsadm.history.object_writer import Outcome, write_rollback
from balsad.balsadm.history.objects import before_deletion, is_being_deleted
from balsad.balsadm.history.rollback import TXN_OPS, KeyWrite, Plan, batches, live_leases, plan_rollback, write_steps
from balsad.balsadm.texts import Note
from balsad.balsadm.ui.layout import field, grouped, notice, sub, table, titled
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, key_text, link, plain, tag
from balsad.balsadm.ui.values import difference
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Shown
from balsad.client.messages import PutRequest

SHOWN_MAX: Final = 200
COMPARED_MAX: Final = 50
PRESENT_BYTES_MAX: Final = 4 << 20


async def page(visit: Visit) -> Page:
    """The plan and its form. Raises Problem if nothing may be changed."""
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    return await (_write(visit) if visit.is_post else _plan(visit))


async def _plan(visit: Visit) -> Page:
    prefix, key, when = visit.query.data("prefix"), visit.query.data("key"), visit.query.text("to")
    if not when:
        raise Problem("rollback-when", key=plain(key or prefix), quoted=quote(key or prefix))
    name = key or prefix
    opened = await visit.visitor.open(when, name, visit.source)
    now = await LiveState.at(visit.client, name)
    notes, to = list(opened.notes), opened.state.revision
    changes = differences(opened.state, now, [key] if key else prefix)
    if key and (earlier := await _before_deletion(opened.state, key)) is not None:
        notes.append(earlier.note)
        if earlier.version is not None and earlier.version.kv is not None:
            to = earlier.version.revision
            changes = _single(Difference(key, earlier.version.kv, (await now.load([key])).get(key)))
    present: dict[bytes, bytes] = {}
    plan = await plan_rollback(
        _recording_values(changes, present), without_lease=False, leases=await live_leases(visit.client)
    )
    if not key and (terminating_count := await asyncio.to_thread(_count_terminating, plan)):
        notes.append(Note("finding.goes-again", {"count": terminating_count}))
    objects = await plan_objects(visit.client, opened.state, plan.steps)
    plan.puts = [step for step in plan.puts if not objects.leaves_out(step.key)]
    plan.deletes = [step for step in plan.deletes if not objects.leaves_out(step.key)]
    notes += _left_out(objects.stranded)
    for owner, claim in objects.claim_owners.items():
        notes.append(Note("finding.owns-claim", {"about": plain(owner), "claim": plain(claim)}))
    if objects.unchecked_count:
        notes.append(Note("objects.unchecked", {"count": objects.unchecked_count}))
    return await asyncio.to_thread(show, visit, Shown(plan, name, not key, now.revision, to, notes, present, objects))


def _left_out(stranded: Mapping[bytes, bytes]) -> list[Note]:
    return [Note("finding.object-left-out", {"about": plain(key), "lacks": plain(stranded[key])}) for key in stranded]


@dataclass(frozen=True, slots=True)
class _Earlier:
    """The version to restore instead, None if there is no better one, and a remark on it."""

    version: Version | None
    note: Note


async def _before_deletion(state: State, key: bytes) -> _Earlier | None:
    """Take the version before a deletion began: an object in deletion would only be deleted again."""
    kv = (await state.load([key])).get(key)
    if kv is None or not await asyncio.to_thread(is_being_deleted, kv.value):
        return None
    version = await before_deletion(state, key)
    if version is None:
        return _Earlier(None, Note("finding.goes-again", {"count": 1}))
    facts = {"revision": grouped(kv.mod_revision), "before": grouped(version.revision)}
    return _Earlier(version, Note("ui.rollback.before-deletion", facts))


async def _single(change: Difference) -> AsyncIterator[Difference]:
    yield change


def _count_terminating(plan: Plan) -> int:
    return sum(isinstance(step.request, PutRequest) and is_being_deleted(step.request.value) for step in plan.puts)


async def _recording_values(
    changes: AsyncIterator[Difference], present: dict[bytes, bytes]
) -> AsyncIterator[Difference]:
    """Yield the differences, and record in `present` the values that would be replaced."""
    size = 0
    async for change in changes:
        if change.new is not None and change.old is not None and size < PRESENT_BYTES_MAX:
            present[change.key] = change.new.value
            size += len(change.new.value)
        yield change


# ---- the page


def show(visit: Visit, shown: Shown, refused: str = "") -> Page:
    texts, plan = visit.texts, shown.plan
    title = texts("ui.rollback.to", revision=grouped(shown.to)) if shown.to else texts("ui.edit")
    counts = {"missing": grouped(len(plan.missing)), "changed": grouped(len(plan.changed))}
    counts["added"] = grouped(len(plan.deletes))
    steps = [(step, "missing") for step in plan.missing] + [(step, "changed") for step in plan.changed]
    steps += [(step, "deleted") for step in plan.deletes]
    more = len(steps) - SHOWN_MAX
    rows = [
        _row(visit, shown, step, kind, is_compared=at < COMPARED_MAX)
        for at, (step, kind) in enumerate(steps[:SHOWN_MAX])
    ]
    return titled(
        title,
        sub(texts("restore.difference", prefix=plain(shown.name) or "-", **counts)) if shown.to else None,
        [notice(note.written(texts), "warn") for note in shown.notes],
        notice(texts("finding.leased-keys", count=len(plan.leased)), "warn") if plan.leased else None,
        _confirmation_form(visit, shown, refused) if steps else notice(texts("restore.nothing")),
        table(texts, ("key", "what"), rows, texts("ui.plan")) if rows else None,
        sub(texts("restore.more", count=grouped(more))) if more > 0 else None,
    )


def _row(visit: Visit, shown: Shown, step: KeyWrite, kind: str, *, is_compared: bool) -> list[Child]:
    texts = visit.texts
    what: Child = texts(f"restore.is-{kind}" if shown.to else "ui.edit.new")
    if kind == "changed" and is_compared and step.key in shown.present and isinstance(step.request, PutRequest):
        diff = difference(shown.present[step.key], step.request.value)
        is_open = len(shown.plan.steps) == 1
        if diff is not None:
            what = tag("details", tag("summary", what), diff, open=is_open)
    return [key_text(step.key), what]


def _confirmation_form(visit: Visit, shown: Shown, refused: str) -> Markup:
    texts, plan = visit.texts, shown.plan
    plan_id = visit.form.text("plan") if refused else visit.visitor.plans.keep(shown)
    puts, deletes = len(plan.puts), len(plan.deletes)
    action = "both" if puts and deletes else "delete" if deletes else "write"
    if puts + deletes == 1:
        action += "-one"
    parts = sum(1 for _ in batches(plan.steps, TXN_OPS))
    if shown.objects is not None:
        parts = max(parts, sum(map(len, write_order(shown.objects.objects))))
    action = texts(f"ui.do.{action}", puts=grouped(puts), deletes=grouped(deletes))
    return join(
        tag(
            "form",
            hidden("plan", plan_id),
            field(texts("plan.type-name", name=visit.title), "name", "", refused=refused, class_="grow"),
            tag("button", action, class_="danger" if deletes else "strong"),
            method="post",
            action="/rollback",
            class_="tools",
        ),
        sub(texts("ui.rollback.parts", count=grouped(parts))) if parts > 1 else None,
    )


async def _write(visit: Visit) -> Page:
    texts = visit.texts
    plan_id = visit.form.text("plan")
    shown = visit.visitor.plans.get(plan_id)
    if shown is None:
        raise Problem("ui-no-plan", code=REFUSED)
    if visit.form.text("name") != visit.title:
        return await asyncio.to_thread(show, visit, shown, texts("problem.other-name", name=visit.title))
    visit.visitor.plans.drop(plan_id)
    if visit.visitor.check_write_target is not None:
        await asyncio.to_thread(visit.visitor.check_write_target)
    if shown.objects is None:
        outcome = Outcome(changed=await write_steps(visit.client, shown.plan.steps))
    else:
        outcome = await write_rollback(visit.client, shown.plan.steps, shown.objects)
    visit.visitor.listings.clear()
    place = link("/keys", prefix=shown.name) if shown.is_prefix else link("/key", key=shown.name)
    undo = link("/rollback", **{"prefix" if shown.is_prefix else "key": shown.name}, to=shown.revision)
    left = [notice(texts("finding.changed-meanwhile", about=plain(key)), "warn") for key in outcome.changed]
    left += [notice(note.written(texts), "warn") for note in _left_out(outcome.stranded)]
    left += [notice(texts("finding.object-vanished", about=plain(key)), "warn") for key in outcome.vanished]
    done = texts("restore.done" if shown.to else "ui.edit.done", prefix=plain(shown.name) or "-")
    return titled(
        texts("ui.done-partly" if left else "ui.done"),
        left or notice(done, "good"),
        tag("p", tag("a", texts("ui.look"), href=place), " · ", tag("a", texts("ui.undo"), href=undo)),
    )
