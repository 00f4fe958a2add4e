"""The generated parts of the performance page and the READMEs, between `<!-- bench: NAME -->` and `<!-- end -->`."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final

from bench.harness.contenders import ROOT
from bench.reports.published import Headline

PAGE: Final = "docs/PERFORMANCE.md"
READMES: Final = ("README.md", "README.zh.md")
_TIE: Final = ("tie", "持平")
_NOISE_MIN: Final = 0.8
_NOISE_MAX: Final = 1.15
"""The range of a program's ratio to itself. A ratio within it names no winner."""
_END: Final = "<!-- end -->"

Row = dict[str, Any]
"""One line of a results file."""


class RunError(Exception):
    """The results cannot be published."""


def markdown_table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join([_markdown_row(heading), "|---" * len(heading) + "|", *map(_markdown_row, rows)])


def _markdown_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def with_range(median: float, samples: Sequence[float], text: Callable[[float], str], unit: str = "") -> str:
    """`27 (26-29)`, or only the median if the samples do not differ."""
    low, high = text(min(samples, default=median)), text(max(samples, default=median))
    return text(median) + unit + ("" if low == high else f" ({low}–{high})")


def is_tie(median: float) -> bool:
    """Whether the median is within the noise, as it is printed. One lucky run of the slower side makes no tie."""
    return _NOISE_MIN <= round(median, 2) <= _NOISE_MAX


def format_ratio(median: float, ratios: Sequence[float]) -> str:
    return with_range(median, ratios, "{:.2f}".format, "x") + (", tie" if is_tie(median) else "")


class Documents:
    """The files' texts by path. Nothing reaches the disk before `save`."""

    def __init__(self) -> None:
        self.texts = {path: (ROOT / path).read_text() for path in (PAGE, *READMES)}

    def _span(self, name: str, path: str) -> tuple[int, int]:
        marker = f"<!-- bench: {name} -->"
        start = self.texts[path].index(marker) + len(marker)
        return start, self.texts[path].index(_END, start)

    def part(self, name: str, path: str = PAGE) -> str:
        start, end = self._span(name, path)
        return self.texts[path][start:end].strip()

    def set_part(self, name: str, text: str, path: str = PAGE) -> None:
        start, end = self._span(name, path)
        self.texts[path] = f"{self.texts[path][:start]}\n\n{text}\n\n{self.texts[path][end:]}"

    def set_row(self, name: str, cells: Sequence[str], path: str = PAGE) -> None:
        """Replace the row of a table that has the same first cell, or append one."""
        rows = {line.split("|")[1].strip(): line for line in self.part(name, path).splitlines()}
        rows[cells[0]] = _markdown_row(cells)
        self.set_part(name, "\n".join(rows.values()), path)

    def set_source(self, table: str, conditions: Row, runs: str) -> None:
        """Record where a table of the server's figures comes from."""
        version = str(conditions["version"])
        self.set_row("sources", [table, runs, version, conditions["interpreter"]])

    def set_headline(self, table: str, headline: Headline, cells: Sequence[str], median: float) -> None:
        """Set a row of both READMEs. The median ratio determines its last cell, which names the winner."""
        winner = headline.winner_below_1 if median < 1 else headline.winner_above_1
        if is_tie(median):
            winner = _TIE
        for path, label, name in zip(READMES, headline.label, winner, strict=True):
            self.set_row(table, [label, *cells, name], path)

    def save(self) -> None:
        for path, text in self.texts.items():
            if text != (ROOT / path).read_text():
                (ROOT / path).write_text(text)
                print(f"wrote {path}")


def publish(program: str, arguments: Sequence[str], render: Callable[[list[Row]], Documents]) -> int:
    """Write the results file that `arguments` names into the documents. Returns the exit status."""
    if len(arguments) != 1:
        print(f"usage: python -m {program} RUN.ndjson", file=sys.stderr)
        return 2
    try:
        render([json.loads(line) for line in Path(arguments[0]).read_text().splitlines()]).save()
    except (RunError, OSError, json.JSONDecodeError) as error:
        print(f"{program}: {error}", file=sys.stderr)
        return 1
    except KeyError as error:
        print(f"{program}: {arguments[0]} lacks {error}, or is from another benchmark", file=sys.stderr)
        return 1
    return 0
