"""Cost of the audit log: puts on balsad, alternately with and without it.

    python -m bench.audit                       both builds, three loads, 5 pairs of 4 s each
    python -m bench.audit --form compiled --pairs 10

Prints the CPU time per put of all the member's processes, in microseconds: the medians, and the median and range of the
pairs' ratios. "Minimum" compares the best run of each, which is less affected by other load on the machine.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from bench.cells.single import GROUP, load_cell
from bench.harness.contenders import COMPILED, UNCOMPILED, Contender, balsad
from bench.harness.settings import Settings
from bench.loads import h2load, load
from bench.loads.connection import LoadError
from bench.loads.workloads import PUT_ONE
from bench.reports.figures import OTHERS
from bench.reports.report import Progress
from bench.run import raise_open_file_limit
from tests.kit.processes.servers import Program

CLIENT_COUNTS = ((1, 1), (10, 10), (100, 10))
"""Connections, and clients on each."""


def contender_pair(build: str, directory: Path) -> list[Contender]:
    """Two identically configured members, except that the second writes an audit log."""
    baseline = balsad(build)
    command = (*baseline.program.command, f"--audit-log-path={directory / build}.log", "--audit-log-max-backups=1")
    return [replace(baseline, build="without"), Contender("with", Program("with", command), baseline.etcdutl)]


def measure(build: str, pairs: int, seconds: float, only: str) -> None:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        settings = Settings(
            contenders=contender_pair(build, directory),
            pairs=pairs,
            seconds=seconds,
            keys=0,
            is_quick=False,
            generate=h2load.generate if h2load.is_installed() else load.generate,
            directory=directory,
            keep=None,
            progress=Progress(),
            shared=stack.enter_context(contextlib.ExitStack()),
        )
        for connections, streams in CLIENT_COUNTS:
            cell = load_cell(GROUP, PUT_ONE, connections, streams, {})
            if only not in cell.name:
                continue
            samples = cell.run(settings)
            settings.progress.clear()
            before, after = samples["without"], samples["with"]
            ratios = sorted(b["cpu_us"] / a["cpu_us"] for a, b in zip(before, after, strict=True))
            rates = statistics.median(b["per_s"] / a["per_s"] for a, b in zip(before, after, strict=True))
            others = max(sample[OTHERS] for sample in (*before, *after))
            cpu = [[sample["cpu_us"] for sample in side] for side in (before, after)]
            medians, minimums = map(statistics.median, cpu), map(min, cpu)
            print(
                f"{build}, {cell.name}: CPU {_format_change(*medians)}, {statistics.median(ratios):.3f}x "
                f"({ratios[0]:.3f} to {ratios[-1]:.3f}), minimum {_format_change(*minimums)}, "
                f"throughput {rates:.3f}x, others {others:.2f} cores",
                flush=True,
            )


def _format_change(before: float, after: float) -> str:
    return f"{before:.1f} -> {after:.1f} us"


def main() -> int:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(
        prog="python -m bench.audit", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--form", choices=(UNCOMPILED, COMPILED, "both"), default="both", help="balsad build to measure"
    )
    parser.add_argument("--pairs", type=int, default=5, help="number of paired runs (default: 5)")
    parser.add_argument("--seconds", type=float, default=4.0, help="duration of each run (default: 4)")
    parser.add_argument(
        "--only", default="", help="run only the loads whose name contains this text, such as '1000 clients'"
    )
    options = parser.parse_args()
    raise_open_file_limit()
    try:
        for build in (UNCOMPILED, COMPILED) if options.form == "both" else (options.form,):
            measure(build, options.pairs, options.seconds, options.only)
    except LoadError as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
