"""Write results of `bench.run` into docs/PERFORMANCE.md and the READMEs: `python -m bench.page run.ndjson`.

Only the tables that have results in the file are replaced, each with its row in the page's list of sources. Nothing is
written if one of them is incomplete, or would mix commits or interpreters.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from bench.cells.kubernetes import WRITES_IN_FLIGHT
from bench.harness.contenders import COMPILED, ETCD, UNCOMPILED
from bench.reports import published
from bench.reports.documents import Documents, Row, RunError, format_ratio, markdown_table, publish, with_range
from bench.reports.figures import OTHERS
from bench.reports.published import Line

BUILDS: Final = (UNCOMPILED, COMPILED)
OTHERS_MAX: Final = 0.2
SECONDS_MIN: Final = 15
"""Shorter rounds of throughput do not repeat."""
KUBERNETES_FIGURES: Final = (
    ("CPU time of the members, s", "cpu_s"),
    (f"the leader's CPU time per write, with {WRITES_IN_FLIGHT} writes in flight, µs", "leader_cpu_us"),
    ("median of writes, ms", "write_p50_ms"),
    ("p99 of writes, ms", "write_p99_ms"),
    ("p99 of gets, ms", "get_p99_ms"),
    ("p99 from a revision read to its progress response, ms", "progress_p99_ms"),
    ("failed requests and fallbacks", "failed"),
    ("an API server's first list of everything, paged, s", "paged_list_s"),
    ("an API server's first list of everything, by RangeStream, s", "streamed_list_s"),
    ("peak anonymous memory of a member, MiB", "peak_anon_mib"),
)


class Run:
    """Results by cell. A cell that was repeated counts with its last result."""

    def __init__(self, rows: Iterable[Row]) -> None:
        self._cells: dict[str, dict[str, Row]] = {}
        for row in rows:
            self._cells.setdefault(f"{row['group']}: {row['cell']}", {})[row["form"]] = row

    def has(self, line: Line) -> bool:
        return line.cell in self._cells

    def results(self, line: Line) -> dict[str, Row]:
        """A cell's rows by build."""
        return self._cells[line.cell]

    def conditions(self, line: Line) -> Row:
        return _conditions(self.results(line))


class Comparison(NamedTuple):
    """A table row: one figure of one cell."""

    label: str
    rows_by_build: dict[str, Row]
    figure: str

    def result(self, build: str) -> Row:
        """Raises RunError."""
        try:
            result: Row = self.rows_by_build[build]["figures"][self.figure]
        except KeyError:
            raise RunError(f"the row {self.label!r} has no sample for the {build} build") from None
        return result

    def marked(self, build: str, text: str) -> str:
        """`text`, in bold if etcd has the better median."""
        result = self.result(build)
        lead = result["ours"] - result[ETCD] if result["ratio"] is None else result["ratio"] - 1
        is_etcd_ahead = lead < 0 if self.figure.endswith("per_s") else lead > 0
        return f"**{text}**" if is_etcd_ahead else text

    def value(self, build: str) -> str:
        result = self.result(build)
        return self.marked(build, with_range(result["ours"], result["ours_all"], _number))

    def etcd_value(self) -> str:
        result = self.result(COMPILED)
        return with_range(result[ETCD], result[f"{ETCD}_all"], _number)

    def ratio(self) -> str:
        """Of the compiled build. If etcd's figure is 0, both figures."""
        result = self.result(COMPILED)
        if result["ratio"] is None:
            return f"{self.value(COMPILED)} : {self.etcd_value()}"
        return self.marked(COMPILED, format_ratio(result["ratio"], result["ratios"]))


def _conditions(rows_by_build: dict[str, Row]) -> Row:
    conditions: Row = next(iter(rows_by_build.values()))["conditions"]
    return conditions


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 20 or value == int(value) else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


def _value_table(title: str, comparisons: Sequence[Comparison]) -> str:
    """A table has a column for the uncompiled build if that was measured, and otherwise one for the ratio."""
    if all(UNCOMPILED in row.rows_by_build for row in comparisons):
        rows = [[row.label, *map(row.value, BUILDS), row.etcd_value()] for row in comparisons]
        return markdown_table([title, "Uncompiled", "Compiled", ETCD], rows)
    rows = [[row.label, row.value(COMPILED), row.etcd_value(), row.ratio()] for row in comparisons]
    return markdown_table([title, "Compiled", ETCD, "Ratio"], rows)


def _kubernetes(run: Run) -> str:
    line = published.KUBERNETES
    size = run.conditions(line)["control_plane"]
    rows = [Comparison(label, run.results(line), figure) for label, figure in KUBERNETES_FIGURES]
    return (
        f"{size['pods']:,} pods of 10 kB, {size['nodes']:,} nodes and {size['kinds']} kinds;"
        f" {size['intervals'] * size['interval_s']:g} s at {size['rate']:g} writes per second;"
        f" compactions and full lists every {size['interval_s']:g} s.\n\n"
    ) + _value_table(line.label, rows)


def _require_long_rounds(run: Run, line: Line) -> None:
    if any(row["conditions"]["seconds"] < SECONDS_MIN for row in run.results(line).values()):
        raise RunError(f"{line.cell}: measure it with --seconds {SECONDS_MIN} or more")


def _puts(run: Run) -> str:
    _require_long_rounds(run, published.PUT)
    figures = (("puts per second", "per_s"), ("CPU time per put, µs", "cpu_us"), ("p99, ms", "p99_ms"))
    rows = [Comparison(label, run.results(published.PUT), figure) for label, figure in figures]
    cells = [[row.label, *map(row.value, BUILDS), row.etcd_value(), row.ratio()] for row in rows]
    return markdown_table(["One member, 100 clients", "Uncompiled", "Compiled", ETCD, "Ratio, compiled"], cells)


def _memory(run: Run) -> str:
    rows = [Comparison(published.MEMORY.label, run.results(published.MEMORY), "peak_anon_mib")]
    return _value_table("Peak anonymous memory under small writes, MiB", rows)


class Part(NamedTuple):
    """A table of the page, and the cell that it shows."""

    name: str
    line: Line
    table: Callable[[Run], str]


PARTS: Final = (
    Part("kubernetes", published.KUBERNETES, _kubernetes),
    Part("puts", published.PUT, _puts),
    Part("memory", published.MEMORY, _memory),
)


def _write_part(documents: Documents, run: Run, part: Part) -> None:
    rows = list(run.results(part.line).values())
    for condition in ("commit", "interpreter"):
        if len(values := {row["conditions"][condition] for row in rows}) > 1:
            raise RunError(f"the {part.name} results are from several {condition}s: {'; '.join(sorted(values))}")
    documents.set_part(part.name, part.table(run))
    runs = {len(result["ours_all"]) for row in rows for result in row["figures"].values()}
    documents.set_source(part.name.capitalize(), rows[0]["conditions"], " or ".join(map(str, sorted(runs))))
    for row in rows:
        if row[OTHERS] > OTHERS_MAX:
            cell = f"{row['group']}: {row['cell']} ({row['form']})"
            print(f"warning: other processes used {row[OTHERS]:.2f} cores during {cell}", file=sys.stderr)


def render(rows: Iterable[Row]) -> Documents:
    """Raises RunError."""
    run, documents = Run(rows), Documents()
    parts = [part for part in PARTS if run.has(part.line)]
    if not parts:
        raise RunError("the file has no published cell; `make bench ARGS='--published --list'` lists them")
    for part in parts:
        _write_part(documents, run, part)
    for (line, figure), headline in published.HEADLINES.items():
        if run.has(line):
            result = Comparison(line.label, run.results(line), figure).result(COMPILED)
            median, ratios = result["ratio"], result["ratios"]
            cell = with_range(median, ratios, ("{:.2f}" if median < 2 else "{:.1f}").format, "x")
            documents.set_headline("headlines", headline, [cell], median)
    return documents


if __name__ == "__main__":
    sys.exit(publish("bench.page", sys.argv[1:], render))
