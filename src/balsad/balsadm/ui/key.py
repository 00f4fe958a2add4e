"""The page `/key`: one key's value in a readable form, and its versions with their differences. `/value` downloads it.

URL parameters: `key`; `at`, an earlier state as for `--at` (called `when` here); `as`, the format; `versions`, how many
are listed; `until`, the revision at which that list begins; `stored`, to search the backups too; `of`, the
state whose versions are listed, so that the list stays while its versions are opened.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import quote_from_bytes

from balsad.balsadm.backup.catalog.chain import NO_LIMIT
from balsad.balsadm.base.problem import Compacted, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State, Version
from balsad.balsadm.ui.editor import is_editable
from balsad.balsadm.ui.failures import failure_notice, retried
from balsad.balsadm.ui.layout import (
    choice,
    grouped,
    heading,
    key_head,
    notice,
    past,
    sub,
    time_field,
    time_of_change,
    timeline_badge,
    titled,
    warnings,
)
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, link, plain, tag
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.unconfirmed import unconfirmed_page
from balsad.balsadm.ui.values import FORMATS, block, difference, formats_of, formatted, reformatting
from balsad.balsadm.ui.visit import OpenedState, Page, SearchResult, Visit
from balsad.base.go.sizes import humanize_bytes
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError, RequestError

VERSIONS: Final = 20
VERSIONS_MAX: Final = 100
REFRESH_S: Final = 5
REFRESHED_BYTES_MAX: Final = 256 << 10
"""A page whose versions are larger is read again only on request, to spare the cluster."""
_INVALID_UTF8: Final = re.compile("[\udc80-\udcff]")


async def page(visit: Visit) -> Page:
    key, when = visit.query.data("key"), visit.query.text("at")
    if not key:
        return titled(visit.texts("ui.no-page"), status=404)
    try:
        try:
            opened, refused = await visit.open(when, key)
            return await _read(visit, key, when, opened, refused)
        except RequestError as error:
            return await unconfirmed_page(visit, error, key, lambda opened: _read(visit, key, when, opened))
    except PermissionDeniedError as error:
        return Page(plain(key), join(key_head(visit, key), await permitted(visit, error, "/keys")))
    except RequestError as error:  # The form still leads to a backup.
        without_value = await _read(visit, key, when, None)
        without_value.body = join(without_value.body, failure_notice(error, visit.texts, visit.visitor))
        return retried(without_value)


async def _read(visit: Visit, key: bytes, when: str, opened: OpenedState | None, refused: str = "") -> Page:
    """Read the key and its versions, and render the page. If `opened` is None, `refused` says why.

    `opened` is the state that is shown: the present, or the one that `when` names.
    """
    texts = visit.texts
    form = tag(
        "form",
        *(hidden("key", key), await time_field(visit, "ui.at", "at", opened.when if opened else when, refused)),
        tag("button", texts("ui.show")),
        class_="tools",
        action="/key",
    )
    if opened is None:
        return Page(plain(key), join(key_head(visit, key), form))
    kv = (await opened.state.load([key])).get(key)
    limit = min(VERSIONS_MAX, visit.query.number("versions") or VERSIONS)
    # One more version than is shown gives the last row its difference, and reveals whether the list is cut.
    listed = opened
    if opened.is_from_file and (of := visit.query.text("of")):
        listed = await visit.visitor.open(of, key, visit.source)
    history = await _find_versions(visit, key, listed, kv if listed is opened else None, limit + 1)
    above_versions = join(form, await _stored_link(visit, opened, listed), warnings(texts, history.notes))
    # Large values and many differences take a while: they must not block the event loop.
    versions = await asyncio.to_thread(_versions, visit, key, history, limit, opened, listed, kv)
    page = await asyncio.to_thread(_page, visit, key, kv, opened, join(above_versions, versions))
    size_bytes = sum(len(version.kv.value) for version in history.items if version.kv)
    if not opened.when and not visit.query.text("stored") and size_bytes <= REFRESHED_BYTES_MAX:
        page.refresh_s = REFRESH_S
    return page


async def _find_versions(
    visit: Visit, key: bytes, opened: OpenedState, kv: KeyValue | None, limit: int
) -> SearchResult[Version]:
    """The newest versions, or those up to the revision `until`. With `stored`, the backup is searched, too."""
    until = visit.query.number("until")
    versions: Sequence[Version] = ()
    if not until:
        versions = await _history(visit, key, opened.state, kv, limit)
    else:
        with suppress(Compacted):
            earlier = await visit.visitor.open(opened.at(until), key, visit.source if opened.is_from_file else None)
            versions = await earlier.state.history(key, limit)
    if not visit.query.text("stored") or visit.source is None or opened.is_from_file:
        return SearchResult(versions)
    newest = until or (await LiveState.at(visit.client, key)).revision
    return await visit.source.stored_versions(key, versions, newest, limit, until or NO_LIMIT)


async def _stored_link(visit: Visit, opened: OpenedState, listed: OpenedState) -> Child:
    """A link to the versions in the backups, which may take a moment to read."""
    if visit.source is None or listed.is_from_file or visit.query.text("stored"):
        return None
    with suppress(Problem):  # if the target cannot be read, the link leads to that error
        listing = await visit.source.backups()
        if listing is not None and not listing.timelines:
            return None
    return tag("p", tag("a", visit.texts("ui.key.stored"), href=_same_page(visit, opened.when, stored=1)))


def _same_page(visit: Visit, when: str, **changed: int | str) -> str:
    """Return the URL of this page for a state, with the parameters in `changed` replaced."""
    return link("/key", **{**visit.query.parameters, "at": when, **changed})


async def _history(visit: Visit, key: bytes, state: State, kv: KeyValue | None, limit: int) -> Sequence[Version]:
    """Return the key's versions, newest first. `kv` is the key in `state`.

    For a state of the running cluster, the list begins at the present, so it also has the versions after that state.
    """
    if not isinstance(state, LiveState):
        return await state.history(key, limit)
    versions = await (await LiveState.at(visit.client, key)).history(key, limit)
    if kv is None or any(version.revision == kv.mod_revision for version in versions) or len(versions) >= limit:
        return versions
    # The search from the present has not reached `kv`, as for a key that was deleted since. Search from `state` too.
    later = [version for version in versions if version.revision > state.revision]
    return [*later, *await state.history(key, limit)][:limit]


def _page(visit: Visit, key: bytes, kv: KeyValue | None, opened: OpenedState, versions: Markup) -> Page:
    texts = visit.texts
    revision = grouped(opened.state.revision)
    body = join(
        key_head(visit, key, opened.when),
        past(visit, opened, "/key", key=key),
        _facts(visit, kv),
        _value(visit, key, kv, opened.when) if kv else notice(texts("ui.key.none", revision=revision), "warn"),
        tag("h2", texts("ui.key.versions")),
        _audit_link(visit, key),
        versions,
    )
    return Page(plain(key), body)


def _audit_link(visit: Visit, key: bytes) -> Child:
    if visit.audit is None or not visit.audit.may_read(visit.visitor.user):
        return None
    return tag("p", tag("a", visit.texts("ui.key.who"), href=link("/audit", key=key)))


def _facts(visit: Visit, kv: KeyValue | None) -> Child:
    """Render the size, revisions, version and lease of a key; nothing if it does not exist."""
    if kv is None:
        return None
    facts = [
        ("size", humanize_bytes(len(kv.value))),
        ("revision", grouped(kv.mod_revision)),
        ("created", grouped(kv.create_revision)),
        ("version", grouped(kv.version)),
    ]
    if kv.lease:
        facts.append(("lease", f"{kv.lease:x}"))
    named = [(heading(visit.texts, name), text) for name, text in facts]
    return tag("dl", [tag("div", tag("dt", name), tag("dd", text)) for name, text in named], class_="facts")


def _value(visit: Visit, key: bytes, kv: KeyValue, when: str) -> Markup:
    """Render the value in the requested or best format, below the choice of formats and the buttons."""
    texts = visit.texts
    possible = formats_of(kv.value)
    requested = visit.query.text("as")
    form = requested if requested in possible else possible[0]
    options = [
        (texts(f"ui.form.{name}"), _same_page(visit, when, **{"as": name}), name == form)
        for name in FORMATS
        if name in possible
    ]
    text, is_complete = block(kv.value, form)
    change = reformatting(kv.value, form)
    # The page escapes invisible characters, so the button has the exact text.
    copied = formatted(kv.value, form).decode(errors="surrogateescape") if is_complete else None
    may_copy = copied is not None and not _INVALID_UTF8.search(copied)
    may_edit = visit.may_change and not when and is_editable(kv.value)
    tools = tag(
        "div",
        tag("button", texts("ui.copy"), type="button", data_copy=json.dumps(copied), data_done=texts("ui.copied"))
        if may_copy
        else None,
        tag("a", texts("ui.download"), href=link("/value", key=key, at=when), class_="button", download=True),
        tag("a", texts("ui.edit"), href=link("/edit", key=key), class_="button") if may_edit else None,
        class_="actions",
    )
    return join(
        tag("div", choice(options, texts("ui.key.form")), tools, class_="over"),
        text,
        sub(texts(f"ui.key.{change}")) if change else None,
        None if is_complete else notice(texts("ui.key.cut", size=humanize_bytes(len(kv.value)))),
    )


# ---- versions


def _versions(
    visit: Visit,
    key: bytes,
    history: SearchResult[Version],
    limit: int,
    opened: OpenedState,
    listed: OpenedState,
    kv: KeyValue | None,
) -> Child:
    """Render at most `limit` versions of `listed`. The row of `kv`, the version that `opened` has, is marked."""
    versions = history.items
    if not versions:
        return None if history.notes else notice(visit.texts("ui.key.no-versions"))
    # The current version needs no restore link. In a list from the backups, the newest one may have been deleted since.
    current = next((version for version in versions if not version.timeline), None)
    if listed.is_from_file or visit.query.number("until") or (visit.query.text("stored") and (opened.when or not kv)):
        current = None
    rows = []
    for version, older in zip(versions[:limit], [*versions[1:], None], strict=False):
        # An earlier timeline can be opened only through one of its full backups.
        at = version.point or ("" if version.timeline else listed.at(version.revision))
        row = _version(
            visit,
            key,
            version,
            older,
            at=at,
            of=listed.when if listed.is_from_file else "now",
            is_selected=kv is not None and version.kv is not None and _is_same(kv, version.kv),
            may_roll_back=visit.may_change and bool(at) and version is not current,
        )
        rows.append(row)
    return join(tag("ol", rows, class_="versions"), _more_versions(visit, versions, limit, opened, kv))


def _is_same(kv: KeyValue, other: KeyValue) -> bool:
    return (kv.mod_revision, kv.value) == (other.mod_revision, other.value)


def _more_versions(
    visit: Visit, versions: Sequence[Version], limit: int, opened: OpenedState, kv: KeyValue | None
) -> Child:
    """Below a list that is cut: the total, and a link to a longer list or to the next page."""
    texts = visit.texts
    if len(versions) <= limit:
        return None
    if limit < VERSIONS_MAX:
        text, target = texts("ui.key.more-versions"), _same_page(visit, opened.when, versions=VERSIONS_MAX)
    else:
        text, target = (
            texts("ui.key.older-versions"),
            _same_page(visit, opened.when, until=versions[limit - 1].revision - 1),
        )
    # Each version has its number, counted from the creation of the key.
    total = max((other.version for other in (kv, *(version.kv for version in versions)) if other), default=0)
    summary = tag("span", texts("ui.key.shown", count=limit, total=grouped(total)), class_="sub")
    if total <= limit:
        summary = tag("span", texts("ui.key.shown-of-more", count=limit), class_="sub")
    return tag(
        "nav", summary, tag("a", text, href=target, rel="next"), class_="steps", aria_label=texts("ui.more-rows")
    )


def _version(
    visit: Visit,
    key: bytes,
    version: Version,
    older: Version | None,
    *,
    at: str,
    of: str,
    is_selected: bool,
    may_roll_back: bool,
) -> Markup:
    """Render one row of the list. `older` is the version before it, and `at` names the state at its revision.

    `of` names the state whose versions are listed.
    """
    texts = visit.texts
    name = tag("span", texts("ui.revision", revision=grouped(version.revision)))
    when = [time_of_change(texts, version.time), timeline_badge(texts, version.timeline)]
    if version.kv is None:
        return tag(
            "li", name, when, tag("span", texts("past.is-deleted"), class_="badge bad"), data_id=version.revision
        )
    return tag(
        "li",
        tag("a", name, href=_same_page(visit, at, of=of) if at else None, aria_current="true" if is_selected else None),
        when,
        tag("span", humanize_bytes(len(version.kv.value)), class_="sub"),
        _changed(visit, version.kv, older),
        tag("a", texts("ui.roll-back-version"), href=link("/rollback", key=key, to=at), class_="button")
        if may_roll_back
        else None,
        data_id=version.revision,
    )


def _changed(visit: Visit, kv: KeyValue, older: Version | None) -> Child:
    """Render how a version differs from the one before it: added, unchanged, or the lines that differ."""
    texts = visit.texts
    if older is None or older.kv is None:
        return tag("span", texts("past.is-added"), class_="sub") if kv.version == 1 else None
    if older.kv.value == kv.value:
        return tag("span", texts("ui.key.same"), class_="sub")
    return tag("details", tag("summary", texts("ui.key.changed")), difference(texts, older.kv.value, kv.value))


# ---- download


async def value(visit: Visit) -> Page:
    """The value as a file, byte for byte. Raises Problem if there is no such key."""
    key = visit.query.data("key")
    opened = await visit.visitor.open(visit.query.text("at"), key, visit.source)
    kv = (await opened.state.load([key])).get(key) if key else None
    if kv is None:
        raise Problem("no-key", key=plain(key), quoted=quote(key), revision=opened.state.revision)
    name = quote_from_bytes(key.rstrip(b"/").rpartition(b"/")[2] or b"value", safe="")
    headers = {
        "Content-Type": "application/octet-stream",
        "Content-Disposition": f"attachment; filename*=UTF-8''{name}",
    }
    return Page("", Markup(""), headers=headers, data=kv.value)
