"""The interactive screen of `balsadm top`: what fits a terminal, and what the keys do. It performs no I/O."""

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
        self._names: list[str] = []
        self._selected = "member"
        self._shows_help = False
        self._is_enlarged = False
        self._offsets: dict[str, int] = defaultdict(int)
        self._sort_steps: dict[str, int] = defaultdict(int)

    def press(self, key: str) -> None:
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
        lines = [*lines, *[Line()] * height][: height - 1] + [Line(status, Color.FAINT)]
        return [Line(_cut(line.text, cells), line.color) for line in lines]

    def _help(self, view: View, height: int) -> tuple[list[Line], str]:
        lines = [*view.notes(), Line(), *view.help()] if view.notes() else view.help()
        first = self._offset(_HELP, len(lines), height)
        shown = self._range(first, height, len(lines))
        return lines[first : first + height], f"{self._texts('top.keys-help')}  {shown}"

    def _overview(self, view: View, height: int) -> list[Line]:
        tables = view.tables()
        self._names = [table.name for table in tables]
        if self._selected not in self._names:
            self._selected = self._names[0]
        if self._is_enlarged:
            lines, tables = view.heading(), [tables[self._names.index(self._selected)]]
        else:
            # The summary yields to one row of each table.
            summary, heading = view.summary(), view.heading()
            row_count = max(1, height - len(heading) - 2 * len(tables))
            lines = [*summary[:row_count], *heading]
            if len(summary) > row_count:
                lines[row_count - 1] = Line(lines[row_count - 1].text + " ...", lines[row_count - 1].color)
        counts = _share_rows(tables, height - len(lines) - len(tables))
        for table, count in zip(tables, counts, strict=True):
            lines += self._table(view, table, count)
        return lines

    def _table(self, view: View, table: Table, count: int) -> list[Line]:
        # Step 0 is the view's own order, and step N sorts by the Nth column, with the name last.
        step = self._sort_steps[table.name] % (len(table.columns) + 1)
        column = step % len(table.columns) if step else None
        rows = table.rows if column is None else table.sorted_by(column)
        first = self._offset(table.name, len(rows), count)
        mark = "> " if table.name == self._selected else "  "
        shown = self._range(first, count, len(rows))
        return view.format(table, rows[first : first + count], mark=mark, title_suffix=shown, sorted_column=column)

    def _offset(self, name: str, total: int, count: int) -> int:
        self._offsets[name] = max(0, min(self._offsets[name], total - count))
        return self._offsets[name]

    def _range(self, first: int, count: int, total: int) -> str:
        """The mark of a list that is cut."""
        return f"[{first + 1}-{first + count}/{total}]" if count < total else ""


def _share_rows(tables: list[Table], row_count: int) -> list[int]:
    """One row each, then all rows of the first table, the members, then the others alternately."""
    counts = [1] * len(tables)
    counts[0] = max(1, min(len(tables[0].rows), row_count - len(tables) + 1))
    while sum(counts) < row_count and (
        short := [at for at, table in enumerate(tables) if counts[at] < len(table.rows)]
    ):
        counts[min(short, key=counts.__getitem__)] += 1
    return counts


def _cut(text: str, cells: int) -> str:
    if width(text) <= cells:
        return text
    while width(text) >= cells and text:
        text = text[:-1]
    return text + ">"
