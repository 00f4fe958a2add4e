"""The interactive screen of `balsadm top`: what fits a terminal, and what the keys do. It performs no I/O.

From the top, the screen has the summary (the causes of slowness), the heading, the tables, and a status line. Each
table takes one line for its column titles, and at least one row. A `View` supplies all of these for one sample. *Cells*
are the columns of the terminal.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from balsad.balsadm.cli.diagnosis.top_view import Line, Table, View
from balsad.balsadm.output.columns import width
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.texts import Texts

_SCROLL: Final = {"up": -1, "k": -1, "down": 1, "j": 1, "page-up": -10, "page-down": 10, " ": 10}
_SCROLL_TO_END: Final = {"home": -1_000_000, "end": 1_000_000}
_SORT: Final = {">": 1, "s": 1, "right": 1, "<": -1, "left": -1}
_HELP: Final = "help"


class Screen:
    """Tables share the lines that the summary leaves. The selected one can be scrolled, sorted and enlarged."""

    def __init__(self, texts: Texts) -> None:
        self.is_closed = False
        self._texts = texts
        self._names: list[str] = []  # of the tables that were last rendered
        self._selected = "member"
        self._shows_help = False
        self._is_enlarged = False
        # By the name of a table, or _HELP: the first visible row, and the net number of presses of the sort keys.
        # `press` does not limit them; `_offset` and `_table` do.
        self._offsets: dict[str, int] = defaultdict(int)
        self._sort_steps: dict[str, int] = defaultdict(int)

    def press(self, key: str) -> None:
        """Apply a key. Scrolling acts on the help if that is shown, and otherwise on the selected table."""
        target = _HELP if self._shows_help else self._selected
        if key in ("q", "Q"):
            self.is_closed = True
        elif key in ("?", "h") or (key == "escape" and self._shows_help):
            self._shows_help = not self._shows_help
        elif key == "tab" and self._selected in self._names:
            self._selected = self._names[(self._names.index(self._selected) + 1) % len(self._names)]
        elif key in ("enter", "escape"):
            self._is_enlarged = key == "enter" and not self._is_enlarged
        elif key in _SORT:
            self._sort_steps[target] += _SORT[key]
            self._offsets[target] = 0
        elif step := _SCROLL.get(key) or _SCROLL_TO_END.get(key):
            self._offsets[target] += step

    def render(self, view: View | None, cells: int, height: int) -> list[Line]:
        """At most `height` lines of at most `cells` cells. Without a view, the first sample is still awaited."""
        if view is None:
            lines, status = [Line(self._texts("top.measuring"))], self._texts("top.keys")
        elif self._shows_help:
            lines, status = self._help(view, height - 1)
        else:
            lines = self._overview(view, height - 1)
            status = self._texts("top.keys-and-notes" if view.notes() else "top.keys")
        # Pad with empty lines, so that the status is on the last line.
        lines = [*lines, *[Line()] * height][: height - 1] + [Line(status, Color.FAINT)]
        return [Line(_cut(line.text, cells), line.color) for line in lines]

    def _help(self, view: View, height: int) -> tuple[list[Line], str]:
        """Return the visible part of the notes and the help, and the status line for it."""
        lines = [*view.notes(), Line(), *view.help()] if view.notes() else view.help()
        first = self._offset(_HELP, len(lines), height)
        shown = self._range(first, height, len(lines))
        return lines[first : first + height], f"{self._texts('top.keys-help')}  {shown}"

    def _overview(self, view: View, height: int) -> list[Line]:
        """Return the summary, the heading and all tables; or the heading and the enlarged table."""
        tables = view.tables()
        self._names = [table.name for table in tables]
        if self._selected not in self._names:
            self._selected = self._names[0]
        if self._is_enlarged:
            lines, tables = view.heading(), [tables[self._names.index(self._selected)]]
        else:
            # The summary is cut, and marked with dots, so that each table has two lines: its titles and one row.
            summary, heading = view.summary(), view.heading()
            summary_rows = max(1, height - len(heading) - 2 * len(tables))
            lines = [*summary[:summary_rows], *heading]
            if len(summary) > summary_rows:
                lines[summary_rows - 1] = Line(lines[summary_rows - 1].text + " ...", lines[summary_rows - 1].color)
        counts = _share_rows(tables, height - len(lines) - len(tables))
        for table, count in zip(tables, counts, strict=True):
            lines += self._table(view, table, count)
        return lines

    def _table(self, view: View, table: Table, count: int) -> list[Line]:
        """Format `count` rows of a table, in its present order and from its scroll position."""
        # The sort keys cycle through the view's own order (step 0), the columns 1, 2, ..., and last column 0, the name.
        step = self._sort_steps[table.name] % (len(table.columns) + 1)
        column = step % len(table.columns) if step else None
        rows = table.rows if column is None else table.sorted_by(column)
        first = self._offset(table.name, len(rows), count)
        mark = "> " if table.name == self._selected else "  "
        shown = self._range(first, count, len(rows))
        return view.format(table, rows[first : first + count], mark=mark, title_suffix=shown, sorted_column=column)

    def _offset(self, name: str, total: int, count: int) -> int:
        """Limit a scroll position so that `count` of `total` rows fill the view, and return it."""
        self._offsets[name] = max(0, min(self._offsets[name], total - count))
        return self._offsets[name]

    def _range(self, first: int, count: int, total: int) -> str:
        """Return the mark of a list that is cut, such as `[1-5/20]`; empty if all rows are shown."""
        return f"[{first + 1}-{first + count}/{total}]" if count < total else ""


def _share_rows(tables: list[Table], row_count: int) -> list[int]:
    """Divide `row_count` rows among the tables, and return the number for each.

    Each gets one. The first table, the members, then gets all that it needs. Each further row goes to the table with
    the fewest among those that have more to show.
    """
    counts = [1] * len(tables)
    counts[0] = max(1, min(len(tables[0].rows), row_count - len(tables) + 1))
    while sum(counts) < row_count and (
        short := [at for at, table in enumerate(tables) if counts[at] < len(table.rows)]
    ):
        counts[min(short, key=counts.__getitem__)] += 1
    return counts


def _cut(text: str, cells: int) -> str:
    """Shorten a text to this many cells, and mark the cut with `>`."""
    if width(text) <= cells:
        return text
    while width(text) >= cells and text:
        text = text[:-1]
    return text + ">"
