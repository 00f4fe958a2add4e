"""The form in which a value is typed, and which values survive it byte for byte."""

from __future__ import annotations

import re
from typing import Final

from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.ui.layout import key_head, notice
from balsad.balsadm.ui.markup import Child, Markup, hidden, join, plain, tag
from balsad.balsadm.ui.values import difference
from balsad.balsadm.ui.visit import Page, Visit
from balsad.client.messages import KeyValue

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


def editor_page(visit: Visit, kv: KeyValue) -> Page:
    texts = visit.texts
    return Page(
        texts("ui.edit"), join(key_head(visit, kv.key), _form(visit, kv, kv.value), notice(texts("ui.edit.how")))
    )


def conflict_page(visit: Visit, key: bytes, typed: bytes, current: KeyValue | None) -> Page:
    """The typed text again, after another client has changed or deleted the key."""
    texts = visit.texts
    if current is None or not is_editable(current.value):
        return failure_page(visit, key, typed, notice(texts("ui.edit.gone", key=plain(key)), "warn"))
    body = join(
        key_head(visit, key),
        notice(texts("ui.edit.conflict", key=plain(key)), "warn"),
        _form(visit, current, typed),
        tag("h2", texts("ui.edit.against-current")),
        difference(texts, current.value, typed),
    )
    return Page(texts("ui.nothing-written"), body, status=409)


def failure_page(visit: Visit, key: bytes, typed: bytes, reason: Child) -> Page:
    """The reason why a value was not written, and the typed text, so that it can be copied."""
    text = tag("div", _text_area(visit, typed, is_read_only=True), class_="edit")
    return Page(visit.texts("ui.failed"), join(key_head(visit, key), reason, text), status=409)


def _form(visit: Visit, kv: KeyValue, value: bytes) -> Markup:
    return tag(
        "form",
        hidden("key", kv.key),
        hidden("revision", kv.mod_revision),
        _text_area(visit, value, is_read_only=False),
        tag("button", visit.texts("ui.edit.next"), class_="strong"),
        method="post",
        action="/edit",
        class_="edit",
    )


def _text_area(visit: Visit, value: bytes, *, is_read_only: bool) -> Markup:
    # A browser drops the first newline after <textarea>.
    text = "\n" + value.decode(errors="replace")
    area = tag("textarea", text, name="value", rows="20", spellcheck="false", dir="auto", readonly=is_read_only)
    return tag("label", tag("span", visit.texts("ui.edit.value")), area, class_="grow")
