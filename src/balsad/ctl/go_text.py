"""Quoted strings as Go reads and writes them.

etcdctl's messages are an interface, and Go's strconv and go-humanize produce many of them. Strings carry bytes that are
not valid UTF-8 as lone surrogates, as Python's "surrogateescape" does.
"""

from __future__ import annotations

from balsad.base.go.quote import quote_go

_HEX_ESCAPE_DIGITS = {"x": 2, "u": 4, "U": 8}


def text_of(data: bytes) -> str:
    """Bytes as a string from which `bytes_of` restores them."""
    return data.decode("utf-8", "surrogateescape")


def bytes_of(text: str) -> bytes:
    """The bytes of a string made by `text_of`."""
    return text.encode("utf-8", "surrogateescape")


def back_quote(text: str) -> str:
    """A string as %#q writes it: in back quotes where that is possible."""
    if "`" in text or any((ord(char) < 32 and char != "\t") or ord(char) == 127 for char in text):
        return quote_go(text)
    return f"`{text}`"


def unquote(text: str) -> str:
    """The string of a Go literal in double or back quotes. Raises ValueError."""
    if len(text) >= 2 and text[0] == text[-1] == "`" and "`" not in text[1:-1]:
        return text[1:-1].replace("\r", "")
    if len(text) < 2 or text[0] != '"' or text[-1] != '"':
        raise ValueError("invalid syntax")
    out = bytearray()
    pos, end = 1, len(text) - 1
    simple = {"a": 7, "b": 8, "f": 12, "n": 10, "r": 13, "t": 9, "v": 11, "\\": 92, '"': 34}
    while pos < end:
        char = text[pos]
        pos += 1
        if char in '"\n':
            raise ValueError("invalid syntax")
        if char != "\\":
            out += bytes_of(char)
            continue
        if pos >= end:
            raise ValueError("invalid syntax")
        kind = text[pos]
        pos += 1
        if kind in simple:
            out.append(simple[kind])
            continue
        if kind in _HEX_ESCAPE_DIGITS:
            size, base, alphabet = _HEX_ESCAPE_DIGITS[kind], 16, "0123456789abcdefABCDEF"
        else:
            pos -= 1  # An octal escape has no letter: `kind` is the first of its three digits.
            size, base, alphabet = 3, 8, "01234567"
        digits = text[pos : pos + size]
        pos += size
        if pos > end or any(digit not in alphabet for digit in digits):
            raise ValueError("invalid syntax")
        number = int(digits, base)
        if kind in ("u", "U"):
            is_surrogate = 0xD800 <= number <= 0xDFFF
            if number > 0x10FFFF or is_surrogate:
                raise ValueError("invalid syntax")
            out += chr(number).encode()
        elif number > 255:
            raise ValueError("invalid syntax")
        else:
            out.append(number)
    return text_of(bytes(out))
