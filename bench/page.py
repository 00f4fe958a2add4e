"""Write the results of one run into docs/PERFORMANCE.md, its chart and the READMEs: `python -m bench.page run.ndjson`.

The page marks each generated part with `<!-- bench: NAME -->` and `<!-- end -->`. Nothing is written unless all
published cells were measured on one commit and every row has a sample, so the page never mixes runs.
"""

from __future__ import annotations

import itertools
import json
import math
import re
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import published
from bench.chart import bar_chart
from bench.contenders import COMPILED, ETCD, ROOT, UNCOMPILED
from bench.figures import OTHERS
from bench.kubernetes import SIZES, WRITES_IN_FLIGHT
from bench.published import Line, Readme
from bench.stress import POD_BYTES

BUILDS: Final = (UNCOMPILED, COMPILED)
OTHERS_MAX: Final = 0.2
PAGE: Final = "docs/PERFORMANCE.md"
CHART: Final = "docs/images/throughput.svg"
READMES: Final = tuple(published.README_LABELS)
NODES_MAX: Final = 5000
"""The largest cluster that Kubernetes supports."""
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
            size = row["conditions"]["control_plane"] if row["group"] == "kubernetes" else row["conditions"]
            key = f"{row['group']}: {row['cell']}", size["pods"]
            self._cells.setdefault(key, {})[row["form"]] = row
        self.rows = [row for rows_by_build in self._cells.values() for row in rows_by_build.values()]
        if missing := published.CELLS - {cell for cell, _ in self._cells}:
            raise RunError("these cells were not measured:\n" + "\n".join(sorted(missing)))
        for condition in ("commit", "interpreter"):
            if len(values := {row["conditions"][condition] for row in self.rows}) > 1:
                raise RunError(f"the results are from several {condition}s: {'; '.join(sorted(values))}")
        for line in (*published.ONE_MEMBER, *published.THREE_MEMBERS):
            if self.conditions(line)["seconds"] < SECONDS_MIN:
                raise RunError(f"{line.cell}: measure it with --seconds {SECONDS_MIN} or more")

    def sizes(self, line: Line) -> list[dict[str, Row]]:
        """A cell's rows by build, for each number of pods that it was measured with."""
        return [rows_by_build for (cell, _), rows_by_build in sorted(self._cells.items()) if cell == line.cell]

    def results(self, line: Line) -> dict[str, Row]:
        return self.sizes(line)[0]

    def conditions(self, line: Line) -> Row:
        return _conditions(self.results(line))

    def both_builds(self, line: Line, figure: str) -> list[Row]:
        """A figure of each build. Raises RunError."""
        rows_by_build = self.results(line)
        if rows_by_build.keys() != set(BUILDS):
            raise RunError(f"{line.cell}: both the compiled and the uncompiled build must be measured")
        return [rows_by_build[build]["figures"][figure] for build in BUILDS]

    def ratios(self, line: Line, figure: str) -> list[float]:
        """balsad's figure divided by etcd's, for each build. Raises RunError."""
        return [result["ratio"] for result in self.both_builds(line, figure)]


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


def with_range(median: float, samples: Sequence[float], text: Callable[[float], str], unit: str = "") -> str:
    """`27 (26-29)`, or only the median if the samples do not differ."""
    low, high = text(min(samples, default=median)), text(max(samples, default=median))
    return text(median) + unit + ("" if low == high else f" ({low}–{high})")


def _value(result: Row, side: str) -> str:
    return with_range(result[side], result[f"{side}_all"], _number)


def _ratio(result: Row, digits: int) -> str:
    if result["ratio"] is None:
        return ""
    return with_range(result["ratio"], result["ratios"], lambda value: f"{value:.{digits}f}", "x")


def _value_table(table: Table) -> str:
    """A table has a column for the uncompiled build if that was measured, and otherwise one for the ratio."""
    has_both = all(UNCOMPILED in comparison.rows_by_build for comparison in table.comparisons)

    def cells(comparison: Comparison) -> list[str]:
        compiled = comparison.result(COMPILED)
        values = [_value(compiled, side) for side in ("ours", ETCD)]
        if has_both:
            return [comparison.label, _value(comparison.result(UNCOMPILED), "ours"), *values]
        return [comparison.label, *values, _ratio(compiled, 2)]

    columns = ["Uncompiled", "Compiled", ETCD] if has_both else ["Compiled", ETCD, "Ratio"]
    return markdown_table([table.title, *columns], map(cells, table.comparisons))


def _etcd_ahead(tables: Iterable[Table]) -> str:
    rows = []
    for title, comparisons in tables:
        for comparison in comparisons:
            for build in filter(comparison.is_etcd_ahead, comparison.rows_by_build):
                result = comparison.result(build)
                rows.append([f"{title}: {comparison.label}", build, _value(result, "ours"), _value(result, ETCD)])
    return (
        markdown_table(["Figure", "Build", "balsad", ETCD], rows)
        if rows
        else "etcd was ahead in no figure of this run."
    )


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 20 or value == int(value) else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


def _figure_table(title: str, rows_by_build: dict[str, Row], figures: Iterable[tuple[str, str]]) -> Table:
    return Table(title, [Comparison(label, rows_by_build, figure) for label, figure in figures])


def _describe_control_plane(rows_by_build: dict[str, Row]) -> str:
    size = _conditions(rows_by_build)["control_plane"]
    runs = len(Comparison("CPU time", rows_by_build, "cpu_s").result(COMPILED)["ours_all"])
    return (
        f"The cluster has {size['pods']:,} pods of 10 kB, {size['nodes']:,} nodes and {size['kinds']} kinds."
        f" The members' CPU time and the latencies are\nfrom {size['intervals'] * size['interval_s']:g} s at"
        f" {size['rate']:g} writes per second. Compactions and each API server's full lists repeat every"
        f" {size['interval_s']:g} s.\n"
        + (f"Each figure is the median of {runs} runs, with their range." if runs > 1 else "Each column is one run.")
    )


def _larger_control_planes(run: Run) -> list[tuple[str, Table]]:
    """The description and the table of each Kubernetes cell that was also measured at a larger size."""
    larger = []
    for line in published.KUBERNETES:
        for results in run.sizes(line)[1:]:
            title = f"{line.label}, {_conditions(results)['control_plane']['pods']:,} pods"
            larger.append((_describe_control_plane(results), _figure_table(title, results, KUBERNETES_FIGURES)))
    return larger


def _rough(value: float) -> str:
    """Two significant digits."""
    return f"{float(f'{value:.2g}'):,.0f}"


def _write_costs(run: Run) -> tuple[float, float]:
    """The leader's CPU time per write in µs, for the compiled build and for etcd."""
    results = run.results(published.KUBERNETES[0])
    cost = Comparison("the leader's CPU time per write", results, "leader_cpu_us").result(COMPILED)
    return cost["ours"], cost[ETCD]


def _cores_for_etcd(run: Run) -> int:
    """The number of cores per member from which etcd is likely to be faster."""
    ours, theirs = _write_costs(run)
    return math.floor(theirs / ours) + 1


def _sizing(run: Run) -> str:
    line = published.KUBERNETES[0]
    ours, theirs = _write_costs(run)
    writes_per_s = 1e6 / ours
    per_node = SIZES["medium"].rate / SIZES["medium"].nodes
    rows = [
        ["Writes per second that one core serves", _rough(writes_per_s), f"1 s divided by {_number(ours)} µs"],
        [
            f"Share of that core for the writes of {NODES_MAX:,} nodes, the most that Kubernetes supports",
            f"{_rough(100 * NODES_MAX * per_node / writes_per_s)} %",
            f"At the model's {per_node:g} writes per second for each node",
        ],
        [
            "Cores per member from which etcd is likely to be faster",
            str(_cores_for_etcd(run)),
            f"The first whole number above etcd's {_number(theirs)} µs divided by {_number(ours)} µs",
        ],
    ]
    return f"""\
These are **estimates**, not measurements. They follow from the leader's CPU time per write under {line.label},
on a core as fast as this machine's.

{markdown_table(["Estimate for the compiled build", "Value", "Method"], rows)}

They assume that the disk and the network keep up, that balsad uses one core, and that etcd spreads its work evenly over
all cores. Lists and further API servers also need CPU time. A member needs page cache for its database;
otherwise [the disk limits it](#tested-size)."""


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
    small_writes = [Comparison(line.label, run.results(line), "peak_anon_mib") for line in published.SMALL_WRITES]
    pauses = [Comparison(line.label, run.results(line), "longest_ms") for line in published.PAUSES]
    return {
        "kubernetes": [
            _figure_table(line.label, run.results(line), KUBERNETES_FIGURES) for line in published.KUBERNETES
        ],
        "memory": [Table("Peak anonymous memory under small writes, MiB", small_writes)],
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
        for unit, figure in (
            ("requests per s", "per_s"),
            ("microseconds of CPU per request", "cpu_us"),
            ("anonymous memory afterwards, MiB", "anon_mib"),
        )
    ]


def render_parts(run: Run) -> dict[str, str]:
    """The text of each generated part, by its name. Raises RunError."""
    conditions = run.conditions(published.PUT)
    tables = _value_tables(run)
    larger = _larger_control_planes(run)
    return {
        "run": (
            f"They come from commit `{conditions['commit']}` on {conditions['date']}, with"
            f" {conditions['rounds']} rounds of {conditions['seconds']:g} s for each throughput cell.\n"
            f"The interpreter is {conditions['interpreter']}."
        ),
        "control-plane": _describe_control_plane(run.results(published.KUBERNETES[0])),
        "full": "\n\n".join(f"{description}\n\n{_value_table(table)}" for description, table in larger)
        or "The `full` model, which has the real intervals of Kubernetes, was not measured.",
        "sizing": _sizing(run),
        "etcd-ahead": _etcd_ahead(
            itertools.chain(*tables.values(), (table for _, table in larger), _throughput_tables(run))
        ),
        "chart": f"![Throughput as a multiple of etcd's]({CHART.removeprefix('docs/')})",
        "one-member": _ratio_table(run, "Load on one member", published.ONE_MEMBER),
        "three-members": _ratio_table(run, "Load on three members, which share the cores", published.THREE_MEMBERS),
        **{name: "\n\n".join(map(_value_table, part)) for name, part in tables.items()},
    }


def _chart(run: Run) -> str:
    rows = {line.label: run.ratios(line, "per_s") for line in published.ONE_MEMBER}
    rows |= {f"3 members: {line.label}": run.ratios(line, "per_s") for line in published.THREE_MEMBERS}
    return bar_chart("Throughput as a multiple of etcd's, on the same cores", BUILDS, rows)


def _readme_parts(run: Run, labels: Readme) -> dict[str, str]:
    def table(heading: Sequence[str], names: Sequence[str], rows: list[list[str]], result: Row) -> str:
        titles = [title.format(rounds=len(result["ours_all"])) for title in heading]
        return markdown_table(titles, ([name, *cells] for name, cells in zip(names, rows, strict=True)))

    figures = run.results(published.KUBERNETES[0])[COMPILED]["figures"]
    values = [[_value(figures[name], side) for side in ("ours", ETCD)] for name in published.README_KUBERNETES]
    loads = [run.both_builds(line, "per_s") for line in published.README]
    ratios = [[_ratio(result, 1) for result in load] for load in loads]
    return {
        "kubernetes": table(*labels.kubernetes, values, figures["cpu_s"]),
        "throughput": table(*labels.throughput, ratios, loads[0][0]),
    }


def render(run: Run, root: Path) -> dict[str, str]:
    """The new content of each file, by its path below `root`. Raises RunError."""

    def fill(name: str, parts: dict[str, str]) -> str:
        return _PART.sub(lambda match: f"{match[1]}\n{parts[match[2]]}\n\n{match[3]}", (root / name).read_text())

    files = {PAGE: fill(PAGE, render_parts(run)), CHART: _chart(run)}
    return files | {name: fill(name, _readme_parts(run, labels)) for name, labels in published.README_LABELS.items()}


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
