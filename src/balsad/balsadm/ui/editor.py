"""The form in which a value is typed, and which values survive it byte for byte."""

from __future__ import annotations

import re
from typing import Final

from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.ui.layout import key_head, notice
from balsad.balsadm.ui.markup import Child, Markup, join, link, plain, tag
from balsad.balsadm.ui.values import difference
from balsad.balsadm.ui.visit import Page, Visit
from balsad.balsadm.ui.visitor import Draft

SIZE_MAX: Final = 256 << 10
_CONTROL_CHARACTER: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")


def is_editable(value: bytes) -> bool:
    """Whether a value is text that is not too long for the form."""
    stored = find_stored(value)
    if len(value) > SIZE_MAX or _CONTROL_CHARACTER.search(value) or (stored and stored.how is How.PROTOBUF):
        return False
    try:
        value.decode()
    except UnicodeDecodeError:
        return False
    return True


def restore_line_ends(typed: bytes, original: bytes) -> bytes:
    """Undo what a browser does to line ends: it sends all of them as CRLF.

    A line that the original has keeps its end. Any other line gets the most common one.
    """
    old_lines = original.splitlines(keepends=True)
    old_ends = [(text := line.rstrip(b"\r\n"), line[len(text) :]) for line in old_lines]
    ends_by_text: dict[bytes, list[bytes]] = {}
    for text, end in reversed(old_ends):
        if end:
            ends_by_text.setdefault(text, []).append(end)
    usual_end = max((b"\n", b"\r\n", b"\r"), key=[end for _, end in old_ends].count)
    *lines, last = re.split(rb"\r\n|\n|\r", typed)
    return b"".join(line + (ends_by_text.get(line) or [usual_end]).pop() for line in lines) + last


def editor_url(visit: Visit) -> str:
    """The URL of the editor that a request for `/edit` belongs to."""
    query = visit.query
    return link("/edit", key=query.data("key"), revision=query.number("revision"), draft=query.text("draft"))


def editor_page(visit: Visit, url: str, draft: Draft, failure: Child = None) -> Page:
    """The form with a draft's text. `failure` says why that was not previewed or written."""
    texts = visit.texts
    form = tag(
        "form",
        _text_area(visit, draft.text, is_read_only=False),
        tag("button", texts("ui.edit.next"), class_="strong"),
        method="post",
        action=url,
        class_="edit",
    )
    if draft.other_value is None:
        return Page(texts("ui.edit"), join(key_head(visit, draft.key), failure, form, notice(texts("ui.edit.how"))))
    body = join(
        key_head(visit, draft.key),
        failure,
        notice(texts("ui.edit.conflict", key=plain(draft.key)), "warn"),
        form,
        tag("h2", texts("ui.edit.against-current")),
        difference(texts, draft.other_value, draft.text),
    )
    return Page(texts("ui.nothing-written"), body, status=409)


def interrupted_editor(visit: Visit, failure: Child) -> Page | None:
    """The editor of a request for `/edit` that has failed; None if it has no text that could be lost."""
    url, key, revision = editor_url(visit), visit.query.data("key"), visit.query.number("revision")
    draft = Draft(key, revision, visit.form.raw("value")) if visit.is_post else visit.visitor.drafts.get(url)
    return editor_page(visit, url, draft, failure) if draft and visit.may_change else None


def gone_page(visit: Visit, draft: Draft) -> Page:
    """The typed text, so that it can be copied, after another client has deleted the key or made it binary."""
    reason = notice(visit.texts("ui.edit.gone", key=plain(draft.key)), "warn")
    text = tag("div", _text_area(visit, draft.text, is_read_only=True), class_="edit")
    return Page(visit.texts("ui.nothing-written"), join(key_head(visit, draft.key), reason, text), status=409)


def _text_area(visit: Visit, value: bytes, *, is_read_only: bool) -> Markup:
    # A browser drops the first newline after <textarea>.
    text = "\n" + value.decode(errors="replace")
    area = tag("textarea", text, name="value", rows="20", spellcheck="false", dir="auto", readonly=is_read_only)
    return tag("label", tag("span", visit.texts("ui.edit.value")), area, class_="grow")
