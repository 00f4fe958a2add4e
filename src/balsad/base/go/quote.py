"""Text in quotes as Go's %q writes it, for messages that must read like etcd's."""

from __future__ import annotations

from typing import Final

_ESCAPES: Final = {
    "\\": "\\\\",
    '"': '\\"',
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
}
_CACHED_MAX: Final = 1 << 14


class _Escapes(dict[int, str]):
    """A table for `str.translate`, which learns each character when it first occurs."""

    def __missing__(self, code: int) -> str:
        text = _escape(chr(code))
        if len(self) < _CACHED_MAX:
            self[code] = text
        return text


_TABLE: Final = _Escapes()


def quote_go(text: str) -> str:
    """`text` as Go's %q writes it."""
    return f'"{text.translate(_TABLE)}"'


def _escape(char: str) -> str:
    code = ord(char)
    if char in _ESCAPES:
        return _ESCAPES[char]
    if 0xDC80 <= code <= 0xDCFF:  # a byte that is not valid UTF-8, as os.fsdecode keeps it
        return f"\\x{code - 0xDC00:02x}"
    if char.isprintable():
        return char
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"
