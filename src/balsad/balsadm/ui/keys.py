"""The page `/keys`: the tree of keys, one level at a time, and a search in their names.

URL parameters: `prefix`; `at`, an earlier state as for `--at` (called `when` here); `from`, the first entry shown;
`find`, a word to search for; `since`, a time before which a cached list is too old. listing.py reads the keys.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import is_prefix
from balsad.balsadm.ui.failures import failure_notice, retried
from balsad.balsadm.ui.layout import crumbs, grouped, notice, past, prefix_field, sub, table, time_field
from balsad.balsadm.ui.listing import Entry, Listing
from balsad.balsadm.ui.markup import Child, Markup, join, key_text, link, plain, tag
from balsad.balsadm.ui.pager import Pager
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.readable_keys import ALL_KEYS, KeyRange, parts_below
from balsad.balsadm.ui.unconfirmed import unconfirmed_page
from balsad.balsadm.ui.visit import LOADING_REFRESH_S, OpenedState, Page, Visit
from balsad.base.go.sizes import humanize_bytes
from balsad.errors import PermissionDeniedError, RequestError

OLD_S: Final = 5
"""From this age on, a cached list gets a link to read it again."""
MANY_KEYS: Final = 200_000
"""Above this, reading a backup is suggested, which puts no load on the cluster."""
REFRESH_S: Final = 5
REFRESHED_KEYS_MAX: Final = 10_000
"""A longer list is read again only on request, to spare the cluster."""
SIZES_FIRST: Final = 4
"""How many values are read first, to estimate how many more fit into SIZED_BYTES_MAX."""
SIZED_BYTES_MAX: Final = 2 << 20
"""etcd returns a size only with the value, so sizes are omitted once a list has cost this much."""


async def page(visit: Visit) -> Page:
    prefix, when = visit.query.data("prefix"), visit.query.text("at")
    readable = await visit.visitor.readable.ranges()
    about = next((part.start for part in (*parts_below(prefix, readable), *readable)), prefix)
    try:
        try:
            if when in ("", "now"):
                return await _browse(visit, prefix, None, readable)
            opened, refused = await visit.open(when, prefix if readable is ALL_KEYS else about)
            if refused:
                return await _framed(visit, prefix, when, None, refused=refused)
            return await _browse(visit, prefix, opened, readable)
        except RequestError as error:
            return await unconfirmed_page(visit, error, about, lambda opened: _browse(visit, prefix, opened, readable))
    except PermissionDeniedError as error:
        return await _framed(visit, prefix, when, await permitted(visit, error, "/keys"))
    except RequestError as error:  # The form still leads to a backup.
        return retried(await _framed(visit, prefix, when, failure_notice(error, visit.texts, visit.visitor)))


async def _browse(visit: Visit, prefix: bytes, opened: OpenedState | None, readable: Sequence[KeyRange]) -> Page:
    """Render a level of the tree, or the results of a search. `opened` is None for the present."""
    state = opened.state if opened else None
    since = visit.query.number("since")
    wanted = visit.query.data("find")
    if not wanted and not is_prefix(prefix) and not parts_below(prefix, readable):
        wanted = prefix  # No readable key can begin with it.
    listing = await visit.visitor.listings.get(b"" if wanted else prefix, state, since, readable)
    if prefix and not wanted and listing.covers(prefix) and not listing.count(prefix):
        wanted = prefix  # No key begins with it, so search for it anywhere in the names.
        listing = await visit.visitor.listings.get(b"", state, since, readable)
    body = await (_search(visit, listing, wanted, opened) if wanted else _level(visit, listing, prefix, opened))
    listed = b"" if wanted else prefix
    if isinstance(listing.state, LiveState) and parts_below(listed, readable) != [KeyRange.below(listed)]:
        body = join(body, sub(visit.texts("ui.keys.only-permitted", user=visit.visitor.etcd_user)))
    when = opened.when if opened else ""
    refresh_s = REFRESH_S if not when and listing.total <= REFRESHED_KEYS_MAX else 0
    if not listing.covers(listed):
        refresh_s = LOADING_REFRESH_S
    page = await _framed(visit, wanted or prefix, when, body, opened=opened, refresh_s=refresh_s)
    page.read_at = datetime.fromtimestamp(listing.started_at, UTC)
    return page


async def _framed(
    visit: Visit,
    prefix: bytes,
    when: str,
    body: Child,
    *,
    opened: OpenedState | None = None,
    refused: str = "",
    refresh_s: int = 0,
) -> Page:
    """Put a body below the title and the form. `refused` is the error that is shown beside the time field."""
    texts = visit.texts
    form = tag(
        "form",
        prefix_field(texts, prefix, texts("ui.keys.prefix-hint")),
        await time_field(visit, "ui.at", "at", when, refused),
        tag("button", texts("ui.show")),
        action="/keys",
        role="search",
    )
    whole = join(
        tag("h1", texts("ui.tab.keys")),
        tag("div", form, class_="tools"),
        past(visit, opened, "/keys", prefix=visit.query.data("prefix")),
        body,
    )
    return Page(plain(prefix) or texts("ui.tab.keys"), whole, refresh_s=refresh_s)


# ---- a level of the tree


async def _level(visit: Visit, listing: Listing, prefix: bytes, opened: OpenedState | None) -> Markup:
    """Render one page of the entries directly below a prefix. An entry with a `count` is a directory."""
    texts = visit.texts
    when = opened.when if opened else ""
    level = listing.level(prefix, visit.query.data("from"))
    if not prefix and len(level.entries) == 1 and level.entries[0].count and listing.covers(prefix):
        # If all keys begin with a slash, as they usually do, skip that level.
        prefix = level.entries[0].name
        level = listing.level(prefix)
    sizes = await _sizes(listing, [entry.name for entry in level.entries if not entry.count])
    rows = [_row(prefix, entry, when, sizes) for entry in level.entries]
    is_complete = listing.covers(prefix)
    facts = {"count": grouped(listing.count(prefix)), "revision": grouped(listing.state.revision)}
    summary = texts(f"ui.keys.{'count' if is_complete else 'so-far'}", **facts)
    without_rows = notice(texts("ui.keys.none")) if is_complete and not rows else None
    return join(
        crumbs(visit, prefix, when),
        sub(summary, " ", _refresh_link(visit, listing), " ", _search_link(visit, prefix, when)),
        _progress(visit, listing, prefix),
        _table(visit, rows) if rows else without_rows,
        _pages(visit, prefix, when, level.before, level.after),
        _rollback_link(visit, prefix, when) if when else None,
    )


def _table(visit: Visit, rows: Sequence[Sequence[Child]]) -> Markup:
    """The table of a level, without the columns that are empty in all rows."""
    names = ("key", "below", "size", "revision")
    used = [at for at in range(len(names)) if any(row[at] for row in rows)]
    columns = [names[at] for at in used]
    return table(visit.texts, columns, [[row[at] for at in used] for row in rows], visit.texts("ui.tab.keys"))


async def _sizes(listing: Listing, names: Sequence[bytes]) -> dict[bytes, int]:
    """The sizes of values, as far as they can be read cheaply; not in a file, which would be read as a whole."""
    sizes: dict[bytes, int] = {}
    if not isinstance(listing.state, LiveState):
        return sizes
    at, count, left = 0, SIZES_FIRST, SIZED_BYTES_MAX
    while at < len(names) and left > 0:
        kvs = await listing.state.load(names[at : at + count])
        sizes.update((name, len(kv.value)) for name, kv in kvs.items())
        at += count
        left = SIZED_BYTES_MAX - sum(sizes.values())
        # As many as are likely to fit into what is left.
        count = max(1, min(len(names), left * len(sizes) // max(1, sum(sizes.values()))))
    return sizes


def _row(prefix: bytes, entry: Entry, when: str, sizes: dict[bytes, int]) -> list[Child]:
    """Return the cells of a directory or key: name, number of keys below it, size, revision."""
    directory = prefix[: prefix.rfind(b"/") + 1]
    name = key_text(entry.name.removeprefix(directory) or entry.name)
    if entry.count:
        target = link("/keys", prefix=entry.name, at=when)
        return [tag("a", name, href=target, class_="directory"), grouped(entry.count), "", ""]
    size = humanize_bytes(sizes[entry.name]) if entry.name in sizes else ""
    return [tag("a", name, href=link("/key", key=entry.name, at=when)), "", size, grouped(entry.revision)]


def _refresh_link(visit: Visit, listing: Listing) -> Child:
    """A link to read the list again, which may be some minutes old."""
    now = int(time.time())
    if not listing.is_present or not listing.is_complete or now - listing.started_at < OLD_S:
        return None
    target = link("/keys", prefix=visit.query.data("prefix"), since=now)
    return tag("a", visit.texts("ui.keys.refresh"), href=target)


def _progress(visit: Visit, listing: Listing, prefix: bytes) -> Child:
    """The progress of a long listing; with many keys, also a link to the latest backup."""
    texts = visit.texts
    if listing.covers(prefix):
        return None
    facts = {"read": grouped(len(listing.keys)), "total": grouped(listing.total)}
    parts: list[Child] = [notice(texts("ui.keys.reading", **facts))]
    if listing.total > MANY_KEYS and visit.source is not None and isinstance(listing.state, LiveState):
        href = link("/keys", prefix=prefix, at="backup:latest")
        parts.append(sub(texts("ui.keys.many"), " ", tag("a", texts("ui.keys.in-backup"), href=href)))
    return parts


def _pages(visit: Visit, prefix: bytes, when: str, before: bytes | None, after: bytes | None) -> Child:
    """Render the links to the previous and next page of a level, which begin at the keys `before` and `after`."""
    if before is None and after is None:
        return None
    steps = [("ui.before", before, "prev"), ("ui.after", after, "next")]
    links = [
        tag("a", visit.texts(text), href=link("/keys", prefix=prefix, at=when, from_=start), rel=rel)
        for text, start, rel in steps
        if start is not None
    ]
    return tag("nav", links, class_="steps", aria_label=visit.texts("ui.more-keys"))


def _rollback_link(visit: Visit, prefix: bytes, when: str) -> Child:
    if not visit.may_change:
        return None
    to = link("/rollback", prefix=prefix, to=when)
    text = visit.texts("ui.roll-back-prefix", prefix=plain(prefix)) if prefix else visit.texts("ui.roll-back-all")
    return tag("p", tag("a", text, href=to, class_="button"))


# ---- a word in all names


def _search_link(visit: Visit, prefix: bytes, when: str) -> Child:
    """A link to search for the typed prefix anywhere in the names."""
    if not prefix or prefix.endswith(b"/"):
        return None
    return tag("a", visit.texts("ui.keys.search", text=plain(prefix)), href=link("/keys", find=prefix, at=when))


async def _search(visit: Visit, listing: Listing, wanted: bytes, opened: OpenedState | None) -> Markup:
    """Render one page of the keys whose names contain `wanted`."""
    texts = visit.texts
    when = opened.when if opened else ""
    pager = Pager.of(visit)
    matches = await asyncio.to_thread(listing.search, wanted, pager.start, pager.end)
    sizes = await _sizes(listing, [entry.name for entry in matches.entries])
    rows = [_row(b"", entry, when, sizes) for entry in matches.entries]
    return join(
        sub(texts("ui.keys.found", text=plain(wanted), count=grouped(matches.count))),
        _progress(visit, listing, b""),
        _table(visit, rows) if rows else None,
        pager.links(matches.count, at=when),
    )
