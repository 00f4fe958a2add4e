"""The page `/changes`: under a prefix, the latest requests, earlier deletions, or the difference between two times."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.live_deletions import live_deletions
from balsad.balsadm.history.state import Deletion, merge_loops
from balsad.balsadm.ui.failures import failure_notice, retried
from balsad.balsadm.ui.feed import REQUESTS_MAX, KeySpan, WriteRequest
from balsad.balsadm.ui.layout import (
    choice,
    clock,
    grouped,
    notice,
    prefix_field,
    sub,
    table,
    time_field,
    time_of_change,
    timeline_badge,
    titled,
    warnings,
)
from balsad.balsadm.ui.listing import present
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, key_text, link, tag
from balsad.balsadm.ui.pager import Pager
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.visit import OpenedState, Page, SearchResult, Visit
from balsad.errors import PermissionDeniedError, RequestError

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
    has_failed = False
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
    except RequestError as error:  # The form still leads to the backups.
        body, has_failed = failure_notice(error, texts, visit.visitor), True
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
    whole = titled(texts("ui.tab.changes"), form, choice(views, texts("ui.changes.view")), body, refresh_s=refresh_s)
    return retried(whole) if has_failed else whole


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
        name = _prefix_link(visit, keys.prefix, revision - 1, revision)
    deleted = request.by_kind.get("deleted")
    undo = None if deleted is None else _undo_link(visit, deleted, revision - 1, revision)
    return [time_of_change(visit.texts, request.time), badges, name, grouped(keys.count), grouped(revision), undo]


def _table(visit: Visit, rows: Sequence[Sequence[Child]], ids: Sequence[int]) -> Markup:
    """The last cell of each row is its Undo link, which a read-only UI leaves out."""
    columns = (*_COLUMNS, "") if visit.may_change else _COLUMNS
    return table(visit.texts, columns, [row[: len(columns)] for row in rows], visit.texts("ui.tab.changes"), ids)


def _prefix_link(visit: Visit, prefix: bytes, before: int | str, after: int | str) -> Markup:
    """A link to the keys that were changed between two states."""
    text = join(key_text(prefix), "…") if prefix else visit.texts("ui.changes.show-keys")
    return tag("a", text, href=link("/changes", prefix=prefix, from_=before, to=after))


def _undo_link(visit: Visit, deleted: KeySpan, before: int | str, after: int | str) -> Markup:
    """A link to the preview that restores the keys which were deleted between two states."""
    name = {"key" if deleted.is_one_key else "prefix": deleted.prefix}
    target = link("/rollback", **name, to=before, until=after, only="deleted")
    return tag("a", visit.texts("ui.changes.undo"), href=target, class_="undo")


# ---- earlier deletions


async def _deletions(visit: Visit, prefix: bytes) -> Markup:
    """The deletions in the whole history, as `balsadm history PREFIX` finds them."""
    texts, pager = visit.texts, Pager.of(visit, DELETIONS_PER_PAGE)
    state = await present(visit.client, prefix)
    found = await live_deletions(visit.client, prefix, state.revision, pager.end + 1)
    result = SearchResult(merge_loops(found)[: pager.end + 1])
    if visit.source is not None:
        result = await visit.source.stored_deletions(prefix, found, state.revision, pager.end + 1)
    deletions = pager.select(result.items)
    rows = [_deletion_row(visit, deletion) for deletion in deletions]
    return join(
        sub(texts("ui.changes.deletions-how" if visit.source else "ui.changes.deletions-live")),
        warnings(texts, result.notes),
        _table(visit, rows, [item.first for item in deletions]) if rows else notice(texts("ui.changes.no-deletions")),
        pager.links(len(result.items), is_total=len(result.items) <= pager.end),
    )


def _deletion_row(visit: Visit, deletion: Deletion) -> list[Child]:
    texts, first, last = visit.texts, deletion.first, deletion.last
    before, after = deletion.points
    keys, count = KeySpan(deletion.prefix, deletion.count, deletion.is_one_key), grouped(deletion.count)
    can_be_opened = deletion.source or not deletion.timeline  # An earlier timeline needs a full backup.
    name = _key_link(keys.prefix, before) if keys.is_one_key else _prefix_link(visit, keys.prefix, before, after)
    return [
        time_of_change(texts, deletion.time),
        [_badge(visit, "deleted"), timeline_badge(texts, deletion.timeline)],
        name if can_be_opened else key_text(keys.prefix),
        texts("past.at-least", count=count) if deletion.is_estimate else count,
        grouped(first) if first == last else f"{grouped(first)} - {grouped(last)}",
        _undo_link(visit, keys, before, after) if can_be_opened else None,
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
