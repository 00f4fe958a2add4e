"""Write results of `bench.run` into docs/PERFORMANCE.md and the READMEs: `python -m bench.page run.ndjson`.

Only the tables that have results in the file are replaced, each with its row in the page's list of sources. Nothing is
written if one of them is incomplete, or would mix commits or interpreters.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from bench.cells.kubernetes import WRITES_IN_FLIGHT
from bench.cells.stress import POD_BYTES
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


class Run:
    """Results by cell. A cell that was repeated counts with its last result."""

    def __init__(self, rows: Iterable[Row]) -> None:
        self._cells: dict[tuple[str, int], dict[str, Row]] = {}
        for row in rows:
            size = row["conditions"]["control_plane"] if row["group"] == "kubernetes" else row["conditions"]
            key = f"{row['group']}: {row['cell']}", size["pods"]
            self._cells.setdefault(key, {})[row["form"]] = row

    def sizes(self, line: Line) -> list[dict[str, Row]]:
        """A cell's rows by build, for each number of pods that it was measured with."""
        return [rows_by_build for (cell, _), rows_by_build in sorted(self._cells.items()) if cell == line.cell]

    def results(self, line: Line) -> dict[str, Row]:
        """Raises RunError."""
        first, *others = self.sizes(line)
        if others:
            raise RunError(f"{line.cell}: the results have several sizes, and its table shows only one")
        return first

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


def _describe_pods(rows_by_build: dict[str, Row]) -> str:
    pods = _conditions(rows_by_build)["pods"]
    return f"{pods:,} pods ({pods * POD_BYTES / 2**30:.1f} GiB)"


def _kubernetes(run: Run) -> str:
    older, newer = published.KUBERNETES
    size = run.conditions(older)["control_plane"]
    if size != run.conditions(newer)["control_plane"]:
        raise RunError(f"measure {older.label} and {newer.label} with the same --control-plane")
    rows = []
    for label, figure in KUBERNETES_FIGURES:
        first, second = (Comparison(label, run.results(line), figure) for line in (older, newer))
        rows.append([label, first.value(COMPILED), first.etcd_value(), first.ratio(), second.ratio()])
    return (
        f"{size['pods']:,} pods of 10 kB, {size['nodes']:,} nodes and {size['kinds']} kinds;"
        f" {size['intervals'] * size['interval_s']:g} s at {size['rate']:g} writes per second;"
        f" compactions and full lists every {size['interval_s']:g} s.\n\n"
    ) + markdown_table([older.label, "Compiled", ETCD, "Ratio", f"Ratio, {newer.label}"], rows)


def _require_long_rounds(run: Run, line: Line) -> None:
    if any(row["conditions"]["seconds"] < SECONDS_MIN for row in run.results(line).values()):
        raise RunError(f"{line.cell}: measure it with --seconds {SECONDS_MIN} or more")


def _puts(run: Run) -> str:
    _require_long_rounds(run, published.PUT)
    figures = (("puts per second", "per_s"), ("CPU time per put, µs", "cpu_us"), ("p99, ms", "p99_ms"))
    rows = [Comparison(label, run.results(published.PUT), figure) for label, figure in figures]
    cells = [[row.label, *map(row.value, BUILDS), row.etcd_value(), row.ratio()] for row in rows]
    return markdown_table(["One member, 100 clients", "Uncompiled", "Compiled", ETCD, "Ratio, compiled"], cells)


def _throughput_cell(run: Run, line: Line, build: str) -> str:
    rate, cpu = (Comparison(line.label, run.results(line), figure) for figure in ("per_s", "cpu_us"))
    texts = f"{rate.result(build)['ratio']:.1f}x", f"{cpu.result(build)['ratio']:.2f}x"
    _require_long_rounds(run, line)
    return f"{rate.marked(build, texts[0])}, {cpu.marked(build, texts[1])}"


def _throughput(run: Run) -> str:
    one, three = (
        {line.label: [_throughput_cell(run, line, build) for build in BUILDS] for line in lines}
        for lines in (published.ONE_MEMBER, published.THREE_MEMBERS)
    )
    rows = ([label, *one.get(label, ["", ""]), *three.get(label, ["", ""])] for label in one | three)
    return markdown_table(["Load", "One member, uncompiled", "Compiled", "Three members, uncompiled", "Compiled"], rows)


def _latency(run: Run) -> str:
    load = published.NEW_CONNECTIONS
    rows = [Comparison(f"p99 of {load.label}, ms", run.results(load), "p99_ms")]
    rows.append(Comparison(published.FAILOVER.label, run.results(published.FAILOVER), "pause_s"))
    return _value_table("Latency", rows)


def _old_revisions_and_json(run: Run) -> str:
    rows = [Comparison(line.label, run.results(line), "cpu_s") for line in published.OLD_REVISIONS]
    rows += [Comparison(line.label, run.results(line), "cpu_us") for line in published.JSON_TXNS]
    return _value_table("CPU time", rows)


def _catching_up(run: Run) -> str:
    rows = [Comparison(line.label, run.results(line), "seconds") for line in published.CATCHING_UP]
    return _value_table("Time until current, s", rows)


def _stress(run: Run) -> str:
    return "\n\n".join(
        _value_table(
            f"{published.STRESS.label}, {_describe_pods(results)}",
            [Comparison(label, results, figure) for label, figure in STRESS_FIGURES],
        )
        for results in run.sizes(published.STRESS)
    )


def _restart(run: Run) -> str:
    rows = [
        Comparison(f"{_describe_pods(results)}, {cache} page cache, s", results, figure)
        for results in run.sizes(published.RESTART)
        for cache, figure in (("warm", "restart_s"), ("cold", "cold_restart_s"))
    ]
    return _value_table(published.RESTART.label, rows)


def _maintenance(run: Run) -> str:
    rows = [Comparison(line.label, run.results(line), "seconds") for line in published.MAINTENANCE]
    rows.insert(1, Comparison("anonymous memory after the start, MiB", run.results(published.START), "anon_mib"))
    return _value_table(f"{run.conditions(published.START)['keys']:,} keys of 256 bytes", rows)


def _memory(line: Line, run: Run) -> str:
    rows = [Comparison(line.label, run.results(line), "peak_anon_mib")]
    return _value_table("Peak anonymous memory under small writes, MiB", rows)


class Part(NamedTuple):
    """Tables that are measured and replaced together."""

    name: str
    lines: Sequence[Line]
    tables: Sequence[Callable[[Run], str]]


PARTS: Final = (
    Part("kubernetes", published.KUBERNETES, [_kubernetes]),
    Part("puts", [published.PUT], [_puts]),
    Part("throughput", [*published.ONE_MEMBER, *published.THREE_MEMBERS, published.FAILOVER], [_throughput, _latency]),
    Part("old revisions", [*published.OLD_REVISIONS, *published.JSON_TXNS], [_old_revisions_and_json]),
    Part("catching up", published.CATCHING_UP, [_catching_up]),
    Part("stress", [published.STRESS], [_stress]),
    Part("restart", [published.RESTART], [_restart]),
    Part("maintenance", published.MAINTENANCE, [_maintenance]),
    Part("memory", [published.MEMORY], [partial(_memory, published.MEMORY)]),
    Part("memory of three members", [published.CLUSTER_MEMORY], [partial(_memory, published.CLUSTER_MEMORY)]),
)


def _write_part(documents: Documents, run: Run, part: Part) -> None:
    if missing := [line.cell for line in part.lines if not run.sizes(line)]:
        raise RunError("\n".join([f"the {part.name} table also needs these cells:", *missing]))
    rows = [row for line in part.lines for results in run.sizes(line) for row in results.values()]
    for condition in ("commit", "interpreter"):
        if len(values := {row["conditions"][condition] for row in rows}) > 1:
            raise RunError(f"the {part.name} results are from several {condition}s: {'; '.join(sorted(values))}")
    documents.set_part(part.name, "\n\n".join(table(run) for table in part.tables))
    runs = {len(result["ours_all"]) for row in rows for result in row["figures"].values()}
    documents.set_source(part.name.capitalize(), rows[0]["conditions"], " or ".join(map(str, sorted(runs))))
    for row in rows:
        if row[OTHERS] > OTHERS_MAX:
            cell = f"{row['group']}: {row['cell']} ({row['form']})"
            print(f"warning: other processes used {row[OTHERS]:.2f} cores during {cell}", file=sys.stderr)


def render(rows: Iterable[Row]) -> Documents:
    """Raises RunError."""
    run, documents = Run(rows), Documents()
    parts = [part for part in PARTS if any(map(run.sizes, part.lines))]
    if not parts:
        raise RunError("the file has no published cell; `make bench ARGS='--published --list'` lists them")
    for part in parts:
        _write_part(documents, run, part)
    for (line, figure), headline in published.HEADLINES.items():
        if run.sizes(line):
            result = Comparison(line.label, run.results(line), figure).result(COMPILED)
            median, ratios = result["ratio"], result["ratios"]
            cell = with_range(median, ratios, ("{:.2f}" if median < 2 else "{:.1f}").format, "x")
            documents.set_headline("headlines", headline, [cell], median, ratios)
    return documents


if __name__ == "__main__":
    sys.exit(publish("bench.page", sys.argv[1:], render))
