"""DER, as needed for certificates and revocation lists: tag, length, content."""

from __future__ import annotations

from typing import Final

BIT_STRING: Final = 0x03
BOOLEAN: Final = 0x01
INTEGER: Final = 0x02
OCTET_STRING: Final = 0x04
SEQUENCE: Final = 0x30


class DerError(ValueError):
    """The bytes are not valid DER."""


def element(data: bytes, at: int, end: int) -> tuple[int, int, int]:
    """The tag of an element, and the start and end of its content. Raises: DerError."""
    if at + 2 > end:
        raise DerError("cut off")
    tag, length, at = data[at], data[at + 1], at + 2
    if length & 0x80:
        size = length & 0x7F
        if not 0 < size <= 4 or at + size > end:
            raise DerError("a length that cannot be")
        length = int.from_bytes(data[at : at + size], "big")
        at += size
    if at + length > end:
        raise DerError("cut off")
    return tag, at, at + length


def enter(data: bytes, at: int, end: int, tag: int = SEQUENCE) -> tuple[int, int]:
    """Start and end of the content of an element with this tag. Raises: DerError."""
    actual_tag, start, after = element(data, at, end)
    if actual_tag != tag:
        raise DerError(f"tag {actual_tag:#x} in place of {tag:#x}")
    return start, after


def integer(data: bytes, start: int, after: int) -> int:
    return int.from_bytes(data[start:after], "big", signed=True)


def content(data: bytes) -> bytes:
    """The content of the first element. Raises: DerError."""
    _, start, after = element(data, 0, len(data))
    return data[start:after]


def children(data: bytes) -> list[tuple[int, bytes]]:
    """The tag and content of each element in the content of a sequence or set. Raises: DerError."""
    elements = []
    at = 0
    while at < len(data):
        tag, start, at = element(data, at, len(data))
        elements.append((tag, data[start:at]))
    return elements


def encode(tag: int, value: bytes) -> bytes:
    """An element with this content."""
    if len(value) < 0x80:
        return bytes([tag, len(value)]) + value
    length = len(value).to_bytes(4).lstrip(b"\0")
    return bytes([tag, 0x80 | len(length)]) + length + value
