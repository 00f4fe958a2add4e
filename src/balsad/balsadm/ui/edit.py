"""Form for a new value of a key, compared with the old one before it is confirmed. `rollback` writes it."""

from __future__ import annotations

import asyncio
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history.key_writer import KeyWrite
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.ui.layout import key_head, notice
from balsad.balsadm.ui.markup import Markup, hidden, join, plain, tag
from balsad.balsadm.ui.rollback import show
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Shown
from balsad.client import put_request

SIZE_MAX: Final = 256 << 10


def is_editable(value: bytes) -> bool:
    """Whether a value can be edited: text that browsers return byte for byte."""
    if len(value) > SIZE_MAX or b"\r" in value:
        return False
    stored = find_stored(value)
    if stored is not None and stored.how is How.PROTOBUF:
        return False
    try:
        text = value.decode()
    except UnicodeDecodeError:
        return False
    return all(char.isprintable() or char in "\n\t" for char in text)


async def page(visit: Visit) -> Page:
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    places = visit.form if visit.is_post else visit.query
    key = places.data("key")
    now = await LiveState.at(visit.client, key)
    kv = (await now.load([key])).get(key) if key else None
    if kv is None:
        raise Problem("no-key", key=plain(key), quoted=quote(key), revision=now.revision)
    if not is_editable(kv.value):
        raise Problem("ui-not-editable", key=plain(key))
    if not visit.is_post:
        return _form(visit, key, kv.value.decode(), kv.mod_revision)
    typed = places.raw("value").replace(b"\r\n", b"\n")
    # Only the value that was read may be replaced: a change since then is a conflict.
    step = KeyWrite(key, places.number("revision"), put_request(key, typed, lease=kv.lease))
    shown = Shown(None if typed == kv.value else step, key, is_prefix=False, present={key: kv.value})
    return await asyncio.to_thread(show, visit, shown)


def _form(visit: Visit, key: bytes, text: str, revision: int) -> Page:
    texts = visit.texts
    # A browser drops the first newline after <textarea>.
    area = tag("textarea", Markup("\n"), text, name="value", rows="20", spellcheck="false", dir="auto")
    body = join(
        key_head(visit, key),
        tag(
            "form",
            *(hidden("key", key), hidden("revision", revision)),
            tag("label", tag("span", texts("ui.edit.value")), area, class_="grow"),
            tag("button", texts("ui.edit.next"), class_="strong"),
            method="post",
            action="/edit",
            class_="edit",
        ),
        notice(texts("ui.edit.how")),
    )
    return Page(texts("ui.edit"), body)
