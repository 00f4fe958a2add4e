"""Edit the value of a key: the form, and then a preview. rollback.py confirms and writes it."""

from __future__ import annotations

import asyncio

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.balsadm.ui.editor import conflict_page, editor_page, is_editable, restore_line_ends
from balsad.balsadm.ui.markup import plain
from balsad.balsadm.ui.rollback import preview_page
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Preview
from balsad.client import put_request


async def page(visit: Visit) -> Page:
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    key = (visit.form if visit.is_post else visit.query).data("key")
    now = await LiveState.at(visit.client, key)
    kv = (await now.load([key])).get(key) if key else None
    if not visit.is_post:
        if kv is None:
            raise Problem("no-key", key=plain(key), quoted=quote(key), revision=now.revision)
        if not is_editable(kv.value):
            raise Problem("ui-not-editable", key=plain(key))
        return editor_page(visit, kv)

    typed = restore_line_ends(visit.form.raw("value"), kv.value if kv else b"")
    if kv is None or kv.mod_revision != visit.form.number("revision") or not is_editable(kv.value):
        return await asyncio.to_thread(conflict_page, visit, key, typed, kv)
    write = KeyWrite(key, kv.mod_revision, put_request(key, typed, lease=kv.lease))
    preview = Preview(None if typed == kv.value else write, key, is_prefix=False, present={key: kv.value})
    return await asyncio.to_thread(preview_page, visit, preview, visit.visitor.plans.add(preview))
