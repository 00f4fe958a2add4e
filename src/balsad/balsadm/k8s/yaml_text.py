"""YAML as `kubectl get -o yaml` writes it: the same order, the same quotes.

PyYAML's emitter and Go's descend from the same C library. What differs is which strings need quotes because they look
like something else, which quotes those get, and the order of keys.
"""

from __future__ import annotations

import re
from decimal import Decimal
from functools import cmp_to_key
from typing import Any, Final

import yaml

_STRING: Final = "tag:yaml.org,2002:str"
_MAP: Final = "tag:yaml.org,2002:map"
_LIST: Final = "tag:yaml.org,2002:seq"
_WIDTH: Final = 80

_WORDS: Final = frozenset(
    form
    for word in ("y", "yes", "true", "on", "n", "no", "false", "off", "null")
    for form in (word, word.capitalize(), word.upper())
) | {"", "~", *(sign + form for sign in ("", "+", "-") for form in (".inf", ".Inf", ".INF")), ".nan", ".NaN", ".NAN"}
"""Without quotes, YAML would read these as booleans, null or floats."""
_NUMBER: Final = re.compile(
    r"[-+]?(0[xX][0-9a-fA-F_]+|0[bB][01_]+|0[oO]?[0-7_]+|[1-9][0-9_]*|0"
    r"|(\.[0-9_]+|[0-9][0-9_]*(\.[0-9_]*)?)([eE][-+]?[0-9]+)?"
    r"|[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?)"
)
_TIME: Final = re.compile(
    r"\d{4}-\d{1,2}-\d{1,2}([Tt]\d{1,2}:\d{1,2}:\d{1,2}(\.\d+)?(Z|[-+]\d\d:\d\d)| \d{1,2}:\d{1,2}:\d{1,2}(\.\d+)?)?"
)

_UNSEEN: Final = "\u2028\u2029\ufeff"
"""Escaped though they are among the printable ones."""


def to_yaml(value: Any) -> str:
    """A plain value as YAML, with a newline at its end."""
    return str(yaml.serialize(_node(value), Dumper=_Dumper, width=_WIDTH, allow_unicode=True))


class _Dumper(yaml.SafeDumper):
    """A dumper that does not choose quotes itself."""

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        return _STRING if kind is yaml.ScalarNode else super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]

    def write_double_quoted(self, text: str, split: bool = True) -> None:
        """PyYAML breaks a long line anywhere, with a backslash at its end; Go's emitter only at a space."""
        self.write_indicator('"', True)
        for at, char in enumerate(text):
            is_inner_space = char == " " and 0 < at < len(text) - 1 and text[at - 1] != " "
            if split and is_inner_space and self.column > self.best_width:
                self.write_indent()
                self._put("\\" if text[at + 1] == " " else "")
            else:
                self._put(_escaped(char))
        self.write_indicator('"', False)

    def _put(self, text: str) -> None:
        self.column += len(text)
        self.stream.write(text)


def _escaped(char: str) -> str:
    """A character between double quotes."""
    if char in '"\\':
        return "\\" + char
    if " " <= char <= "~" or ("\xa0" <= char <= "\ufffd" and char not in _UNSEEN):
        return char
    if char in yaml.emitter.Emitter.ESCAPE_REPLACEMENTS:
        return "\\" + yaml.emitter.Emitter.ESCAPE_REPLACEMENTS[char]
    code = ord(char)
    if code <= 0xFF:
        return f"\\x{code:02X}"
    return f"\\u{code:04X}" if code <= 0xFFFF else f"\\U{code:08X}"


def _node(value: Any) -> yaml.Node:
    """Convert a plain value to PyYAML's nodes, with Go's order of keys and choice of quotes."""
    if isinstance(value, dict):
        keys = sorted(value, key=cmp_to_key(_compare))
        return yaml.MappingNode(_MAP, [(_node(key), _node(value[key])) for key in keys], flow_style=False)
    if isinstance(value, list):
        return yaml.SequenceNode(_LIST, [_node(item) for item in value], flow_style=False)
    if isinstance(value, str):
        return yaml.ScalarNode(_STRING, value, style=_style(value))
    return yaml.ScalarNode(_STRING, _scalar(value))


def _scalar(value: float | bool | None) -> str:
    """Format null, a boolean or a number as Go does: with an exponent only for a very small or large fraction."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int) or value == int(value):
        return str(int(value))
    _, digits, exponent = Decimal(repr(value)).as_tuple()
    assert isinstance(exponent, int), "JSON has no infinities"
    power = len(digits) + exponent - 1
    if -4 <= power < 6:
        return repr(value) if power > -4 else f"{value:.{-exponent}f}"
    rest = "".join(map(str, digits[1:]))
    return f"{'-' if value < 0 else ''}{digits[0]}{'.' + rest if rest else ''}e{power:+03d}"


def _style(text: str) -> str | None:
    """Return PyYAML's style for a string: `"` for double quotes, `|` for a block, or None to leave it the choice."""
    if not text.isascii() and max(text) > "\uffff":
        # Go writes those as escapes, such as emoji.
        return '"'
    if "\n" in text:
        return "|"
    looks_else = text in _WORDS or _NUMBER.fullmatch(text) or _TIME.fullmatch(text)
    return '"' if looks_else else None


def _compare(key: str, other: str) -> int:
    """The order of keys as in Go's YAML: letters after other characters, digits by their number."""
    at = next((at for at, (a, b) in enumerate(zip(key, other, strict=False)) if a != b), -1)
    if at < 0:
        return len(key) - len(other)
    a, b = key[at], other[at]
    if a.isalpha() and b.isalpha():
        return ord(a) - ord(b)
    if a.isalpha() or b.isalpha():
        return 1 if a.isalpha() else -1
    digits, others = _digits(key, at), _digits(other, at)
    # Within a number that began before, the longer rest is the larger one, also if it begins with a 0.
    begun = "1" if "0" in (a, b) and re.search(r"[1-9]\d*$", key[:at]) else ""
    number, another = int(begun + digits or "0"), int(begun + others or "0")
    if number != another:
        return 1 if number > another else -1
    return len(digits) - len(others) or ord(a) - ord(b)


def _digits(text: str, at: int) -> str:
    """Return the run of digits that begins at an offset; empty if there is none."""
    match = re.compile(r"\d*").match(text, at)
    return "" if match is None else match[0]
