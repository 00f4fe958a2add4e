"""The TOML loader that every reader uses: tomllib, within limits of size, nesting and the number of values.

tomllib needs quadratic time and memory for the parts of a dotted key, so the text is measured before it is parsed.
The limits are in docs/reference/limits.md.
"""

from __future__ import annotations

import re
import tomllib
from typing import Any, Final

from balsad.base.small_files import NESTING_MAX, SETTINGS_BYTES_MAX, NestingError

VALUES_MAX: Final = 50_000
"""Values, arrays, inline tables and the parts of keys together."""
_INTEGER_BITS: Final = 64
_TOKEN: Final = re.compile(
    r"""
      (?P<line_end> (?: \#[^\n]*+ | \n ) (?: \#[^\n]*+ | \s )*+ )
    | (?P<value>                                    # a string needs no end here: tomllib reports that
          "{3} (?: [^"\\] | \\. | "(?!"") )*+ "{0,5}
        | '{3} (?: [^'] | '(?!'') )*+ '{0,5}
        | " (?: [^"\\\n] | \\. )*+ "?
        | ' [^'\n]*+ '?
        | [\w:+-]++
      )
    | (?P<open> [\[{] )
    | (?P<close> [\]}] )
    | (?P<dot> \. )
    | (?P<separator> [,=]++ )
    """,
    re.VERBOSE | re.DOTALL,
)


def load_toml(text: str) -> dict[str, Any]:
    """The data of a document. Raises ValueError if it is invalid or exceeds a limit."""
    if len(text.encode(errors="replace")) > SETTINGS_BYTES_MAX:
        raise ValueError(f"the file is larger than the limit of {SETTINGS_BYTES_MAX:,} bytes")
    _measure(text)
    document = tomllib.loads(text)
    _check_value(document, 1)
    return document


def _measure(text: str) -> None:
    """Refuse a text with too many values, or whose brackets and dots alone exceed the nesting limit."""
    values = brackets = dots = header_dots = 0
    is_line_start, is_header = True, False
    for token in _TOKEN.finditer(text):
        kind = token.lastgroup
        if is_line_start and not brackets and token[0] == "[":
            is_header, header_dots = True, 0
        is_line_start = kind == "line_end"

        if kind == "dot":
            dots += 1
        elif kind != "value":
            if is_header and dots:
                header_dots = dots
            dots = 0
        if kind == "open":
            brackets += 1
        elif kind == "close":
            brackets = max(0, brackets - 1)
            is_header = False

        values += kind in ("value", "open")
        if values > VALUES_MAX:
            raise ValueError(f"more than {VALUES_MAX:,} keys and values")
        if header_dots + brackets + dots > NESTING_MAX:
            raise NestingError


def _check_value(value: object, level: int) -> None:
    """Apply the exact nesting limit, and TOML's range of integers, which tomllib does not check."""
    if isinstance(value, dict | list):
        if level > NESTING_MAX:
            raise NestingError
        for item in value.values() if isinstance(value, dict) else value:
            _check_value(item, level + 1)
    elif isinstance(value, int) and value.bit_length() > _INTEGER_BITS:
        raise ValueError(f"an integer has more than {_INTEGER_BITS} bits")
