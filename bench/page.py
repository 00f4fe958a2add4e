"""Write the results of one run into docs/PERFORMANCE.md, its chart and the READMEs: `python -m bench.page run.ndjson`.

The page marks each generated part with `<!-- bench: NAME -->` and `<!-- end -->`. Nothing is written unless all
published cells were measured on one commit, so the page never mixes runs.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Final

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
    ("p99 of updates before the defragmentation, ms", "p99_before_ms"),
    ("p99 of updates during it, ms", "p99_during_ms"),
    ("p99 of updates after it, ms", "p99_after_ms"),
    ("p99 of single reads, ms", "probe_p99_ms"),
    ("p99 of lists of all pods, ms", "list_p99_ms"),
    ("defragmentation, s", "took_s"),
    ("failed requests, and lists overtaken by a compaction", "failed"),
    ("CPU time of the members, s", "cpu_s"),
    ("peak anonymous memory of a member, MiB", "peak_anon_mib"),
    ("restart after kill -9, s", "restart_s"),
)
_PART: Final = re.compile(r"(<!-- bench: ([\w-]+) -->\n).*?(<!-- end -->)", re.DOTALL)
_README_RATIOS: Final = re.compile(r"\| [\d.]+x \| [\d.]+x \|$", re.MULTILINE)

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


def _conditions(rows_by_build: dict[str, Row]) -> Row:
    conditions: Row = next(iter(rows_by_build.values()))["conditions"]
    return conditions


def _table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [f"| {' | '.join(cells)} |" for cells in (heading, *rows)]
    return "\n".join([lines[0], "|---" * len(heading) + "|", *lines[1:]])


def _ratio_table(run: Run, title: str, lines: Sequence[Line]) -> str:
    def cells(line: Line) -> list[str]:
        pairs = zip(run.ratios(line, "per_s"), run.ratios(line, "cpu_us"), strict=True)
        return [line.label, *(f"{throughput:.1f}x, {cpu:.2f}x" for throughput, cpu in pairs)]

    return _table([title, "Uncompiled", "Compiled"], map(cells, lines))


def _value_table(title: str, rows: Sequence[tuple[str, dict[str, Row], str]]) -> str:
    """Each row is a label, a cell's results by build, and the figure to show. A build without results has no column."""
    shown = [build for build in BUILDS if all(build in rows_by_build for _, rows_by_build, _ in rows)]

    def cells(label: str, rows_by_build: dict[str, Row], figure: str) -> list[str]:
        results = [rows_by_build[build]["figures"].get(figure) for build in shown]
        values = [*(result and result["ours"] for result in results), results[0] and results[0][ETCD]]
        return [label, *("no sample" if value is None else _number(value) for value in values)]

    return _table([title, *map(str.capitalize, shown), ETCD], (cells(*row) for row in rows))


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 20 or value == int(value) else f"{value:.1f}" if value >= 1 else f"{value:.2f}"


def _kubernetes_tables(run: Run) -> str:
    tables = []
    for line in published.KUBERNETES:
        for rows_by_build in run.sizes(line):
            conditions = _conditions(rows_by_build)
            size = f"{conditions['pods']:,} pods ({conditions['pods'] * POD_BYTES / 2**30:.1f} GiB of values)"
            title = f"{line.label}, {size}, compaction every {conditions['compact_s']:g} s"
            tables.append(_value_table(title, [(label, rows_by_build, figure) for label, figure in KUBERNETES_FIGURES]))
    return "\n\n".join(tables)


def _parts(run: Run) -> dict[str, str]:
    conditions = run.conditions(published.PUT)
    keys = f"{run.conditions(published.START)['keys']:,} keys"
    latencies = [
        (f"p99 of {published.PUT.label}, ms", run.results(published.PUT), "p99_ms"),
        (f"p99 of {published.NEW_CONNECTIONS.label}, ms", run.results(published.NEW_CONNECTIONS), "p99_ms"),
        (published.FAILOVER.label, run.results(published.FAILOVER), "pause_s"),
    ]
    maintenance = [(line.label, run.results(line), "seconds") for line in published.MAINTENANCE]
    maintenance.insert(1, ("anonymous memory after the start, MiB", run.results(published.START), "anon_mib"))
    pauses = [(line.label, run.results(line), "longest_ms") for line in published.PAUSES]
    return {
        "run": (
            f"They come from one run of commit `{conditions['commit']}` on {conditions['date']}, with"
            f" {conditions['rounds']} rounds of {conditions['seconds']:g} s for each throughput cell."
        ),
        "chart": f"![Throughput as a multiple of etcd's]({CHART.removeprefix('docs/')})",
        "one-member": _ratio_table(run, "Load on one member", published.ONE_MEMBER),
        "three-members": _ratio_table(run, "Load on three members, which share the cores", published.THREE_MEMBERS),
        "latency": _value_table("Latency", latencies),
        "kubernetes": _kubernetes_tables(run),
        "pauses": _value_table(f"With {keys}, during", pauses),
        "maintenance": _value_table(f"{keys} of 256 bytes", maintenance),
    }


def _chart(run: Run) -> str:
    rows = {line.label: run.ratios(line, "per_s") for line in published.ONE_MEMBER}
    rows |= {f"3 members: {line.label}": run.ratios(line, "per_s") for line in published.THREE_MEMBERS}
    return bar_chart("Throughput as a multiple of etcd's, on the same cores", BUILDS, rows)


def _readme(run: Run, text: str) -> str:
    ratios = (run.ratios(line, "per_s") for line in published.README)
    return _README_RATIOS.sub(lambda _: "| {:.1f}x | {:.1f}x |".format(*next(ratios)), text)


def render(run: Run, root: Path) -> dict[str, str]:
    """The new content of each file, by its path below `root`. Raises RunError."""
    parts = _parts(run)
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
