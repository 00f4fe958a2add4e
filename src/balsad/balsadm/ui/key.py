"""One key: its value in a readable form, and its versions with their differences."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final
from urllib.parse import quote_from_bytes

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State, Version
from balsad.balsadm.ui.edit import is_editable
from balsad.balsadm.ui.layout import (
    choice,
    day_and_time,
    grouped,
    heading,
    key_head,
    notice,
    past,
    sub,
    time_field,
    titled,
)
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, link, plain, tag
from balsad.balsadm.ui.permitted import permitted
from balsad.balsadm.ui.unconfirmed import unconfirmed_page
from balsad.balsadm.ui.values import FORMS, block, difference, forms_of, reformatting
from balsad.balsadm.ui.visit import Opened, Page, Visit
from balsad.base.go.sizes import humanize_bytes
from balsad.client.messages import KeyValue
from balsad.errors import PermissionDeniedError, RequestError

VERSIONS: Final = 20
VERSIONS_MAX: Final = 100


async def page(visit: Visit) -> Page:
    key, when = visit.query.data("key"), visit.query.text("at")
    if not key:
        return titled(visit.texts("ui.no-page"), status=404)
    try:
        opened, refused = await visit.open(when, key)
        return await _read(visit, key, when, opened, refused)
    except PermissionDeniedError as error:
        return Page(plain(key), join(key_head(visit, key), await permitted(visit, error, "/keys")))
    except RequestError as error:
        return await unconfirmed_page(visit, error, key, lambda opened: _read(visit, key, when, opened))


async def _read(visit: Visit, key: bytes, when: str, opened: Opened | None, refused: str = "") -> Page:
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
    versions = await _history(visit, key, opened.state, kv, limit + 1)
    more = await _stored_link(visit, key, opened)
    if more is not None and visit.query.text("stored") and visit.source is not None:
        newest = max((version.revision for version in versions), default=opened.state.revision)
        versions, more = await visit.source.stored_versions(key, versions, newest, limit + 1), None
    # Large values and many differences take a while: they must not block the event loop.
    return await asyncio.to_thread(_page, visit, key, kv, opened, versions, limit, join(form, more))


async def _stored_link(visit: Visit, key: bytes, opened: Opened) -> Child:
    """A link to versions from stored changes, which may take a moment to read."""
    if visit.source is None or ":" in opened.when:
        return None
    try:
        kept = await visit.source.backups()
    except Problem:
        return None
    if kept is None or kept.reach is None:
        return None
    return tag("p", tag("a", visit.texts("ui.key.stored"), href=link("/key", key=key, at=opened.when, stored=1)))


async def _history(visit: Visit, key: bytes, state: State, kv: KeyValue | None, limit: int) -> Sequence[Version]:
    """All versions up to the present; those of a deleted key are found from the revision at which it was there."""
    if not isinstance(state, LiveState):
        return await state.history(key, limit)
    versions = await (await LiveState.at(visit.client, key)).history(key, limit)
    if kv is None or any(version.revision == kv.mod_revision for version in versions) or len(versions) >= limit:
        return versions
    return [*(version for version in versions if version.revision > state.revision), *await state.history(key, limit)][
        :limit
    ]


def _page(
    visit: Visit,
    key: bytes,
    kv: KeyValue | None,
    opened: Opened,
    versions: Sequence[Version],
    limit: int,
    form: Markup,
) -> Page:
    texts = visit.texts
    revision = grouped(opened.state.revision)
    body = join(
        key_head(visit, key, opened.when),
        past(visit, opened, "/key", key=key),
        _facts(visit, kv),
        _value(visit, key, kv, opened.when) if kv else notice(texts("ui.key.none", revision=revision), "warn"),
        tag("h2", texts("ui.key.versions")),
        _who(visit, key),
        form,
        _versions(visit, key, versions, limit, opened, kv.mod_revision if kv else 0),
    )
    return Page(plain(key), body)


def _who(visit: Visit, key: bytes) -> Child:
    if visit.audit is None or not visit.audit.may_read(visit.visitor.user):
        return None
    return tag("p", tag("a", visit.texts("ui.key.who"), href=link("/audit", key=key)))


def _facts(visit: Visit, kv: KeyValue | None) -> Child:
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
    texts = visit.texts
    possible = forms_of(kv.value)
    asked = visit.query.text("as")
    form = asked if asked in possible else possible[0]
    options = [
        (texts(f"ui.form.{name}"), link("/key", key=key, at=when, as_=name), name == form)
        for name in FORMS
        if name in possible
    ]
    text, is_whole = block(kv.value, form)
    change = reformatting(kv.value, form)
    # The button copies the displayed text, in which unprintable bytes are escaped.
    may_copy = is_whole and (form != "text" or plain(kv.value).encode() == kv.value)
    may_edit = visit.may_change and not when and is_editable(kv.value)
    tools = tag(
        "div",
        tag("button", texts("ui.copy"), type="button", data_copy="pre.value", data_done=texts("ui.copied"))
        if may_copy
        else None,
        tag("a", texts("ui.download"), href=link("/value", key=key, at=when), class_="button", download=True),
        tag("a", texts("ui.edit"), href=link("/edit", key=key), class_="button") if may_edit else None,
        class_="does",
    )
    return join(
        tag("div", choice(options, texts("ui.key.form")), tools, class_="over"),
        text,
        sub(texts(f"ui.key.{change}")) if change else None,
        None if is_whole else notice(texts("ui.key.cut", size=humanize_bytes(len(kv.value)))),
    )


# ---- versions


def _versions(visit: Visit, key: bytes, versions: Sequence[Version], limit: int, opened: Opened, here: int) -> Markup:
    texts = visit.texts
    if not versions:
        return notice(texts("ui.key.no-versions"))
    olders = [*versions[1:], None]
    # The current version needs no restore link.
    newest = None if ":" in opened.when else versions[0]
    rows = [
        _version(
            visit,
            key,
            version,
            older,
            at=opened.at(version.revision),
            is_here=version.revision == here,
            may_go_back=visit.may_change and (version is not newest),
        )
        for version, older in zip(versions[:limit], olders, strict=False)
    ]
    more = link("/key", key=key, at=opened.when, versions=limit * 5)
    return join(
        tag("ol", rows, class_="versions"),
        tag("p", tag("a", texts("ui.key.more-versions"), href=more)) if len(versions) > limit < VERSIONS_MAX else None,
    )


def _version(
    visit: Visit, key: bytes, version: Version, older: Version | None, *, at: str, is_here: bool, may_go_back: bool
) -> Markup:
    texts = visit.texts
    name = tag("span", texts("ui.revision", revision=grouped(version.revision)))
    when = day_and_time(datetime.fromtimestamp(version.time_ms / 1000, UTC)) if version.time_ms else None
    if version.kv is None:
        return tag("li", name, when, tag("span", texts("past.is-deleted"), class_="badge bad"))
    return tag(
        "li",
        tag("a", name, href=link("/key", key=key, at=at), aria_current="true" if is_here else None),
        when,
        tag("span", humanize_bytes(len(version.kv.value)), class_="sub"),
        _changed(visit, version.kv, older),
        tag("a", texts("ui.put-back"), href=link("/rollback", key=key, to=at), class_="button")
        if may_go_back
        else None,
    )


def _changed(visit: Visit, kv: KeyValue, older: Version | None) -> Child:
    texts = visit.texts
    if older is None or older.kv is None:
        return tag("span", texts("past.is-added"), class_="sub") if kv.version == 1 else None
    if older.kv.value == kv.value:
        return tag("span", texts("ui.key.same"), class_="sub")
    diff = difference(older.kv.value, kv.value)
    text = tag("p", texts("ui.key.long-difference")) if diff is None else diff
    return tag("details", tag("summary", texts("ui.key.changed")), text)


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
