"""Markdown tables of all figures of a run: `python -m bench.tables run.ndjson`.

A load has throughput (relative to etcd), p50 and p99 in ms, and the server's CPU time per call (relative to etcd).
All other measurements have their own unit.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from bench.harness.contenders import COMPILED, ETCD, UNCOMPILED
from bench.reports.figures import FIGURES

Rows = Mapping[str, Mapping[str, Any]]
"""By build, the objects that `make bench ARGS=--json` printed for one cell."""
LOAD_FIGURES = ("per_s", "p50_ms", "p99_ms", "cpu_us")


def tables(lines: Iterable[str]) -> Iterator[str]:
    """A table for each group, in the order of the run."""
    groups: dict[str, dict[str, dict[str, Mapping[str, Any]]]] = {}
    for line in lines:
        row = json.loads(line)
        groups.setdefault(row["group"], {}).setdefault(row["cell"], {})[row["form"]] = row["figures"]
    for group, cells in groups.items():
        yield f"| {group} | {UNCOMPILED} | {COMPILED} | {ETCD} |"
        yield "|---|---|---|---|"
        for cell, rows in cells.items():
            yield from _lines(cell, rows)
        yield ""


def _lines(cell: str, rows: Rows) -> Iterator[str]:
    any_build = next(iter(rows.values()))
    if not {"per_s", "p50_ms"} <= any_build.keys():
        for name in any_build:
            title, unit, digits = FIGURES[name]
            ours = (
                f"{rows[build][name]['ours']:.{digits}f}" if build in rows else "" for build in (UNCOMPILED, COMPILED)
            )
            yield f"| {cell}: {title}, {unit} | {' | '.join(ours)} | {any_build[name]['etcd']:.{digits}f} |"
        return
    builds = (_format_load(rows[build]) if build in rows else "" for build in (UNCOMPILED, COMPILED))
    yield f"| {cell} | {' | '.join(builds)} | {_format_load(any_build, side=ETCD)} |"


def _format_load(figures: Mapping[str, Any], side: str = "ours") -> str:
    """`2.48x, 1.09, 3.4, 0.25x`; for etcd, absolute figures: `29,153/s, 2.83, 10.2, 61 us`."""
    shown = []
    for name in LOAD_FIGURES:
        if name not in figures:
            continue
        if name in ("p50_ms", "p99_ms"):
            shown.append(f"{figures[name][side]:.{2 if name == 'p50_ms' else 1}f}")
        elif side == ETCD:
            shown.append(f"{figures[name][ETCD]:,.0f}" + ("/s" if name == "per_s" else " us"))
        else:
            shown.append(f"{figures[name]['ratio']:.2f}x")
    return ", ".join(shown)


if __name__ == "__main__":
    print("\n".join(tables(Path(sys.argv[1]).read_text().splitlines())))
