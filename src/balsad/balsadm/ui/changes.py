"""Changes under a prefix: the most recent ones, updated live, or the difference between two times."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.changes import differences
from balsad.balsadm.ui.feed import EVENTS_KEPT, KeyChange
from balsad.balsadm.ui.layout import clock, day_and_time, grouped, notice, prefix_field, sub, table, time_field, titled
from balsad.balsadm.ui.listing import present
from balsad.balsadm.ui.markup import Child, Markup, join, key_text, link, tag
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.visit import Opened, Page, Visit
from balsad.errors import PermissionDeniedError

SHOWN_MAX: Final = 500
RENEW_S: Final = 2


async def page(visit: Visit) -> Page:
    texts = visit.texts
    prefix, start, end = visit.query.data("prefix"), visit.query.text("from"), visit.query.text("to")
    refused = {"from": "", "to": ""}
    is_live = not start and not end
    try:
        if is_live:
            body: Child = await _recent(visit, prefix)
        else:
            old, refused["from"] = await visit.open(start, prefix)
            new, refused["to"] = await visit.open(end, prefix)
            body = await _between(visit, prefix, old, new) if old and new else None
    except PermissionDeniedError as error:
        body, is_live = await permitted(visit, error, "/changes"), False
    form = tag(
        "form",
        prefix_field(texts, prefix),
        await time_field(visit, "ui.changes.from", "from", start, refused["from"], texts("ui.changes.from-hint")),
        await time_field(visit, "ui.changes.to", "to", end, refused["to"]),
        tag("button", texts("ui.show")),
        class_="tools",
        action="/changes",
    )
    return titled(texts("ui.tab.changes"), form, body, renew_s=RENEW_S if is_live else 0)


async def _recent(visit: Visit, prefix: bytes) -> Markup:
    """The latest changes from the cluster's history and from the continuous backup, which knows their times."""
    texts = visit.texts
    # Read first: a watch that is waiting for a connection would look like one without events.
    state = await present(visit.client, prefix)
    feed = visit.visitor.feeds.get(prefix, state.revision)
    await feed.wait_for_history()
    stored: Sequence[KeyChange] = ()
    warning = None
    try:
        if visit.source is not None:
            stored = await visit.source.stored_changes(prefix)
    except Problem as problem:
        warning = notice(texts("ui.changes.no-stored", reason=texts(f"problem.{problem.id}", **problem.facts)), "warn")
    merged = {(change.revision, change.key): change for change in (*feed.events, *stored)}
    rows: list[list[Child]] = [
        [_time(change.at), _kind(visit, change.kind), _key(change.key), grouped(change.revision)]
        for _, change in sorted(merged.items(), reverse=True)[:EVENTS_KEPT]
    ]
    columns = ("time", "change", "key", "revision")
    return join(
        sub(texts("ui.changes.since", time=clock(feed.since), count=grouped(feed.count))),
        warning,
        table(texts, columns, rows, texts("ui.tab.changes")) if rows else notice(texts("ui.changes.quiet")),
    )


def _time(at: datetime | None) -> str:
    if at is None:
        return ""
    is_today = at.astimezone().date() == datetime.now(UTC).astimezone().date()
    return clock(at) if is_today else day_and_time(at)


async def _between(visit: Visit, prefix: bytes, old: Opened, new: Opened) -> Markup:
    texts = visit.texts
    counts = {"added": 0, "changed": 0, "deleted": 0}
    rows: list[list[Child]] = []
    async for change in differences(old.state, new.state, prefix):
        counts[change.kind] += 1
        if len(rows) < SHOWN_MAX:
            at = new.when if change.new is not None else old.when
            rows.append([_kind(visit, change.kind), _key(change.key, at)])
    facts = {"from": grouped(old.state.revision), "to": grouped(new.state.revision)}
    notes = [notice(note.written(texts)) for opened in (old, new) for note in opened.notes]
    more = sum(counts.values()) - len(rows)
    return join(
        sub(texts("ui.changes.between", **facts), " ", texts("past.differences", **counts)),
        notes,
        table(texts, ("change", "key"), rows, texts("ui.tab.changes")) if rows else notice(texts("ui.changes.none")),
        sub(texts("ui.changes.more", count=grouped(more))) if more else None,
    )


def _kind(visit: Visit, kind: str) -> Markup:
    return tag("span", visit.texts(f"past.is-{kind}"), class_=f"badge {kind}")


def _key(key: bytes, at: str = "") -> Markup:
    return tag("a", key_text(key), href=link("/key", key=key, at=at))
