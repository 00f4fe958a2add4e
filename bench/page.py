"""Write the results of one run into docs/PERFORMANCE.md, its chart and the READMEs: `python -m bench.page run.ndjson`.

The page marks each generated part with `<!-- bench: NAME -->` and `<!-- end -->`. Nothing is written unless all
published cells were measured on one commit and every row has a sample, so the page never mixes runs.
"""

from __future__ import annotations

import itertools
import json
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import published
from bench.chart import bar_chart
from bench.contenders import COMPILED, ETCD, ROOT, UNCOMPILED
from bench.figures import OTHERS
from bench.published import Line
from bench.stress import POD_BYTES

BUILDS: Final = (UNCOMPILED, COMPILED)
OTHERS_MAX: Final = 0.2
PAGE: Final = "docs/PERFORMANCE.md"
CHART: Final = "docs/images/throughput.svg"
READMES: Final = ("README.md", "README.zh.md")
KUBERNETES_FIGURES: Final = (
    ("CPU time of the members, s", "cpu_s"),
    ("median of writes, ms", "write_p50_ms"),
    ("p99 of writes, ms", "write_p99_ms"),
    ("p99 of gets, ms", "get_p99_ms"),
    ("p99 from a revision read to its progress response, ms", "progress_p99_ms"),
    ("failed requests and fallbacks", "failed"),
    ("an API server's first list of everything, paged, s", "paged_list_s"),
    ("an API server's first list of everything, by RangeStream, s", "streamed_list_s"),
    ("peak anonymous memory of a member, MiB", "peak_anon_mib"),
)
STRESS_FIGURES: Final = (
    ("completed updates per s", "puts_per_s"),
    ("p99 of updates before the defragmentation, ms", "p99_before_ms"),
    ("p99 of updates during the defragmentation, ms", "p99_during_ms"),
    ("p99 of single reads, ms", "probe_p99_ms"),
    ("defragmentation, s", "took_s"),
    ("failed requests, and lists overtaken by a compaction", "failed"),
    ("CPU time, s", "cpu_s"),
    ("peak anonymous memory, MiB", "peak_anon_mib"),
)
_PART: Final = re.compile(r"(<!-- bench: ([\w-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
_README_RATIOS: Final = re.compile(r"\| [\d.]+x \| [\d.]+x \|$", re.MULTILINE)
_README_VALUES: Final = re.compile(r"\| [\d,.]+ \| [\d,.]+ \|$", re.MULTILINE)

Row = dict[str, Any]
"""One line of `bench.run --json`."""


class RunError(Exception):
    """The results are not those of one complete run."""


class Run:
    """Results by cell. A cell that was repeated counts with its last result."""

    def __init__(self, lines: Iterable[str]) -> None:
        """Raises RunError."""
        self._cells: dict[tuple[str, int], dict[str, Row]] = {}
        for row in map(json.loads, lines):
            key = f"{row['group']}: {row['cell']}", row["conditions"]["pods"]
            self._cells.setdefault(key, {})[row["form"]] = row
        self.rows = [row for rows_by_build in self._cells.values() for row in rows_by_build.values()]
        if missing := published.CELLS - {cell for cell, _ in self._cells}:
            raise RunError("these cells were not measured:\n" + "\n".join(sorted(missing)))
        if len(commits := {row["conditions"]["commit"] for row in self.rows}) > 1:
            raise RunError(f"the results are from several commits: {', '.join(sorted(commits))}")

    def sizes(self, line: Line) -> list[dict[str, Row]]:
        """A cell's rows by build, for each number of pods that it was measured with."""
        return [rows_by_build for (cell, _), rows_by_build in sorted(self._cells.items()) if cell == line.cell]

    def results(self, line: Line) -> dict[str, Row]:
        return self.sizes(line)[0]

    def conditions(self, line: Line) -> Row:
        return _conditions(self.results(line))

    def ratios(self, line: Line, figure: str) -> list[float]:
        """balsad's figure divided by etcd's, for each build. Raises RunError."""
        rows_by_build = self.results(line)
        if rows_by_build.keys() != set(BUILDS):
            raise RunError(f"{line.cell}: both the compiled and the uncompiled build must be measured")
        return [rows_by_build[build]["figures"][figure]["ratio"] for build in BUILDS]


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

    def is_etcd_ahead(self, build: str) -> bool:
        result = self.result(build)
        lead: float = result["ours"] - result[ETCD] if result["ratio"] is None else result["ratio"] - 1
        return lead < 0 if self.figure.endswith("per_s") else lead > 0


class Table(NamedTuple):
    title: str
    comparisons: Sequence[Comparison]


def _conditions(rows_by_build: dict[str, Row]) -> Row:
    conditions: Row = next(iter(rows_by_build.values()))["conditions"]
    return conditions


def markdown_table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(cells)} |" for cells in (heading, *rows)]
    return "\n".join([lines[0], "|---" * len(heading) + "|", *lines[1:]])


def _ratio_table(run: Run, title: str, lines: Sequence[Line]) -> str:
    def cells(line: Line) -> list[str]:
        pairs = zip(run.ratios(line, "per_s"), run.ratios(line, "cpu_us"), strict=True)
        return [line.label, *(f"{throughput:.1f}x, {cpu:.2f}x" for throughput, cpu in pairs)]

    return markdown_table([title, "Uncompiled", "Compiled"], map(cells, lines))


def _value_table(table: Table) -> str:
    """A table has a column for the uncompiled build if that was measured, and otherwise one for the ratio."""
    has_both = all(UNCOMPILED in comparison.rows_by_build for comparison in table.comparisons)

    def cells(comparison: Comparison) -> list[str]:
        compiled = comparison.result(COMPILED)
        values = [_number(compiled["ours"]), _number(compiled[ETCD])]
        if has_both:
            return [comparison.label, _number(comparison.result(UNCOMPILED)["ours"]), *values]
        return [comparison.label, *values, "" if compiled["ratio"] is None else f"{compiled['ratio']:.2f}x"]

    columns = ["Uncompiled", "Compiled", ETCD] if has_both else ["Compiled", ETCD, "Ratio"]
    return markdown_table([table.title, *columns], map(cells, table.comparisons))


def _etcd_ahead(tables: Iterable[Table]) -> str:
    rows = []
    for title, comparisons in tables:
        for comparison in comparisons:
            for build in filter(comparison.is_etcd_ahead, comparison.rows_by_build):
                result = comparison.result(build)
                rows.append([f"{title}: {comparison.label}", build, _number(result["ours"]), _number(result[ETCD])])
    return (
        markdown_table(["Figure", "Build", "balsad", ETCD], rows)
        if rows
        else "etcd was ahead in no figure of this run."
    )


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 20 or value == int(value) else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


def _figure_table(title: str, rows_by_build: dict[str, Row], figures: Iterable[tuple[str, str]]) -> Table:
    return Table(title, [Comparison(label, rows_by_build, figure) for label, figure in figures])


def _describe_pods(rows_by_build: dict[str, Row]) -> str:
    pods = _conditions(rows_by_build)["pods"]
    return f"{pods:,} pods ({pods * POD_BYTES / 2**30:.1f} GiB)"


def _value_tables(run: Run) -> dict[str, list[Table]]:
    """The tables of absolute values, by the name of their part."""
    keys = f"{run.conditions(published.START)['keys']:,} keys"
    restarts = [
        Comparison(f"{_describe_pods(results)}, {cache} page cache, s", results, figure)
        for results in run.sizes(published.RESTART)
        for cache, figure in (("warm", "restart_s"), ("cold", "cold_restart_s"))
    ]
    latencies = [
        Comparison(f"p99 of {line.label}, ms", run.results(line), "p99_ms")
        for line in (published.PUT, published.NEW_CONNECTIONS)
    ]
    latencies.append(Comparison(published.FAILOVER.label, run.results(published.FAILOVER), "pause_s"))
    maintenance = [Comparison(line.label, run.results(line), "seconds") for line in published.MAINTENANCE]
    maintenance.insert(1, Comparison("anonymous memory after the start, MiB", run.results(published.START), "anon_mib"))
    pauses = [Comparison(line.label, run.results(line), "longest_ms") for line in published.PAUSES]
    return {
        "kubernetes": [
            _figure_table(line.label, run.results(line), KUBERNETES_FIGURES) for line in published.KUBERNETES
        ],
        "restart": [Table(published.RESTART.label, restarts)],
        "latency": [Table("Latency", latencies)],
        "stress": [
            _figure_table(f"{published.STRESS.label}, {_describe_pods(results)}", results, STRESS_FIGURES)
            for results in run.sizes(published.STRESS)
        ],
        "pauses": [Table(f"Longest response in ms with {keys}, during", pauses)],
        "maintenance": [Table(f"{keys} of 256 bytes", maintenance)],
    }


def _throughput_tables(run: Run) -> list[Table]:
    """The values behind the tables of ratios."""
    return [
        Table(title, [Comparison(f"{line.label}, {unit}", run.results(line), figure) for line in lines])
        for title, lines in (("One member", published.ONE_MEMBER), ("Three members", published.THREE_MEMBERS))
        for unit, figure in (("requests per s", "per_s"), ("microseconds of CPU per request", "cpu_us"))
    ]


def render_parts(run: Run) -> dict[str, str]:
    """The text of each generated part, by its name. Raises RunError."""
    conditions = run.conditions(published.PUT)
    size = run.conditions(published.KUBERNETES[0])["control_plane"]
    tables = _value_tables(run)
    return {
        "run": (
            f"They come from one run of commit `{conditions['commit']}` on {conditions['date']}, with"
            f" {conditions['rounds']} rounds of {conditions['seconds']:g} s for each throughput cell."
        ),
        "control-plane": (
            f"The cluster has {size['pods']:,} pods of 10 kB, {size['nodes']:,} nodes and {size['kinds']} kinds."
            f" CPU time and latencies are from {size['intervals'] * size['interval_s']:g} s at {size['rate']:g} writes"
            f" per second.\nCompactions and each API server's full lists repeat every {size['interval_s']:g} s."
        ),
        "etcd-ahead": _etcd_ahead(itertools.chain(*tables.values(), _throughput_tables(run))),
        "chart": f"![Throughput as a multiple of etcd's]({CHART.removeprefix('docs/')})",
        "one-member": _ratio_table(run, "Load on one member", published.ONE_MEMBER),
        "three-members": _ratio_table(run, "Load on three members, which share the cores", published.THREE_MEMBERS),
        **{name: "\n\n".join(map(_value_table, part)) for name, part in tables.items()},
    }


def _chart(run: Run) -> str:
    rows = {line.label: run.ratios(line, "per_s") for line in published.ONE_MEMBER}
    rows |= {f"3 members: {line.label}": run.ratios(line, "per_s") for line in published.THREE_MEMBERS}
    return bar_chart("Throughput as a multiple of etcd's, on the same cores", BUILDS, rows)


def _readme(run: Run, text: str) -> str:
    figures = run.results(published.KUBERNETES[0])[COMPILED]["figures"]
    values = ((_number(figures[name]["ours"]), _number(figures[name][ETCD])) for name in published.README_KUBERNETES)
    text = _README_VALUES.sub(lambda _: "| {} | {} |".format(*next(values)), text)
    ratios = (run.ratios(line, "per_s") for line in published.README)
    return _README_RATIOS.sub(lambda _: "| {:.1f}x | {:.1f}x |".format(*next(ratios)), text)


def render(run: Run, root: Path) -> dict[str, str]:
    """The new content of each file, by its path below `root`. Raises RunError."""
    parts = render_parts(run)
    page = _PART.sub(lambda match: f"{match[1]}\n{parts[match[2]]}\n\n{match[3]}", (root / PAGE).read_text())
    return {PAGE: page, CHART: _chart(run), **{name: _readme(run, (root / name).read_text()) for name in READMES}}


def main(arguments: list[str]) -> int:
    if len(arguments) != 1:
        print("usage: python -m bench.page RUN.ndjson", file=sys.stderr)
        return 2
    try:
        run = Run(Path(arguments[0]).read_text().splitlines())
        files = render(run, ROOT)
    except (RunError, OSError, json.JSONDecodeError) as error:
        print(f"bench.page: {error}", file=sys.stderr)
        return 1
    for name, text in files.items():
        (ROOT / name).write_text(text)
        print(f"wrote {name}")
    for row in run.rows:
        if row[OTHERS] > OTHERS_MAX:
            cell = f"{row['group']}: {row['cell']} ({row['form']})"
            print(f"warning: other processes used {row[OTHERS]:.2f} cores during {cell}", file=sys.stderr)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
