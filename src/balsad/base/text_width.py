"""The number of columns that text takes on a terminal."""

from __future__ import annotations


def text_width(text: str) -> int:
    """A Chinese character takes two columns, and a combining mark none."""
    if text.isascii():
        return len(text)
    from wcwidth import wcwidth  # Importing it takes longer than most commands.

    return sum(max(wcwidth(char), 0) for char in text)
