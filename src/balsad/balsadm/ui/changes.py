"""The page `/changes`: under a prefix, the latest requests, earlier deletions, or the difference between two times."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.state import Deletion
from balsad.balsadm.ui.feed import REQUESTS_MAX, KeySpan, WriteRequest
from balsad.balsadm.ui.layout import (
    choice,
    clock,
    day_and_time,
    grouped,
    notice,
    prefix_field,
    sub,
    table,
    time_field,
    titled,
    warnings,
)
from balsad.balsadm.ui.listing import present
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, key_text, link, tag
from balsad.balsadm.ui.pager import Pager
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.visit import OpenedState, Page, SearchResult, Visit
from balsad.errors import PermissionDeniedError

REFRESH_S: Final = 2
DELETIONS_PER_PAGE: Final = 20
_COLUMNS: Final = ("time", "change", "key", "keys", "revision")


async def page(visit: Visit) -> Page:
    """Show the difference if the query has `from` or `to`, the deletions for `show=deletions`, and else the latest
    requests.
    """
    texts, prefix = visit.texts, visit.query.data("prefix")
    start, end = visit.query.text("from"), visit.query.text("to")
    shows_deletions = visit.query.text("show") == "deletions"
    errors, refresh_s = {"from": "", "to": ""}, 0
    body: Child = None
    try:
        if start or end:
            old, errors["from"] = await visit.open(start, prefix)
            new, errors["to"] = await visit.open(end, prefix)
            if old and new:
                body = await _between(visit, prefix, old, new)
        elif shows_deletions:
            body = await _deletions(visit, prefix)
        else:
            body, refresh_s = await _latest(visit, prefix), REFRESH_S
    except PermissionDeniedError as error:
        body = await permitted(visit, error, "/changes")
    form = tag(
        "form",
        hidden("show", "deletions") if shows_deletions else None,
        prefix_field(texts, prefix),
        await time_field(visit, "ui.changes.from", "from", start, errors["from"], texts("ui.changes.from-hint")),
        await time_field(visit, "ui.changes.to", "to", end, errors["to"]),
        tag("button", texts("ui.show")),
        class_="tools",
        action="/changes",
    )
    is_list = not start and not end
    views = [
        (texts("ui.changes.latest"), link("/changes", prefix=prefix), is_list and not shows_deletions),
        (texts("ui.changes.deletions"), link("/changes", prefix=prefix, show="deletions"), is_list and shows_deletions),
    ]
    return titled(texts("ui.tab.changes"), form, choice(views, texts("ui.changes.view")), body, refresh_s=refresh_s)


# ---- the latest requests


async def _latest(visit: Visit, prefix: bytes) -> Markup:
    """The latest requests from the cluster's history and from the continuous backup, which has their times."""
    texts = visit.texts
    # Read first: a watch that is waiting for a connection would look like one without events.
    state = await present(visit.client, prefix)
    feed = visit.visitor.feeds.get(prefix, state.revision)
    await feed.wait_for_history()
    # `feed` has the requests that a watch has seen. `stored` has those of the backup, which replace them.
    stored: SearchResult[WriteRequest] = SearchResult(())
    failure = None
    try:
        if visit.source is not None:
            stored = await visit.source.stored_requests(prefix)
    except Problem as problem:
        failure = notice(texts("ui.changes.no-stored", reason=texts(f"problem.{problem.id}", **problem.facts)), "warn")
    by_revision = {request.revision: request for request in (*feed.requests, *stored.items)}
    requests = [by_revision[revision] for revision in sorted(by_revision, reverse=True)[:REQUESTS_MAX]]
    pager = Pager.of(visit)
    rows = [_request_row(visit, request) for request in pager.select(requests)]
    ids = [request.revision for request in pager.select(requests)]
    return join(
        sub(texts("ui.changes.since", time=clock(feed.since), count=grouped(feed.count))),
        failure,
        warnings(texts, stored.notes),
        _table(visit, rows, ids) if rows else notice(texts("ui.changes.quiet")),
        pager.links(len(requests)),
        sub(texts("ui.changes.older")),
    )


def _request_row(visit: Visit, request: WriteRequest) -> list[Child]:
    keys, revision = request.keys, request.revision
    is_mixed = len(request.by_kind) > 1
    badges = [_badge(visit, kind, span.count if is_mixed else None) for kind, span in request.by_kind.items()]
    if keys.is_one_key:
        name = _key_link(keys.prefix)
    else:
        name = _prefix_link(visit, keys.prefix, revision, revision)
    deleted = request.by_kind.get("deleted")
    undo = None if deleted is None else _undo_link(visit, deleted, revision, revision)
    return [_time(request.at), badges, name, grouped(keys.count), grouped(revision), undo]


def _table(visit: Visit, rows: Sequence[Sequence[Child]], ids: Sequence[int]) -> Markup:
    """The last cell of each row is its Undo link, which a read-only UI leaves out."""
    columns = (*_COLUMNS, "") if visit.may_change else _COLUMNS
    return table(visit.texts, columns, [row[: len(columns)] for row in rows], visit.texts("ui.tab.changes"), ids)


def _prefix_link(visit: Visit, prefix: bytes, first: int, last: int) -> Markup:
    """A link to the keys that the revisions from `first` to `last` have changed."""
    text = join(key_text(prefix), "…") if prefix else visit.texts("ui.changes.show-keys")
    return tag("a", text, href=link("/changes", prefix=prefix, from_=first - 1, to=last))


def _undo_link(visit: Visit, deleted: KeySpan, first: int, last: int) -> Markup:
    """A link to the preview that restores the keys which the revisions from `first` to `last` have deleted."""
    name = {"key" if deleted.is_one_key else "prefix": deleted.prefix}
    target = link("/rollback", **name, to=first - 1, until=last, only="deleted")
    return tag("a", visit.texts("ui.changes.undo"), href=target, class_="undo")


def _time(at: datetime | None) -> str:
    if at is None:
        return ""
    is_today = at.astimezone().date() == datetime.now(UTC).astimezone().date()
    return clock(at) if is_today else day_and_time(at)


# ---- earlier deletions


async def _deletions(visit: Visit, prefix: bytes) -> Markup:
    """The deletions in the whole history, as `balsadm history PREFIX` finds them."""
    texts, pager = visit.texts, Pager.of(visit, DELETIONS_PER_PAGE)
    state = await present(visit.client, prefix)
    result = SearchResult(await state.deletions(prefix, pager.end + 1))
    if visit.source is not None:
        result = await visit.source.stored_deletions(prefix, result.items, state.revision, pager.end + 1)
    deletions = pager.select(result.items)
    rows = [_deletion_row(visit, prefix, deletion) for deletion in deletions]
    return join(
        sub(texts("ui.changes.deletions-how")),
        warnings(texts, result.notes),
        _table(visit, rows, [item.first for item in deletions]) if rows else notice(texts("ui.changes.no-deletions")),
        pager.links(len(result.items), is_total=len(result.items) <= pager.end),
    )


def _deletion_row(visit: Visit, prefix: bytes, deletion: Deletion) -> list[Child]:
    first, last = deletion.first, deletion.last
    return [
        _time(datetime.fromtimestamp(deletion.time_ms / 1000, UTC) if deletion.time_ms else None),
        _badge(visit, "deleted"),
        _prefix_link(visit, prefix, first, last),
        grouped(deletion.count),
        grouped(first) if first == last else f"{grouped(first)} - {grouped(last)}",
        _undo_link(visit, KeySpan(prefix, deletion.count), first, last),
    ]


# ---- two times


def _is_reversed(visit: Visit, start: OpenedState, end: OpenedState) -> bool:
    """Whether `start` is the later state. The revisions of a named backup or file may be those of another history."""
    # An empty `when` is the present, which is later than any other state.
    if not start.when or not end.when:
        return bool(end.when)
    names_source = any(visit.query.text(name).startswith(("backup:", "file:")) for name in ("from", "to"))
    return not names_source and start.state.revision > end.state.revision


async def _between(visit: Visit, prefix: bytes, old: OpenedState, new: OpenedState) -> Markup:
    """List the keys that differ between two states. All are counted, but only those of this page get a row."""
    texts, pager = visit.texts, Pager.of(visit)
    is_reversed = _is_reversed(visit, old, new)
    if is_reversed:
        old, new = new, old
    counts = {"added": 0, "changed": 0, "deleted": 0}
    rows: list[list[Child]] = []
    async for change in differences(old.state, new.state, prefix):
        if pager.start <= sum(counts.values()) < pager.end:
            at = new.when if change.new is not None else old.when
            rows.append([_badge(visit, change.kind), _key_link(change.key, at)])
        counts[change.kind] += 1
    facts = {"from": grouped(old.state.revision), "to": grouped(new.state.revision)}
    return join(
        notice(texts("ui.changes.reversed")) if is_reversed else None,
        sub(texts("ui.changes.between", **facts), " ", texts("past.differences", **counts)),
        [notice(note.written(texts)) for opened in (old, new) for note in opened.notes],
        table(texts, ("change", "key"), rows, texts("ui.tab.changes")) if rows else None,
        None if any(counts.values()) else notice(texts("ui.changes.none")),
        pager.links(sum(counts.values()), from_=old.when, to=new.when),
    )


def _badge(visit: Visit, kind: str, count: int | None = None) -> Markup:
    number = None if count is None else f" {grouped(count)}"
    return tag("span", visit.texts(f"past.is-{kind}"), number, class_=f"badge {kind}")


def _key_link(key: bytes, at: str = "") -> Markup:
    return tag("a", key_text(key), href=link("/key", key=key, at=at))
