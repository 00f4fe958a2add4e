"""Restore keys to an earlier state: the plan for each key, confirmed by typing the cluster's name.

URL parameters of `/rollback`: `key` or `prefix`; `to`, the earlier state; `until`, to undo only the changes up to that
state; `only=deleted`, to undo only deletions; `plan`, the ID of a plan that was already made. A POST writes that plan.

operations/old_keys.py plans, checks and writes. The same pages confirm a value that was typed (edit.py).

`_plan` makes a `Preview`, which the visitor's `Plans` keep under an ID. `preview_page` shows it, and `_confirm` writes
it. Its `plan` is `OldKeys` for a rollback, and a `KeyWrite` for a typed value.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, NotEnoughSpace, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.kubernetes.objects import before_deletion, is_being_deleted
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.writing.key_writer import KeyWrite, KeyWriter
from balsad.balsadm.history.writing.verified_state import VerifiedState, verified
from balsad.balsadm.operations.old_keys import OldKeys, WriteOptions, stranded_findings
from balsad.balsadm.operations.rollback import Rollback, Undone
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.texts.message import COMMAND_INDENT, terminal_form
from balsad.balsadm.ui.editor import editor_page
from balsad.balsadm.ui.failures import as_problem
from balsad.balsadm.ui.layout import field, grouped, notice, redirect, sub, table, titled, warnings
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, key_text, link, plain, sentence, tag
from balsad.balsadm.ui.pager import Pager
from balsad.balsadm.ui.values import difference
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Draft, Preview
from balsad.client import Client
from balsad.errors import RequestError

PRESENT_BYTES_MAX: Final = 4 << 20
"""How much of the values that would be replaced is kept, to show the differences."""


async def page(visit: Visit) -> Page:
    """The plan and its form. Raises Problem if nothing may be changed."""
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    try:
        if visit.is_post:
            return await _confirm(visit)
        if plan_id := visit.query.text("plan"):  # another page of the same plan
            return await asyncio.to_thread(preview_page, visit, _require_preview(visit, plan_id), plan_id)
        return await _plan(visit)
    except NotEnoughSpace as problem:
        return titled(visit.texts("ui.rollback.refused"), _problem(visit.texts, problem), status=400)


def _require_preview(visit: Visit, plan_id: str) -> Preview:
    """Return the visitor's preview with this ID. Raises Problem if it is gone, or no longer has its plan."""
    preview = visit.visitor.plans.get(plan_id)
    if preview is None or preview.plan is None:
        raise Problem("ui-no-plan", code=REFUSED)
    return preview


class _PageRollback(Rollback):
    """A rollback that records the values it would replace. For one object, it takes the version before a deletion.

    From the base class: `old` is the state to restore, `prefix` the key itself unless `is_prefix`, `_undone` the kinds
    of changes to undo, and `_until` the later state whose changes are the last to be undone, or None.
    """

    def __init__(
        self,
        client: Client,
        source: VerifiedState,
        name: bytes,
        *,
        is_prefix: bool,
        undone: Undone,
        until: VerifiedState | None,
    ) -> None:
        super().__init__(client, source, name, is_prefix=is_prefix, undone=undone, until=until)
        self.revision = self.old.revision
        """The revision whose values are restored. `_before_deletion` may lower it."""
        self.notes: list[Note] = []
        self.present: dict[bytes, bytes] = {}
        """The values that would be replaced, up to about PRESENT_BYTES_MAX in total."""

    async def differences(self) -> AsyncIterator[Difference]:
        """Yield the differences to undo.

        In each, `old` is the version to restore, and `new` the one that it replaces.
        """
        size_bytes = 0
        # A single object that was already terminating is restored to its version before that (`earlier`). With `until`,
        # the base class must first decide whether the key is restored at all. If it undoes the key's deletion, the loop
        # then substitutes that version (`intact`).
        earlier = None if self.is_prefix or self._until else await self._before_deletion()
        changes = super().differences() if earlier is None else _single(earlier)
        async for change in changes:
            is_from_old = change.old is not None and change.old.mod_revision <= self.old.revision
            if not self.is_prefix and is_from_old and self._undone is Undone.EACH_DELETION:
                intact = await self._before_deletion()
                change = change if intact is None else Difference(change.key, intact.old, change.new)
            if change.new is not None and change.old is not None and size_bytes < PRESENT_BYTES_MAX:
                self.present[change.key] = change.new.value
                size_bytes += len(change.new.value)
            yield change

    async def _before_deletion(self) -> Difference | None:
        """For a Kubernetes object that was already terminating, the difference to its version before that; else None.

        Restored as it was, it would only be deleted again.
        """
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
    """Plan the rollback that the URL describes, keep the plan for its confirmation, and render the preview."""
    key, when, until_point = visit.query.data("key"), visit.query.text("to"), visit.query.text("until")
    name = key or visit.query.data("prefix")
    if not when:
        raise Problem("rollback-when", key=plain(name), quoted=quote(name))
    later = await visit.visitor.open(until_point, name, visit.source) if until_point else None
    until = None if later is None else await verified(later.state)
    opened = await visit.visitor.open(when, name, visit.source)

    async def read_quota(member: MemberStatus) -> int | None:
        return await asyncio.to_thread(visit.visitor.read_quota, member)

    undone = Undone.EACH_DELETION if visit.query.text("only") == "deleted" else Undone.ALL
    source = await verified(opened.state)
    selection = _PageRollback(visit.client, source, name, is_prefix=not key, undone=undone, until=until)
    keys = await OldKeys.plan(visit.client, selection, WriteOptions(), read_quota)
    notes = [*opened.notes, *selection.notes]
    if newer := selection.written_since:
        notes.append(Note("keys.written-since", {"count": len(newer), "keys": name_keys(newer)}))
    if keys.objects.unchecked_count:
        notes.append(Note("objects.unchecked", {"count": keys.objects.unchecked_count}))
    findings = [*selection.hints, *keys.left_out, *keys.warnings]
    preview = Preview(
        plan=keys,
        name=name,
        is_prefix=not key,
        to=selection.revision,
        notes=notes,
        findings=findings,
        present=selection.present,
        sources=[opened] if later is None else [opened, later],
        url=link("/rollback", **visit.query.parameters),
        undoes_deletion=undone is Undone.EACH_DELETION,
    )
    return await asyncio.to_thread(preview_page, visit, preview, visit.visitor.plans.add(preview))


# ---- the preview


def preview_page(visit: Visit, preview: Preview, plan_id: str, name_error: str = "") -> Page:
    """What a plan would write, and the form that confirms it."""
    texts, plan, pager = visit.texts, preview.plan, Pager.of(visit)
    title, summary = texts("ui.edit"), None
    # The keys by what happens to them: `missing` ones are created again, `changed` ones overwritten, and `deleted` ones
    # removed. The summary calls the last kind `added`, because they were added since the old state.
    kinds: dict[str, Sequence[bytes]] = {"changed": [plan.key]} if isinstance(plan, KeyWrite) else {}
    if isinstance(plan, OldKeys):
        title = texts(
            "ui.rollback.undo-deletion" if preview.undoes_deletion else "ui.rollback.to", revision=grouped(preview.to)
        )
        kinds = {"missing": plan.missing, "changed": plan.changed, "deleted": plan.deleted}
        missing, changed, added = (grouped(len(keys)) for keys in kinds.values())
        prefix = plain(preview.name) or texts("ui.keys.all")
        summary = sub(texts("restore.difference", prefix=prefix, missing=missing, changed=changed, added=added))
    steps = [(key, kind) for kind, keys in kinds.items() for key in keys]
    rows = [_row(visit, preview, key, kind, is_open=len(steps) == 1) for key, kind in pager.select(steps)]
    nothing = texts("keys.none" if isinstance(plan, OldKeys) and plan.left_out else "restore.nothing")
    return titled(
        title,
        summary,
        warnings(texts, preview.notes),
        _findings(texts, preview.findings),
        _confirmation_form(visit, preview, plan_id, name_error) if steps else notice(nothing),
        table(texts, ("key", "what"), rows, texts("ui.plan")) if rows else None,
        pager.links(len(steps), plan=plan_id),
        tag("p", tag("a", texts("ui.edit.back"), href=preview.editor_url, class_="button"))
        if preview.editor_url
        else None,
    )


def _findings(texts: Texts, findings: Iterable[Finding]) -> list[Markup]:
    """Render each finding as a notice, with its remedy."""
    notices = []
    for finding in findings:
        text, remedy = texts.finding(finding.id, finding.about, finding.facts), texts.command(finding.remedy)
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


def _row(visit: Visit, preview: Preview, key: bytes, kind: str, *, is_open: bool) -> list[Child]:
    """Return the cells of a planned key: its name and the action, which unfolds to a changed value's difference."""
    texts, plan = visit.texts, preview.plan
    action: Child = texts(f"restore.is-{kind}" if isinstance(plan, OldKeys) else "ui.edit.new")
    if plan is not None and kind == "changed":
        if key in preview.present:
            new_value = plan.new_value(key) if isinstance(plan, OldKeys) else plan.value
            details = difference(texts, preview.present[key], new_value)
        else:
            details = notice(texts("ui.rollback.not-compared"))
        action = tag("details", tag("summary", action), details, open=is_open)
    return [key_text(key), action]


def _confirmation_form(visit: Visit, preview: Preview, plan_id: str, name_error: str) -> Markup:
    """Render the field for the cluster's name, and a button that says how many keys are written and deleted."""
    texts, plan = visit.texts, preview.plan
    puts, deletes, transactions = 1, 0, 1
    if isinstance(plan, OldKeys):
        puts, deletes, transactions = len(plan.missing) + len(plan.changed), len(plan.deleted), plan.transaction_count
    # The button's text is `ui.do.` with `write`, `delete` or `both`, and with `-one` for a single key.
    action = "write"
    if deletes:
        action = "both" if puts else "delete"
    if puts + deletes == 1:
        action += "-one"
    action = texts(f"ui.do.{action}", puts=grouped(puts), deletes=grouped(deletes))
    return join(
        tag(
            "form",
            hidden("plan", plan_id),
            field(texts("plan.type-name", name=visit.title), "name", "", refused=name_error, class_="grow"),
            tag("button", action, class_="danger" if deletes else "strong"),
            method="post",
            action="/rollback",
            class_="tools",
        ),
        sub(texts("ui.rollback.parts", count=grouped(transactions))) if transactions > 1 else None,
    )


# ---- the result


async def _confirm(visit: Visit) -> Page:
    """Write a plan once. A repeated request, as from a double click, gets the result of the first."""
    plans, plan_id = visit.visitor.plans, visit.form.text("plan")
    result = plans.result(plan_id)
    if result is None:
        preview = _require_preview(visit, plan_id)
        if visit.form.text("name") != visit.title:
            name_error = visit.texts("problem.other-name", name=visit.title)
            return await asyncio.to_thread(preview_page, visit, preview, plan_id, name_error)
        result = asyncio.ensure_future(_write(visit, preview))
        plans.confirm(plan_id, result)
    return await result


async def _write(visit: Visit, preview: Preview) -> Page:
    """Write a confirmed plan, unless its source file has changed, and return the page with the result."""
    texts, plan = visit.texts, preview.plan
    assert plan is not None
    if not all(source.is_unchanged() for source in preview.sources):
        return _nothing_written(texts, preview, notice(texts("ui.rollback.source-changed"), "warn"))
    try:
        if visit.visitor.check_write_target is not None:
            await asyncio.to_thread(visit.visitor.check_write_target)
        if isinstance(plan, OldKeys):
            return await _write_old_keys(visit, preview, plan)
        return await _write_typed(visit, preview, plan)
    except (RequestError, Problem) as error:
        if isinstance(plan, OldKeys):
            raise
        # This page gets the typed value, so that the visitor does not lose it.
        draft = Draft(plan.key, plan.guard, plan.value)
        return editor_page(visit, preview.editor_url, draft, _problem(texts, as_problem(error, visit.visitor)))
    finally:
        visit.visitor.listings.clear()


def _nothing_written(texts: Texts, preview: Preview, *reasons: Child) -> Page:
    return titled(texts("ui.nothing-written"), *reasons, _preview_again(texts, preview), status=409)


def _preview_again(texts: Texts, preview: Preview) -> Markup:
    return tag("p", tag("a", texts("ui.rollback.again"), href=preview.url, class_="button"))


async def _write_typed(visit: Visit, preview: Preview, write: KeyWrite) -> Page:
    """Write a typed value. If the key has changed since it was read, a new preview shows the conflict."""
    texts, writer, key = visit.texts, KeyWriter(visit.client), write.key
    has_conflict = await writer.write([write])
    if has_conflict:
        visit.visitor.drafts.save(preview.editor_url, Draft(key, write.guard, write.value))
        return redirect(preview.url)
    revision = writer.outcome.revisions[0]
    undo = link("/rollback", key=key, to=revision - 1, until=revision)
    done = notice(texts("ui.edit.done", prefix=plain(key)), "good")
    return titled(texts("ui.done"), done, _links(texts, preview, undo))


async def _write_old_keys(visit: Visit, preview: Preview, keys: OldKeys) -> Page:
    """Write a rollback. An error is raised only if nothing was written; otherwise it becomes part of the result."""
    failure = None
    try:
        await keys.write()
    except (RequestError, Problem) as error:
        if not keys.outcome.may_have_written:
            raise
        failure = as_problem(error, visit.visitor)
    return await asyncio.to_thread(_result, visit.texts, preview, keys, failure)


def _result(texts: Texts, preview: Preview, keys: OldKeys, failure: Problem | None) -> Page:
    """Render the result of a rollback: what was written, conflicts, warnings, and a link that undoes it.

    `failure` is the error that interrupted it, if any.
    """
    # In the outcome, `changed` keys were skipped because a client has changed them since the plan, and `unconfirmed`
    # ones may or may not have been written. `undo` is the rollback that would undo these writes; unless it `is_exact`,
    # it may also undo what clients wrote meanwhile.
    outcome, undo = keys.outcome, keys.undo
    is_complete = failure is None and not outcome.has_gaps
    conflicts = None
    if outcome.changed:
        text = texts("ui.rollback.conflict", count=len(outcome.changed), keys=name_keys(outcome.changed))
        conflicts = notice(text, "warn")
        if not outcome.may_have_written:
            return _nothing_written(texts, preview, conflicts)
    count = texts("rollback.done", count=len(outcome.written))
    if is_complete:
        done = texts("restore.done", prefix=plain(preview.name)) if preview.name else texts("ui.rollback.done-all")
        body = [notice(done, "good"), sub(count)]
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
            *stranded_findings(keys.objects.layout, outcome.stranded),
            *(Finding(id="object-vanished", about=plain(key), remedy="") for key in outcome.vanished),
            # The plan is no longer on the screen, and these say which applications to restart.
            *(finding for finding in preview.findings if finding.id.startswith("leases-")),
        ],
    )
    if conflicts is not None:
        body += [conflicts, _preview_again(texts, preview)]
    if keys.may_be_cached:
        body.append(notice(texts("clients.after-rollback")))
    undo_link = None
    if undo is not None:
        parameters: dict[str, bytes | int] = {"prefix" if undo.is_prefix else "key": undo.name, "to": undo.before}
        if undo.until is not None:
            parameters["until"] = undo.until
        undo_link = link("/rollback", **parameters)
    return titled(
        texts("ui.done" if is_complete else "ui.done-partly"),
        body,
        _links(texts, preview, undo_link),
        sub(texts("ui.rollback.shared")) if undo is not None and not undo.is_exact else None,
    )


def _links(texts: Texts, preview: Preview, undo: str | None) -> Markup:
    """Render the link to the written keys, and the `undo` link if there is one."""
    target = link("/keys", prefix=preview.name) if preview.is_prefix else link("/key", key=preview.name)
    undo_part = None if undo is None else join(" · ", tag("a", texts("ui.undo"), href=undo))
    return tag("p", tag("a", texts("ui.view-result"), href=target), undo_part)
