"""Restore keys to an earlier state: the plan for each key, confirmed by typing the cluster's name.

operations/old_keys.py plans, checks and writes. The same pages confirm a value that was typed (edit.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, NoRoom, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.key_groups import name_keys
from balsad.balsadm.history.key_writer import KeyWrite, KeyWriter
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.objects import before_deletion, is_being_deleted
from balsad.balsadm.history.verified_state import VerifiedState, verified
from balsad.balsadm.operations.old_keys import OldKeys, WriteOptions, stranded_findings
from balsad.balsadm.operations.rollback import Rollback
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.texts.message import COMMAND_INDENT, terminal_form
from balsad.balsadm.ui.layout import field, grouped, notice, sub, table, titled
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, key_text, link, plain, sentence, tag
from balsad.balsadm.ui.values import difference
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Shown
from balsad.client import Client
from balsad.errors import RequestError

SHOWN_MAX: Final = 200
COMPARED_MAX: Final = 50
PRESENT_BYTES_MAX: Final = 4 << 20


async def page(visit: Visit) -> Page:
    """The plan and its form. Raises Problem if nothing may be changed."""
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    try:
        return await (_write(visit) if visit.is_post else _plan(visit))
    except NoRoom as problem:
        return titled(visit.texts("ui.rollback.refused"), _problem(visit.texts, problem), status=400)


class _PageRollback(Rollback):
    """It remembers the values that would be replaced. Of a single object, it takes the version before a deletion."""

    def __init__(
        self, client: Client, source: VerifiedState, name: bytes, *, is_prefix: bool, until: VerifiedState | None
    ) -> None:
        super().__init__(client, source, name, is_prefix=is_prefix, until=until)
        self.revision = self.old.revision
        self.notes: list[Note] = []
        self.present: dict[bytes, bytes] = {}

    async def differences(self) -> AsyncIterator[Difference]:
        size_bytes = 0
        earlier = None if self.is_prefix or self._until else await self._before_deletion()
        async for change in super().differences() if earlier is None else _single(earlier):
            if change.new is not None and change.old is not None and size_bytes < PRESENT_BYTES_MAX:
                self.present[change.key] = change.new.value
                size_bytes += len(change.new.value)
            yield change

    async def _before_deletion(self) -> Difference | None:
        """An object that was already terminating would only be deleted again."""
        key = self.prefix
        kv = (await self.old.load([key])).get(key)
        if kv is None or not await asyncio.to_thread(is_being_deleted, kv.value):
            return None
        if (version := await before_deletion(self.old, key)) is None:
            return None
        self.revision = version.revision
        facts = {"revision": grouped(kv.mod_revision), "before": grouped(version.revision)}
        self.notes.append(Note("ui.rollback.before-deletion", facts))
        now = await LiveState.at(self._client, key)
        return Difference(key, version.kv, (await now.load([key])).get(key))


async def _single(change: Difference) -> AsyncIterator[Difference]:
    yield change


async def _plan(visit: Visit) -> Page:
    key, when, until_point = visit.query.data("key"), visit.query.text("to"), visit.query.text("until")
    name = key or visit.query.data("prefix")
    if not when:
        raise Problem("rollback-when", key=plain(name), quoted=quote(name))
    until = await verified((await visit.visitor.open(until_point, name, visit.source)).state) if until_point else None
    opened = await visit.visitor.open(when, name, visit.source)

    async def read_quota(member: MemberStatus) -> int | None:
        return await asyncio.to_thread(visit.visitor.read_quota, member)

    selection = _PageRollback(visit.client, await verified(opened.state), name, is_prefix=not key, until=until)
    keys = await OldKeys.plan(visit.client, selection, WriteOptions(), read_quota)
    notes = [*opened.notes, *selection.notes]
    if kept := selection.written_since:
        notes.append(Note("keys.written-since", {"count": len(kept), "keys": name_keys(kept)}))
    if keys.objects.unchecked_count:
        notes.append(Note("objects.unchecked", {"count": keys.objects.unchecked_count}))
    findings = [*selection.hints, *keys.left_out, *keys.warnings]
    shown = Shown(keys, name, not key, selection.revision, notes, findings, selection.present)
    return await asyncio.to_thread(show, visit, shown)


# ---- the plan


def show(visit: Visit, shown: Shown, refused: str = "") -> Page:
    texts, plan = visit.texts, shown.plan
    title, summary = texts("ui.edit"), None
    kinds: dict[str, Sequence[bytes]] = {"changed": [plan.key]} if isinstance(plan, KeyWrite) else {}
    if isinstance(plan, OldKeys):
        title = texts("ui.rollback.to", revision=grouped(shown.to))
        kinds = {"missing": plan.missing, "changed": plan.changed, "deleted": plan.deleted}
        missing, changed, added = (grouped(len(keys)) for keys in kinds.values())
        facts = {"prefix": plain(shown.name) or "-", "missing": missing, "changed": changed, "added": added}
        summary = sub(texts("restore.difference", **facts))
    steps = [(key, kind) for kind, keys in kinds.items() for key in keys]
    more = len(steps) - SHOWN_MAX
    rows = [
        _row(visit, shown, key, kind, is_compared=at < COMPARED_MAX, is_open=len(steps) == 1)
        for at, (key, kind) in enumerate(steps[:SHOWN_MAX])
    ]
    nothing = texts("keys.none" if isinstance(plan, OldKeys) and plan.left_out else "restore.nothing")
    return titled(
        title,
        summary,
        [notice(note.written(texts), "warn") for note in shown.notes],
        _findings(texts, shown.findings),
        _confirmation_form(visit, shown, refused) if steps else notice(nothing),
        table(texts, ("key", "what"), rows, texts("ui.plan")) if rows else None,
        sub(texts("restore.more", count=grouped(more))) if more > 0 else None,
    )


def _findings(texts: Texts, findings: Iterable[Finding]) -> list[Markup]:
    notices = []
    for finding in findings:
        text, remedy = texts.finding(finding.id, finding.about, finding.facts), str(finding.remedy)
        if remedy.startswith("--"):  # a flag, which the page does not have
            text = texts.join([text, texts("ui.rollback.flag", flag=remedy)])
        elif remedy:
            text = f"{text} `{remedy}`"
        notices.append(notice(text, "bad" if finding.severity == "error" else "warn"))
    return notices


def _problem(texts: Texts, problem: Problem) -> Markup:
    """The message, with each of its commands on a line of its own."""
    parts: list[Child] = []
    for line in terminal_form(texts(f"problem.{problem.id}", **problem.facts)).splitlines():
        parts += [tag("code", line.strip()) if line.startswith(COMMAND_INDENT) else sentence(line), Markup("<br>")]
    return tag("p", parts[:-1], class_="notice bad", role="alert")


def _row(visit: Visit, shown: Shown, key: bytes, kind: str, *, is_compared: bool, is_open: bool) -> list[Child]:
    texts, plan = visit.texts, shown.plan
    what: Child = texts(f"restore.is-{kind}" if isinstance(plan, OldKeys) else "ui.edit.new")
    if plan is not None and kind == "changed" and is_compared and key in shown.present:
        diff = difference(shown.present[key], plan.new_value(key) if isinstance(plan, OldKeys) else plan.value)
        if diff is not None:
            what = tag("details", tag("summary", what), diff, open=is_open)
    return [key_text(key), what]


def _confirmation_form(visit: Visit, shown: Shown, refused: str) -> Markup:
    texts, plan = visit.texts, shown.plan
    plan_id = visit.form.text("plan") if refused else visit.visitor.plans.keep(shown)
    puts, deletes, parts = 1, 0, 1
    if isinstance(plan, OldKeys):
        puts, deletes, parts = len(plan.missing) + len(plan.changed), len(plan.deleted), plan.transaction_count
    action = "both" if puts and deletes else "delete" if deletes else "write"
    if puts + deletes == 1:
        action += "-one"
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


# ---- the result


async def _write(visit: Visit) -> Page:
    texts = visit.texts
    plan_id = visit.form.text("plan")
    shown = visit.visitor.plans.get(plan_id)
    if shown is None or shown.plan is None:
        raise Problem("ui-no-plan", code=REFUSED)
    if visit.form.text("name") != visit.title:
        return await asyncio.to_thread(show, visit, shown, texts("problem.other-name", name=visit.title))
    visit.visitor.plans.drop(plan_id)
    if visit.visitor.check_write_target is not None:
        await asyncio.to_thread(visit.visitor.check_write_target)
    try:
        if isinstance(shown.plan, OldKeys):
            return await _write_old_keys(visit, shown, shown.plan)
        return await _write_typed(visit, shown, shown.plan)
    finally:
        visit.visitor.listings.clear()


async def _write_typed(visit: Visit, shown: Shown, step: KeyWrite) -> Page:
    texts, writer = visit.texts, KeyWriter(visit.client)
    if await writer.write([step]):
        skipped = notice(texts("finding.changed-meanwhile", about=plain(step.key)), "warn")
        return titled(texts("ui.done-partly"), skipped, _links(texts, shown, None))
    undo = link("/rollback", key=step.key, to=writer.outcome.revisions[0] - 1)
    done = notice(texts("ui.edit.done", prefix=plain(step.key)), "good")
    return titled(texts("ui.done"), done, _links(texts, shown, undo))


async def _write_old_keys(visit: Visit, shown: Shown, keys: OldKeys) -> Page:
    failure = None
    try:
        await keys.write()
    except (RequestError, Problem) as error:
        if not keys.outcome.may_have_written:
            raise
        endpoints, user = visit.client.endpoints, visit.visitor.asks_as
        failure = error if isinstance(error, Problem) else problem_of_call(error, endpoints, user)
    return await asyncio.to_thread(_result, visit.texts, shown, keys, failure)


def _result(texts: Texts, shown: Shown, keys: OldKeys, failure: Problem | None) -> Page:
    outcome, undo = keys.outcome, keys.undo
    is_complete = failure is None and not outcome.has_gaps
    count = texts("rollback.done", count=len(outcome.written))
    if is_complete:
        body = [notice(texts("restore.done", prefix=plain(shown.name) or "-"), "good"), sub(count)]
    elif failure is None:
        body = [notice(count, "warn")]
    else:
        counts = {"count": grouped(len(outcome.written)), "all": grouped(keys.count)}
        body = [notice(texts("ui.rollback.cut-off", **counts), "warn"), _problem(texts, failure)]
    if outcome.unconfirmed:
        unconfirmed = name_keys(outcome.unconfirmed)
        body.append(notice(texts("keys.unconfirmed", count=len(outcome.unconfirmed), keys=unconfirmed), "warn"))
    body += _findings(
        texts,
        [
            *(Finding(id="changed-meanwhile", about=plain(key), remedy="") for key in outcome.changed),
            *stranded_findings(keys.objects.layout, outcome.stranded),
            *(Finding(id="object-vanished", about=plain(key), remedy="") for key in outcome.vanished),
            # The plan is no longer on the screen, and these say which applications to restart.
            *(finding for finding in shown.findings if finding.id.startswith("leases-")),
        ],
    )
    if keys.may_be_cached:
        body.append(notice(texts("clients.after-rollback")))
    undo_link = None
    if undo is not None:
        places: dict[str, bytes | int] = {"prefix" if undo.is_prefix else "key": undo.name, "to": undo.before}
        if undo.until is not None:
            places["until"] = undo.until
        undo_link = link("/rollback", **places)
    return titled(
        texts("ui.done" if is_complete else "ui.done-partly"),
        body,
        _links(texts, shown, undo_link),
        sub(texts("ui.rollback.shared")) if undo is not None and not undo.is_exact else None,
    )


def _links(texts: Texts, shown: Shown, undo: str | None) -> Markup:
    place = link("/keys", prefix=shown.name) if shown.is_prefix else link("/key", key=shown.name)
    undo_part = None if undo is None else join(" · ", tag("a", texts("ui.undo"), href=undo))
    return tag("p", tag("a", texts("ui.look"), href=place), undo_part)
