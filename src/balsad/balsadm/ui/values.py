"""Values in readable formats (text, JSON, Kubernetes' YAML, hex), and differences between them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from difflib import unified_diff
from typing import Final

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.stored import How, find_stored
from balsad.balsadm.k8s.values import decode
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.balsadm.ui.markup import Markup, shown, tag

SHOWN_MAX: Final = 256 << 10
"""Bytes of a value on a page."""
LINES_COMPARED: Final = 2000
FORMS: Final = ("yaml", "json", "text", "hex")
_JSON_TOKEN: Final = re.compile(rb'"(?:[^"\\]|\\.)*+"|\{\s*\}|\[\s*\]|[{}\[\],:]|[^\s"{}\[\],:]+')


def forms_of(value: bytes) -> list[str]:
    """The forms in which a value can be shown, best first."""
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


def written(value: bytes, form: str) -> bytes:
    """The value in a form, or unchanged if that is not possible."""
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
    for at in range(0, len(value), 16):
        row = value[at : at + 16]
        seen = bytes(byte if 32 <= byte < 127 else 0x2E for byte in row)
        yield b"%08x  %-47s  %s" % (at, row.hex(" ").encode(), seen)


def block(value: bytes, form: str) -> tuple[Markup, bool]:
    """The value on a page, and whether that is all of it."""
    text = written(value, form)
    is_whole = len(text) <= SHOWN_MAX and (form != "hex" or len(value) <= SHOWN_MAX // 4)
    # HTML parsers drop a newline that directly follows <pre>.
    padding = "\n" if text.startswith(b"\n") else ""
    return tag("pre", padding, shown(text[:SHOWN_MAX]), tabindex="0", class_="value", dir="auto"), is_whole


def difference(old: bytes, new: bytes) -> Markup | None:
    """The lines that differ, with some context; None if the values are too long to compare."""
    form = next((candidate for candidate in forms_of(new) if candidate in forms_of(old)), "hex")
    rendered = written(old, form), written(new, form)
    if rendered[0] == rendered[1]:
        rendered = old, new  # The values differ only in what this format hides, such as whitespace.
    before, after = (text.split(b"\n") for text in rendered)
    if max(len(before), len(after)) > LINES_COMPARED or max(map(len, (old, new, *rendered))) > SHOWN_MAX:
        return None
    was, now = ([line.decode("utf-8", "surrogateescape") for line in lines] for lines in (before, after))
    rows: list[Markup] = []
    for line in list(unified_diff(was, now, lineterm="", n=2))[2:]:
        kind = {"+": "added", "-": "deleted", "@": "place"}.get(line[0])
        text = line if kind != "place" else "⋯"
        rows.append(tag("span", shown(text.encode("utf-8", "surrogateescape")), "\n", class_=kind))
    return tag("pre", rows, class_="difference", tabindex="0")
