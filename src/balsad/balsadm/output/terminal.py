"""Text for a terminal: control characters are escaped, and colour is used only where it is wanted."""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import Final

# C0 and C1 controls, line separators, characters that reorder text, and bytes that were not UTF-8.
_UNSAFE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\udc80-\udcff]")


class Color(Enum):
    """The value is the parameter of the SGR escape sequence."""

    GOOD = "32"
    WARNING = "33"
    ERROR = "31"
    HEADING = "1"
    FAINT = "2"


class Colored(str):
    """A table cell that is coloured on a terminal. Everywhere else it is a plain string."""

    color: Color

    def __new__(cls, text: str, color: Color) -> Colored:
        cell = super().__new__(cls, text)
        cell.color = color
        return cell


def printable(text: str, keep: str = "\n\t") -> str:
    """Replace control characters, other than those in `keep`, with escapes such as `\\x1b`."""
    if text.isprintable():
        return text
    return _UNSAFE.sub(lambda match: match[0] if match[0] in keep else escape(match[0]), text)


def visible(text: str) -> str:
    """Escape every invisible character, so that two names that differ also look different."""
    return text if text.isprintable() else "".join(char if char.isprintable() else escape(char) for char in text)


def escape(char: str) -> str:
    """Write a character as Python does. Above ASCII, `\\xNN` is only for a byte that was not UTF-8."""
    code = ord(char)
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"
    if 0x80 <= code <= 0xFF:
        return f"\\u{code:04x}"
    return ascii(char)[1:-1]


def printable_json(text: str) -> str:
    """The same for encoded JSON, which keeps its meaning."""
    return _UNSAFE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def wants_color(is_terminal: bool, environ: Mapping[str, str]) -> bool:
    return is_terminal and not environ.get("NO_COLOR") and environ.get("TERM") != "dumb"


def paint(text: str, color: Color | None) -> str:
    return f"\x1b[{color.value}m{text}\x1b[0m" if color and text else text
