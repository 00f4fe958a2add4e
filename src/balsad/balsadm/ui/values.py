"""Values in readable formats (text, JSON, Kubernetes' YAML, hex), and differences between them.

A *kind* of line in a difference is also its CSS class: "deleted", "added", "context" for an unchanged line, or "place"
for the mark that replaces omitted lines.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from itertools import takewhile
from operator import eq
from typing import Final

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.k8s.values import decode
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.layout import grouped, notice
from balsad.balsadm.ui.markup import Markup, join, shown, tag

SHOWN_MAX: Final = 256 << 10
"""Bytes of a value on a page."""
LINES_COMPARED: Final = 5000
"""Matching lines takes quadratic time, so a longer changed part is shown as replaced."""
CONTEXT_LINES: Final = 2
CONTEXT_CHARS: Final = 200
"""Of the equal start and end of a long line that has changed."""
DIFFERENCE_LINES_MAX: Final = 300
DIFFERENCE_CHARS_MAX: Final = 32 << 10
"""Both limits apply to removed and to added lines separately, so that a cut difference shows both."""
_OMISSION: Final = ("place", "⋯")
FORMATS: Final = ("yaml", "json", "text", "hex")
_JSON_TOKEN: Final = re.compile(rb'"(?:[^"\\]|\\.)*+"|\{\s*\}|\[\s*\]|[{}\[\],:]|[^\s"{}\[\],:]+')


def formats_of(value: bytes) -> list[str]:
    """The formats in which a value can be shown, best first."""
    stored = find_stored(value)
    forms = ["yaml"] if stored is not None and stored.how in (How.PROTOBUF, How.JSON) else []
    if "yaml" in forms or _is_json(value):
        forms.append("json")
    try:
        value.decode()
        forms.append("text")
    except UnicodeDecodeError:
        pass
    return [*forms, "hex"] if forms else ["hex", "text"]


def _is_json(value: bytes) -> bool:
    """Whether a value is a JSON object or array; a single number or word is treated as text."""
    if value.lstrip()[:1] not in (b"{", b"["):
        return False
    try:
        json.loads(value.decode(), parse_int=str)
    except (ValueError, RecursionError):
        return False
    return True


def _indent_json(value: bytes) -> bytes:
    """Change only the whitespace between tokens. Parsing would round numbers and drop duplicate names."""
    text, depth = bytearray(), 0
    for match in _JSON_TOKEN.finditer(value):
        token = match[0]
        if token in (b"}", b"]"):
            depth -= 1
            text += b"\n" + b"  " * depth
        text += token
        if token in (b"{", b"["):
            depth += 1
        if token in (b"{", b"[", b","):
            text += b"\n" + b"  " * depth
        elif token == b":":
            text += b" "
        if len(text) > SHOWN_MAX:
            break
    return bytes(text)


def reformatting(value: bytes, form: str) -> str:
    """How a format departs from the stored bytes: "indented", "decoded", or "" if it does not."""
    if form == "json" and _is_json(value):
        return "indented"
    return "decoded" if form in ("json", "yaml") else ""


def formatted(value: bytes, form: str) -> bytes:
    """The value in a format, or unchanged if that is not possible."""
    if form == "hex":
        return b"\n".join(_hex_lines(value[: SHOWN_MAX // 4]))
    try:
        if form == "yaml":
            return to_yaml(decode(value)).encode("utf-8", "surrogateescape")
        if form == "json":
            if _is_json(value):
                return _indent_json(value)
            return json.dumps(decode(value), ensure_ascii=False, indent=2).encode("utf-8", "surrogatepass")
    except (UnreadableValueError, RecursionError):
        pass
    return value


def _hex_lines(value: bytes) -> Iterator[bytes]:
    """A hex dump: the offset, 16 bytes in hex, and the same bytes as printable ASCII or dots."""
    for at in range(0, len(value), 16):
        row = value[at : at + 16]
        printable = bytes(byte if ord(" ") <= byte <= ord("~") else ord(".") for byte in row)
        yield b"%08x  %-47s  %s" % (at, row.hex(" ").encode(), printable)


def block(value: bytes, form: str) -> tuple[Markup, bool]:
    """The value on a page, and whether that is all of it."""
    text = formatted(value, form)
    is_complete = len(text) <= SHOWN_MAX and (form != "hex" or len(value) <= SHOWN_MAX // 4)
    # HTML parsers drop a newline that directly follows <pre>.
    padding = "\n" if text.startswith(b"\n") else ""
    return tag("pre", padding, shown(text[:SHOWN_MAX]), tabindex="0", class_="value", dir="auto"), is_complete


# ---- differences


def difference(texts: Texts, old: bytes, new: bytes) -> Markup:
    """The lines that differ, with some context, and a warning if they are too many to show."""
    before, after = _comparable_lines(old, new)
    rows: list[Markup] = []
    totals = {"deleted": 0, "added": 0, "context": 0, "place": 0}
    chars_left = dict.fromkeys(totals, DIFFERENCE_CHARS_MAX)
    is_cut = False
    for kind, line in _difference_lines(before, after):
        totals[kind] += 1
        is_change = kind in ("deleted", "added")
        # Unchanged lines may exceed the limit for as long as no change has been cut.
        has_too_many_lines = totals[kind] > DIFFERENCE_LINES_MAX and (is_change or is_cut)
        if has_too_many_lines or chars_left[kind] <= 0:
            is_cut |= is_change
            continue
        if len(line) > chars_left[kind]:
            line = line[: chars_left[kind]] + "…"
            is_cut |= is_change
        chars_left[kind] -= len(line)
        rows.append(tag("span", shown(line.encode("utf-8", "surrogateescape")), "\n", class_=kind))
    counts = {kind: grouped(totals[kind]) for kind in ("deleted", "added")}
    warning = notice(texts("ui.difference-cut", **counts), "warn") if is_cut else None
    return join(warning, tag("pre", rows, class_="difference", tabindex="0"))


def _comparable_lines(old: bytes, new: bytes) -> tuple[list[str], list[str]]:
    """The lines of both values, in the best format that shows all of them and their difference."""
    old_formats = formats_of(old)
    form = next((candidate for candidate in formats_of(new) if candidate in old_formats), "hex")
    before, after = formatted(old, form), formatted(new, form)
    # A format may cut a long value, or hide what has changed, such as whitespace.
    if before == after or max(len(before), len(after)) > SHOWN_MAX:
        before, after = old, new
    return before.decode("utf-8", "surrogateescape").split("\n"), after.decode("utf-8", "surrogateescape").split("\n")


def _difference_lines(before: list[str], after: list[str]) -> Iterator[tuple[str, str]]:
    """Yield the lines of a unified diff, each with its CSS class."""
    # Only the part between the equal start and the equal end has to be matched.
    start = _equal_count(before, after)
    end = _equal_count(before[start:][::-1], after[start:][::-1])
    old_part, new_part = before[start : len(before) - end], after[start : len(after) - end]
    steps: Sequence[tuple[str, int, int, int, int]] = [("replace", 0, len(old_part), 0, len(new_part))]
    if max(len(old_part), len(new_part)) <= LINES_COMPARED:
        steps = SequenceMatcher(None, old_part, new_part).get_opcodes()

    if start > CONTEXT_LINES:
        yield _OMISSION
    yield from _context(before[:start][-CONTEXT_LINES:])
    for operation, old_start, old_end, new_start, new_end in steps:
        removed, added = old_part[old_start:old_end], new_part[new_start:new_end]
        if operation != "equal":
            yield from _replacement(removed, added)
        elif len(removed) <= 2 * CONTEXT_LINES:
            yield from _context(removed)
        else:
            yield from (*_context(removed[:CONTEXT_LINES]), _OMISSION, *_context(removed[-CONTEXT_LINES:]))
    yield from _context(before[len(before) - end :][:CONTEXT_LINES])
    if end > CONTEXT_LINES:
        yield _OMISSION


def _equal_count(old: Sequence[str], new: Sequence[str]) -> int:
    """The number of lines or characters with which both begin."""
    return sum(1 for _ in takewhile(bool, map(eq, old, new)))


def _context(lines: Sequence[str]) -> list[tuple[str, str]]:
    return [("context", f" {line[:CONTEXT_CHARS]}{'…' if len(line) > CONTEXT_CHARS else ''}") for line in lines]


def _replacement(removed: Sequence[str], added: Sequence[str]) -> list[tuple[str, str]]:
    """Return the rows for lines that were replaced. A single changed line is shortened to the part that differs."""
    if len(removed) == len(added) == 1:
        removed, added = _shorten_equal_ends(removed[0], added[0])
    return [("deleted", f"-{line}") for line in removed] + [("added", f"+{line}") for line in added]


def _shorten_equal_ends(old: str, new: str) -> tuple[list[str], list[str]]:
    """Reduce two versions of a long line to the part around their difference."""
    equal_start = _equal_count(old, new)
    equal_end = _equal_count(old[equal_start:][::-1], new[equal_start:][::-1])
    start, end = max(0, equal_start - CONTEXT_CHARS), max(0, equal_end - CONTEXT_CHARS)
    head, tail = "…" if start else "", "…" if end else ""
    return [head + old[start : len(old) - end] + tail], [head + new[start : len(new) - end] + tail]
