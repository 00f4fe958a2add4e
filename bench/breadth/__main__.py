"""`python -m bench.breadth`: time every kind of call and command beside its peer, and list the worst first."""

from __future__ import annotations

import argparse
import sys
import tempfile
from pathlib import Path

from bench.breadth import client_calls, commands, server_calls
from bench.breadth.ranking import SIZE_FACTOR, Timing, rank, table
from bench.harness.contenders import COMPILED, UNCOMPILED, balsad

PARTS = {"server": server_calls.measure, "commands": commands.measure, "client": client_calls.measure}


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.breadth", description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000, help="the small size; the large one is ten times that")
    parser.add_argument("--part", choices=PARTS, action="append", help="default: all")
    parser.add_argument("--form", choices=(COMPILED, UNCOMPILED), default=COMPILED)
    options = parser.parse_args()
    ours = balsad(options.form)
    sizes: list[list[Timing]] = [[], []]
    for part in options.part or PARTS:
        for timings, key_count in zip(sizes, (options.keys, options.keys * SIZE_FACTOR), strict=True):
            print(f"{part}, {key_count} keys", file=sys.stderr)
            with tempfile.TemporaryDirectory() as directory:
                timings += PARTS[part](ours, key_count, Path(directory))
    print("\n".join(table(rank(*sizes))))


if __name__ == "__main__":
    main()
