"""Compare balsad with the newest real etcd: `make bench`, or `python -m bench.run --help`.

Both run at the same time on separate data dirs and are loaded alternately (etcd, balsad, balsad, etcd, ...), so that
other load on the machine affects both. A ratio is balsad's value divided by etcd's in the same round; higher is better
for throughput, lower for everything else. Throughput ratios vary by 20% or more between runs of the same server, so
also check their range, the CPU time per call, and `others`: the cores used by processes other than the servers and the
load generators.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import datetime
import json
import resource
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import pytest

from balsad import __version__
from bench.cells import (
    cluster,
    gateway,
    kubernetes,
    large,
    old_revisions,
    paced_work,
    restart,
    resumed_watches,
    scale,
    secure,
    single,
    small_writes,
    stress,
)
from bench.harness.contenders import (
    COMPILED,
    ROOT,
    UNCOMPILED,
    Contender,
    balsad,
    custom_server,
    describe_interpreter,
    etcd,
)
from bench.harness.settings import Cell, Settings
from bench.loads import h2load, listing_load, load, watch_load
from bench.loads.connection import LoadError
from bench.reports import published
from bench.reports.figures import Row, Sample, rows
from bench.reports.report import LOAD_HEADING, Progress, is_load, json_line, lines, summary

GROUPS = {
    module.GROUP: module.cells
    for module in (
        single,
        secure,
        scale,
        watch_load,
        resumed_watches,
        paced_work,
        listing_load,
        old_revisions,
        gateway,
        cluster,
        large,
        kubernetes,
        restart,
        stress,
        small_writes,
    )
}


def parse_arguments(arguments: list[str]) -> argparse.Namespace:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(
        prog="python -m bench.run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--quick", action="store_true", help="smoke test: one short round of each cell, with little data"
    )
    parser.add_argument("--group", action="append", choices=tuple(GROUPS), help="run only this group; may be repeated")
    parser.add_argument("--only", action="append", help="run only cells whose name contains this text; may be repeated")
    parser.add_argument("--published", action="store_true", help="run only the cells of docs/PERFORMANCE.md")
    parser.add_argument("--list", action="store_true", help="print the cell names and exit")
    parser.add_argument(
        "--form",
        choices=(UNCOMPILED, COMPILED, "both"),
        help="balsad build to measure (default: both; uncompiled with --quick)",
    )
    parser.add_argument("--pairs", type=int, help="number of rounds; a round runs each server once (default: 5)")
    parser.add_argument("--seconds", type=float, help="duration of each load (default: 4)")
    parser.add_argument("--keys", type=int, help="number of keys in the large store (default: 1000000)")
    parser.add_argument(
        "--pods", type=int, help="pods in the groups restart and stress (default: 150000; 1400000 are about 8 GiB)"
    )
    parser.add_argument(
        "--compact-seconds",
        type=float,
        help="compaction interval in the stress group, which runs for three intervals (default: 90)",
    )
    parser.add_argument(
        "--control-plane",
        choices=tuple(kubernetes.SIZES),
        help="size of the kubernetes group: full has the real intervals, short is for tuning (default: medium)",
    )
    parser.add_argument("--rate", type=float, help="steady writes per second in the kubernetes group")
    parser.add_argument("--check", action="store_true", help="exit with status 3 if a threshold is not met")
    parser.add_argument("--json", action="store_true", help="print one JSON object per line")
    parser.add_argument("--samples", type=Path, help="append each round's figures to this file as soon as they exist")
    parser.add_argument(
        "--generator",
        choices=("auto", "h2load", "own"),
        default="auto",
        help="load generator (default: h2load if installed, else the built-in one)",
    )
    parser.add_argument("--ours", default="", help="command of a server to measure instead of balsad")
    parser.add_argument("--theirs", default="", help="command of a server to measure instead of etcd")
    parser.add_argument(
        "--at-once", action="store_true", help="load all servers concurrently, to compare two versions of balsad"
    )
    parser.add_argument(
        "--dir", default=None, help="parent directory of the data dirs; must be on a disk, not in memory"
    )
    parser.add_argument("--keep", default=None, help="directory in which to keep filled stores for the next run")
    options = parser.parse_args(arguments)
    quick = options.quick
    options.pairs = options.pairs or (1 if quick else 5)
    options.seconds = options.seconds or (0.5 if quick else 4.0)
    options.keys = options.keys or (20_000 if quick else 1_000_000)
    options.pods = options.pods or (stress.QUICK_PODS if quick else stress.PODS)
    options.compact_seconds = options.compact_seconds or (stress.QUICK_COMPACT_S if quick else stress.COMPACT_S)
    size = kubernetes.SIZES[options.control_plane or ("quick" if quick else "medium")]
    options.control_plane = dataclasses.replace(size, rate=options.rate or size.rate)
    options.form = options.form or (UNCOMPILED if quick else "both")
    return options


def select_cells(options: argparse.Namespace) -> list[Cell]:
    return [
        cell
        for group in options.group or GROUPS
        for cell in GROUPS[group](options.quick)
        if not options.only or any(text in f"{cell.group}: {cell.name}" for text in options.only)
        if not options.published or f"{cell.group}: {cell.name}" in published.CELLS
    ]


def describe_conditions(options: argparse.Namespace) -> dict[str, object]:
    """The conditions needed to repeat the run. Outside a git checkout the commit is empty."""
    commit = ""
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        command = ["git", "rev-parse", "--short", "HEAD"]
        commit = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.strip()
    return {
        "version": __version__,
        "commit": commit,
        "date": datetime.datetime.now(datetime.UTC).date().isoformat(),
        "interpreter": describe_interpreter(),
        "rounds": options.pairs,
        "seconds": options.seconds,
        "keys": options.keys,
        "pods": options.pods,
        "control_plane": dataclasses.asdict(options.control_plane),
        "compact_s": options.compact_seconds,
    }


def contenders(options: argparse.Namespace) -> list[Contender]:
    """The real etcd first, then the balsad builds."""
    reference = [etcd(options.theirs)]
    if options.ours:
        return [*reference, custom_server(options.ours)]
    builds = (UNCOMPILED, COMPILED) if options.form == "both" else (options.form,)
    return [*reference, *(balsad(build) for build in builds)]


def _append_sample(path: Path, cell: Cell, build: str, sample: Sample) -> None:
    with path.open("a") as file:
        print(json.dumps({"group": cell.group, "cell": cell.name, "form": build, "sample": sample}), file=file)


def run(options: argparse.Namespace) -> list[Row]:
    """Measure the selected cells and print their rows as they complete."""
    uses_h2load = options.generator == "h2load" or (options.generator == "auto" and h2load.is_installed())
    progress = Progress()
    conditions = describe_conditions(options)
    cells = select_cells(options)
    if not cells:
        raise LoadError("no cell matches the selection; --list prints all cell names")
    progress.update("preparing the servers")
    if options.dir:
        Path(options.dir).mkdir(parents=True, exist_ok=True)
    results: list[Row] = []
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-", dir=options.dir)))
        settings = Settings(
            contenders=contenders(options),
            pairs=options.pairs,
            seconds=options.seconds,
            keys=options.keys,
            is_quick=options.quick,
            generate=h2load.generate if uses_h2load else load.generate,
            directory=directory,
            keep=Path(options.keep) if options.keep else None,
            progress=progress,
            shared=stack.enter_context(contextlib.ExitStack()),
            is_concurrent=options.at_once,
            control_plane=options.control_plane,
            pods=options.pods,
            compact_s=options.compact_seconds,
        )
        if not options.json:
            generator = "h2load" if uses_h2load else "bench.loads.load"
            progress.clear()
            print(f"load generator: {generator}, {options.pairs} rounds of {options.seconds:g} s; fsync is on")
        is_heading_printed = False
        for number, cell in enumerate(cells):
            progress.prefix = f"{number + 1} of {len(cells)}: {cell.group}: {cell.name}: "
            if options.samples:
                settings.on_sample = partial(_append_sample, options.samples, cell)
            cell_rows = rows(cell.group, cell.name, cell.run(settings), cell.thresholds)
            progress.clear()
            results += cell_rows
            if options.json:
                for row in cell_rows:
                    print(json_line(row, conditions), flush=True)
                continue
            if any(map(is_load, cell_rows)) and not is_heading_printed:
                print(LOAD_HEADING)
                is_heading_printed = True
            print(f"{cell.group}: {cell.name}")
            for row in cell_rows:
                print("\n".join(lines(row)), flush=True)
    return results


def raise_open_file_limit() -> None:
    """Raise the open file limit to the maximum, for this process and the servers it starts."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def main(arguments: list[str] | None = None) -> int:
    options = parse_arguments(sys.argv[1:] if arguments is None else arguments)
    if options.list:
        print("\n".join(f"{cell.group}: {cell.name}" for cell in select_cells(options)))
        return 0
    raise_open_file_limit()
    try:
        results = run(options)
    except (LoadError, pytest.skip.Exception, pytest.fail.Exception) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    if not options.json:
        print("\n".join(summary(results)))
    return 3 if options.check and any(not check.is_met for row in results for check in row.check_thresholds()) else 0


def _exit_on_signal(number: int, frame: object) -> None:
    """Raise an exception on SIGTERM, so that the servers, which run in separate sessions, are stopped too."""
    raise SystemExit(128 + number)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, _exit_on_signal)
    sys.exit(main())
