"""JSON scanner that behaves like Go's encoding/json: accepts the same texts, refuses others with the same message.

Values stay raw, as offsets in the text, until their field's type is known:

    object_fields(b'{"key":"YQ==","limit":"3"}', 0, ends)  ->  {"key": (7, 13), "limit": (22, 25)}

The first scan records the end of each object and array (`ends`, by its start), so nested values are not scanned again
for each level.

Source: Go encoding/json scanner.go, decode.go (1.16).
"""

from __future__ import annotations

import json
import re
from typing import Final

from balsad.base.go.quote import quote_go

DEPTH_MAX: Final = 10_000
_SPACE: Final = b" \t\r\n"
_DIGITS: Final = b"0123456789"
_HEX: Final = b"0123456789abcdefABCDEF"
_SPACES: Final = re.compile(rb"[ \t\r\n]*")
_PLAIN: Final = re.compile(rb'[^"\\\x00-\x1f]*')
_LITERALS: Final = {ord("t"): b"true", ord("f"): b"false", ord("n"): b"null"}


class GoJsonError(ValueError):
    """An error in a JSON text, with Go's message."""


class EndOfInputError(GoJsonError):
    """The text ended within a value, or before it (`is_empty`)."""

    def __init__(self, is_empty: bool) -> None:
        super().__init__("EOF" if is_empty else "unexpected EOF")
        self.is_empty = is_empty


def _invalid_character(char: int, where: str) -> GoJsonError:
    if char == ord("'"):
        shown = r"'\''"
    elif char == ord('"'):
        shown = "'\"'"
    else:
        shown = f"'{quote_go(chr(char))[1:-1]}'"
    return GoJsonError(f"invalid character {shown} {where}")


Span = tuple[int, int]
"""Start and end of a value in the text."""
Ends = dict[int, int]
"""The end of each scanned object and array, by its start."""


def scan(text: bytes, pos: int = 0, ends: Ends | None = None) -> Span:
    """Scan the first value; returns its span and fills `ends`. Raises GoJsonError, EndOfInputError."""
    pos = skip_space(text, pos)
    start = pos
    if pos >= len(text):
        raise EndOfInputError(is_empty=True)
    if ends is None:
        ends = {}
    else:
        known = ends.get(start)
        if known is not None:
            return start, known
    try:
        return start, _scan(text, pos, ends)
    except IndexError:
        raise EndOfInputError(is_empty=False) from None


def skip_space(text: bytes, pos: int) -> int:
    if pos < len(text) and text[pos] in _SPACE:
        match = _SPACES.match(text, pos)
        assert match is not None
        return match.end()
    return pos


def _scan(text: bytes, pos: int, ends: Ends) -> int:
    """The end of the value at `pos`. Raises IndexError where the text ends too early."""
    # The objects and arrays that are still open, outermost first: the bracket of each, and its offset.
    open_with: list[int] = []
    open_at: list[int] = []
    while True:
        # A value begins here.
        pos = skip_space(text, pos)
        char = text[pos]
        if char in b"{[":
            open_with.append(char)
            open_at.append(pos)
            if len(open_with) > DEPTH_MAX:
                raise GoJsonError("exceeded max depth")
            pos = skip_space(text, pos + 1)
            if text[pos] == char + 2:  # } or ]
                pos += 1
                open_with.pop()
                ends[open_at.pop()] = pos
            elif char == ord("["):
                continue
            else:
                pos = _scan_key(text, pos)
                continue
        elif char == ord('"'):
            pos = _scan_string(text, pos + 1)
        elif char in _LITERALS:
            pos = _scan_literal(text, pos, _LITERALS[char])
        elif char == ord("-") or char in _DIGITS:
            pos = _scan_number(text, pos)
        else:
            raise _invalid_character(char, "looking for beginning of value")
        # A value has ended.
        while open_with:
            pos = skip_space(text, pos)
            char = text[pos]
            pos += 1
            if open_with[-1] == ord("["):
                if char == ord(","):
                    break
                if char != ord("]"):
                    raise _invalid_character(char, "after array element")
            else:
                if char == ord(","):
                    pos = _scan_key(text, skip_space(text, pos))
                    break
                if char != ord("}"):
                    raise _invalid_character(char, "after object key:value pair")
            open_with.pop()
            ends[open_at.pop()] = pos
        else:
            return pos


def _scan_key(text: bytes, pos: int) -> int:
    """Scan the name of a field and its colon, and return the offset after the colon."""
    if text[pos] != ord('"'):
        raise _invalid_character(text[pos], "looking for beginning of object key string")
    pos = skip_space(text, _scan_string(text, pos + 1))
    if text[pos] != ord(":"):
        raise _invalid_character(text[pos], "after object key")
    return pos + 1


def _scan_string(text: bytes, pos: int) -> int:
    """Return the offset after a string's closing quote. `pos` is just after the opening one."""
    while True:
        # Values are long and mostly plain: skip the plain part at once.
        plain = _PLAIN.match(text, pos)
        assert plain is not None
        pos = plain.end()
        char = text[pos]
        pos += 1
        if char == ord('"'):
            return pos
        if char == ord("\\"):
            char = text[pos]
            pos += 1
            if char == ord("u"):
                for _ in range(4):
                    if text[pos] not in _HEX:
                        raise _invalid_character(text[pos], "in \\u hexadecimal character escape")
                    pos += 1
            elif char not in b'bfnrt\\/"':
                raise _invalid_character(char, "in string escape code")
        elif char < 0x20:
            raise _invalid_character(char, "in string literal")


def _scan_literal(text: bytes, pos: int, word: bytes) -> int:
    for expected in word[1:]:
        pos += 1
        if text[pos] != expected:
            raise _invalid_character(text[pos], f"in literal {word.decode()} (expecting '{chr(expected)}')")
    return pos + 1


def _scan_number(text: bytes, pos: int) -> int:
    """The end of a number. At the end of the text it must be complete."""
    size = len(text)
    if text[pos] == ord("-"):
        pos += 1
        if text[pos] not in _DIGITS:
            raise _invalid_character(text[pos], "in numeric literal")
    if text[pos] == ord("0"):
        pos += 1
    else:
        while pos < size and text[pos] in _DIGITS:
            pos += 1
    if pos < size and text[pos] == ord("."):
        pos += 1
        if text[pos] not in _DIGITS:
            raise _invalid_character(text[pos], "after decimal point in numeric literal")
        while pos < size and text[pos] in _DIGITS:
            pos += 1
    if pos < size and text[pos] in b"eE":
        pos += 1
        if text[pos] in b"+-":
            pos += 1
        if text[pos] not in _DIGITS:
            raise _invalid_character(text[pos], "in exponent of numeric literal")
        while pos < size and text[pos] in _DIGITS:
            pos += 1
    return pos


def whole(text: bytes) -> bytes:
    """The only value of the text, without the space around it. Raises GoJsonError.

    Source: json.Unmarshal, checkValid.
    """
    try:
        start, end = scan(text)
    except EndOfInputError:
        raise GoJsonError("unexpected end of JSON input") from None
    rest = skip_space(text, end)
    if rest < len(text):
        raise _invalid_character(text[rest], "after top-level value")
    return text[start:end]


def kind_of(raw: bytes) -> str:
    """The name of a value's kind in Go's error messages."""
    char = raw[:1]
    if char == b'"':
        return "string"
    if char == b"{":
        return "object"
    if char == b"[":
        return "array"
    return "bool" if char in (b"t", b"f") else "number"


def mismatch(raw: bytes, go_type: str, *, with_number: bool = False) -> GoJsonError:
    """Return Go's error for a value that does not fit `go_type`. `with_number` also shows a number's digits."""
    kind = kind_of(raw)
    if kind == "number" and with_number:
        kind = f"number {raw.decode()}"
    return GoJsonError(f"json: cannot unmarshal {kind} into Go value of type {go_type}")


def object_fields(text: bytes, at: int, ends: Ends) -> dict[str, Span]:
    """The fields of the value at `at`, which was scanned. Raises GoJsonError when it is not an object."""
    if text[at] != ord("{"):
        raise mismatch(text[at : at + 1], "map[string]json.RawMessage")
    fields: dict[str, Span] = {}
    pos = skip_space(text, at + 1)
    while text[pos] != ord("}"):
        start, end = scan(text, pos)
        name = text_of(text[start:end])
        pos = skip_space(text, end) + 1  # the colon
        fields[name] = start, end = scan(text, pos, ends)
        pos = skip_space(text, end)
        if text[pos] == ord(","):
            pos = skip_space(text, pos + 1)
    return fields


def array_items(text: bytes, at: int, ends: Ends) -> list[Span]:
    """The items of the value at `at`, which was scanned. Raises GoJsonError when it is not an array."""
    if text[at] != ord("["):
        raise mismatch(text[at : at + 1], "[]json.RawMessage")
    items: list[Span] = []
    pos = skip_space(text, at + 1)
    while text[pos] != ord("]"):
        start, end = scan(text, pos, ends)
        items.append((start, end))
        pos = skip_space(text, end)
        if text[pos] == ord(","):
            pos = skip_space(text, pos + 1)
    return items


def text_of(raw: bytes) -> str:
    """The text of a scanned string. As in Go, invalid UTF-8 and half surrogate pairs become U+FFFD."""
    text: str = json.loads(raw.decode("utf-8", "replace"), strict=False)
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
