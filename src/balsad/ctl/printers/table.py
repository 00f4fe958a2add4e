"""Tables with borders of +, - and |, or of lines. Source: etcdctl printer_table.go, olekukonko/tablewriter."""

from __future__ import annotations

from typing import ClassVar, Final

from balsad.base.text_width import text_width
from balsad.ctl.printers.base import Health
from balsad.ctl.printers.rows import Rows, RowsPrinter, health_rows

_WRAP_WIDTH: Final = 30
_TOO_LONG_PENALTY: Final = 100_000


def boxed_table_text(header: list[str], rows: list[list[str]]) -> str:
    """The table of etcdctl 3.7: it has box-drawing characters, and no cell is wrapped."""
    titles = [title.replace("_", " ").strip().upper() for title in header]
    widths = [max(text_width(line[column]) for line in (titles, *rows)) for column in range(len(header))]

    def rule(left: str, middle: str, right: str) -> str:
        return left + middle.join("\u2500" * (width + 2) for width in widths) + right

    def line(cells: list[str], side: str) -> str:
        padded = [_padded(cell, side, width) for cell, width in zip(cells, widths, strict=True)]
        return "\u2502 " + " \u2502 ".join(padded) + " \u2502"

    head = [rule("\u250c", "\u252c", "\u2510"), line(titles, "^"), rule("\u251c", "\u253c", "\u2524")]
    return "\n".join([*head, *(line(row, ">") for row in rows), rule("\u2514", "\u2534", "\u2518")])


def table_text(header: list[str], rows: list[list[str]]) -> str:
    """The table: header centred and in upper case, cells to the right, long cells wrapped at spaces."""
    titles = [title.replace("_", " ").strip().upper() for title in header]
    heads = [_wrap(title) for title in titles]
    cells = [[_wrap(cell) for cell in row] for row in rows]
    widths = [
        max(
            *(_wrapped_width(text) for text in (titles[column], *(row[column] for row in rows))),
            *(text_width(line) for lines in (heads[column], *(row[column] for row in cells)) for line in lines),
        )
        for column in range(len(header))
    ]
    border = "+" + "+".join("-" * (width + 2) for width in widths) + "+"
    out = [border]
    out += _lines(heads, "^", widths)
    out.append(border)
    for row in cells:
        out += _lines(row, ">", widths)
    out.append(border)
    return "\n".join(out)


def _lines(cells: list[list[str]], side: str, widths: list[int]) -> list[str]:
    height = max(len(lines) for lines in cells)
    padded = [lines + ["  "] * (height - len(lines)) for lines in cells]
    return [
        "| " + " | ".join(_padded(cell, side, width) for cell, width in zip(line, widths, strict=True)) + " |"
        for line in zip(*padded, strict=True)
    ]


def _padded(text: str, side: str, width: int) -> str:
    """Pad the text to `width` terminal columns. `side` is an alignment of `format`: "^" centres, ">" aligns right."""
    return f"{text:{side}{width - text_width(text) + len(text)}}"


def _wrapped_width(text: str) -> int:
    """The smallest width of a cell whose lines may be wrapped."""
    return min(max(text_width(line) for line in text.split("\n")), _WRAP_WIDTH)


def _wrap(text: str) -> list[str]:
    """Lines of about equal length, none over the width unless a word is."""
    text = " ".join(text.split("\n"))
    words = text.split(" ")
    limit = max(_wrapped_width(text), *(len(word) for word in words))
    count = len(words)
    # For a line that begins at word `i`: `breaks[i]` is the word that begins the next line, and `costs[i]` is the sum
    # of the squared gaps at the ends of all lines from there on. The last line costs nothing.
    costs = [0] * (count + 1)
    breaks = [count] * count
    for begin in range(count - 1, -1, -1):
        if len(" ".join(words[begin:])) <= limit:
            continue
        costs[begin] = 1 << 31
        for end in range(begin + 1, count):
            length = len(" ".join(words[begin:end]))
            cost = (limit - length) ** 2 + costs[end] + (_TOO_LONG_PENALTY if length > limit else 0)
            if cost < costs[begin]:
                costs[begin], breaks[begin] = cost, end
    lines = []
    begin = 0
    while begin < count:
        lines.append(" ".join(words[begin : breaks[begin]]))
        begin = breaks[begin]
    return lines


class TablePrinter(RowsPrinter):
    name: ClassVar[str] = "table"

    def rows(self, rows: Rows) -> None:
        draw = boxed_table_text if self.layout.minor >= 7 else table_text
        self.console.print(draw(*rows))

    def endpoint_health(self, healths: list[Health]) -> None:
        self.rows(health_rows(healths))
