"""Rows in columns, for terminals: a Chinese character is two cells wide."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise

from balsad.base.text_width import text_width

_GAP = "   "
_CELLS_MIN = 40
_CELLS_MAX = 120
_WORD = re.compile(r" *(?:（?[\u4e00-\u9fff]|[^ \u4e00-\u9fff][!-~]*(?: %[!-~]*)?)[，。；：、）]*")
"""What a line break must not split: a word or one Chinese character, with its punctuation."""


def width(text: str) -> int:
    """The columns of text that may have colours."""
    if "\x1b" in text:
        text = re.sub(r"\x1b\[\d+m", "", text)
    return text_width(text)


def columns(rows: Sequence[Sequence[str]], gap: str = _GAP) -> list[str]:
    return list(column_lines(rows, gap))


def column_lines(rows: Sequence[Sequence[str]], gap: str = _GAP) -> Iterator[str]:
    """`columns`, a line at a time: a listing may have millions."""
    widths = _widths(rows)
    return (gap.join(_fill(cell, size) for cell, size in zip(row, widths, strict=False)).rstrip() for row in rows)


def boxed(header: Sequence[str], rows: Sequence[Sequence[str]]) -> list[str]:
    """The same with a header and lines around, as `etcdctl -w table` draws them."""
    widths = _widths([header, *rows])
    line = "+" + "+".join("-" * (size + 2) for size in widths) + "+"
    drawn = [
        "| " + " | ".join(_fill(cell, size) for cell, size in zip(row, widths, strict=False)) + " |" for row in rows
    ]
    head = "| " + " | ".join(_fill(cell.upper(), size) for cell, size in zip(header, widths, strict=True)) + " |"
    return [line, head, line, *drawn, line]


def _widths(rows: Sequence[Sequence[str]]) -> list[int]:
    count = max((len(row) for row in rows), default=0)
    return [max((width(row[at]) for row in rows if at < len(row)), default=0) for at in range(count)]


def _fill(text: str, size: int) -> str:
    return text + " " * (size - width(text))


def terminal_width() -> int:
    """COLUMNS, or the width of the terminal, or 80."""
    import shutil

    return min(max(shutil.get_terminal_size().columns, _CELLS_MIN), _CELLS_MAX)


def wrap(text: str, cells: int, whole: re.Pattern[str] | None = None) -> list[str]:
    """Break text into lines at spaces and between Chinese characters, but not before Chinese punctuation.

    A match of `whole` is not broken.
    """
    lines = []
    for paragraph in text.split("\n"):
        spans = [match.span() for match in whole.finditer(paragraph)] if whole else []
        breaks = [word.start() for word in _WORD.finditer(paragraph)]
        breaks = [at for at in breaks if not any(start < at < end for start, end in spans)]
        line = ""
        for start, end in pairwise([*breaks, len(paragraph.rstrip(" "))]):
            word = paragraph[start:end]
            if line and width(line + word) > cells:
                lines.append(line)
                line = word.lstrip()
            else:
                line += word
        lines.append(line)
    return lines
