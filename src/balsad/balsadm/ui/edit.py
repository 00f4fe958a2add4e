"""The page `/edit`: the form for a key's value, and then a preview. rollback.py confirms and writes it.

    GET  /edit?key=K                                 begins a draft, and redirects to the editor
    GET  /edit?key=K&revision=R&draft=ID             the editor
    POST /edit?key=K&revision=R&draft=ID             saves the text, and redirects to the preview
    GET  /edit?key=K&revision=R&draft=ID&preview=1   the preview; after a conflict, it begins another draft

A browser keeps typed text with a URL, so the revision from which that text began is in the URL too. No request for
that URL can give the text another revision.
"""

from __future__ import annotations

import asyncio

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.balsadm.ui.editor import editor_page, editor_url, gone_page, is_editable, restore_line_ends
from balsad.balsadm.ui.layout import redirect
from balsad.balsadm.ui.listing import present
from balsad.balsadm.ui.markup import plain
from balsad.balsadm.ui.rollback import preview_page
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Draft, Preview
from balsad.client import put_request
from balsad.client.messages import KeyValue


async def page(visit: Visit) -> Page:
    if not visit.may_change:
        raise Problem("ui-read-only", code=REFUSED)
    key, revision = visit.query.data("key"), visit.query.number("revision")
    if not (key and revision):
        kv = await _editable(visit, key)
        return _begin(visit, Draft(key, kv.mod_revision, kv.value))
    url, drafts = editor_url(visit), visit.visitor.drafts
    if visit.is_post:
        drafts.save(url, Draft(key, revision, visit.form.raw("value")))
        return redirect(f"{url}&preview=1")
    if (draft := drafts.get(url)) is None:  # It is from an earlier session. The script fills in what was typed.
        current, _ = await _read(visit, key)
        draft = Draft(key, revision, current.value if current and is_editable(current.value) else b"")
    elif visit.query.text("preview"):
        return await _preview(visit, url, draft)
    return await asyncio.to_thread(editor_page, visit, url, draft)


async def _read(visit: Visit, key: bytes) -> tuple[KeyValue | None, int]:
    """The key as it is now, and the cluster's revision."""
    now = await present(visit.client, key)
    return (await now.load([key])).get(key) if key else None, now.revision


async def _editable(visit: Visit, key: bytes) -> KeyValue:
    """Raises Problem unless the key exists, and the form can hold its value."""
    kv, revision = await _read(visit, key)
    if kv is None:
        raise Problem("no-key", key=plain(key), quoted=quote(key), revision=revision)
    if not is_editable(kv.value):
        raise Problem("ui-not-editable", key=plain(key))
    return kv


def _begin(visit: Visit, draft: Draft) -> Page:
    return redirect(visit.visitor.drafts.begin(draft))


async def _preview(visit: Visit, url: str, draft: Draft) -> Page:
    key = draft.key
    kv, _ = await _read(visit, key)
    if kv is None or not is_editable(kv.value):
        return gone_page(visit, draft)
    typed = restore_line_ends(draft.text, kv.value)
    write = None
    if typed != kv.value:
        if kv.mod_revision != draft.revision:
            return _begin(visit, Draft(key, kv.mod_revision, typed, other_value=kv.value))
        write = KeyWrite(key, draft.revision, put_request(key, typed, lease=kv.lease))
    preview = Preview(write, key, is_prefix=False, present={key: kv.value}, url=f"{url}&preview=1", editor_url=url)
    return await asyncio.to_thread(preview_page, visit, preview, visit.visitor.plans.add(preview))
