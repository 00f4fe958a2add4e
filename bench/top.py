"""Cost of `balsadm top`: the throughput of three etcd members under an unlimited Kubernetes load, with and without it.

    python -m bench.top            8 pairs of 20 s each
    python -m bench.top --short    5 pairs of 8 s each: about 2 minutes

`top` refreshes a terminal on the same machine, so its own CPU time counts against the throughput. The exit code is 1 if
the median of the pairs loses more than 10 %. It needs Go and `make judges`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from bench.connection import LoadError
from bench.contenders import FLAGS
from bench.cpu import Meter, cpu_seconds
from bench.kubernetes import POD_BYTES, QUOTA_FLAG
from tests.kit.clients import kubeload
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import newest

RATIO_MIN: Final = 0.9
_START_S: Final = 120.0


@contextlib.contextmanager
def running_top(endpoints: str, directory: Path) -> Iterator[int]:
    """Yields its process ID once it is measuring. Raises LoadError."""
    screen, terminal = os.openpty()
    started = threading.Event()

    def drain() -> None:
        with contextlib.suppress(OSError), open(screen, "rb", buffering=0) as output:
            while output.read(1 << 16):
                started.set()

    command = [sys.executable, "-c", "from balsad.balsadm.cli import main; main()", "top", f"--endpoints={endpoints}"]
    environment = {**os.environ, "BALSAD_STATE_DIR": str(directory), "BALSAD_CONFIG": str(directory / "clusters.toml")}
    with subprocess.Popen(command, stdout=terminal, env=environment) as process:
        os.close(terminal)
        threading.Thread(target=drain, daemon=True).start()
        try:
            if not started.wait(_START_S):
                raise LoadError("top did not start")
            yield process.pid
            if process.poll() is not None:
                raise LoadError("top exited during the measurement")
        finally:
            process.kill()


def run_load(load: Sequence[str], seconds: int, pids: Sequence[int], top_pids: Sequence[int] = ()) -> float:
    """Returns the updates per second."""
    schedule = ("-rate=0", f"-for={seconds}s", f"-list={seconds / 2}s", f"-compact={seconds / 3:.1f}s")
    top_s = -cpu_seconds(top_pids)
    with Meter(pids) as meter:
        report = json.loads(subprocess.check_output([*load, *schedule, "run"]).splitlines()[-1])
    top_s += cpu_seconds(top_pids)
    updates, rate = report["update_ms"]["n"], float(report["updates_per_s"])
    print(
        f"{'with top' if top_pids else 'without '} {rate:7.0f} updates/s, "
        f"etcd {1e6 * meter.servers_s / updates:5.0f} us of CPU each, top {top_s / seconds:.3f} cores, "
        f"others {meter.others:.2f} cores",
        flush=True,
    )
    return rate


def measure(directory: Path, pairs: int, seconds: int, pods: int) -> list[float]:
    """For each pair, the throughput with `top` divided by that without. The order alternates."""
    program = kubeload.build(directory)
    with cluster(directory, dict.fromkeys(("m1", "m2", "m3"), newest("3.7")), *FLAGS, QUOTA_FLAG) as members:
        pids = [member.process.pid for member in members.members.values()]
        endpoints = ",".join(member.client_url for member in members.members.values())
        load = (str(program), f"-endpoints={endpoints}", f"-pods={pods}", f"-size={POD_BYTES}")
        subprocess.run([*load, "fill"], stdout=subprocess.DEVNULL, check=True)
        ratios = []
        for pair in range(pairs):
            without = run_load(load, seconds, pids) if pair % 2 else None
            with running_top(endpoints, directory) as top_pid:
                with_top = run_load(load, seconds, pids, [top_pid])
            ratios.append(with_top / (without or run_load(load, seconds, pids)))
        return ratios


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.top", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--short", action="store_true", help="take about 2 minutes")
    pairs, seconds, pods = (5, 8, 5000) if parser.parse_args().short else (8, 20, 50_000)
    try:
        with tempfile.TemporaryDirectory(prefix="bench-") as directory:
            ratios = measure(Path(directory), pairs, seconds, pods)
    except (LoadError, subprocess.CalledProcessError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    ratio = statistics.median(ratios)
    print(f"throughput with top: {ratio:.3f}x ({min(ratios):.3f} to {max(ratios):.3f}); target: {RATIO_MIN}x")
    return 0 if ratio >= RATIO_MIN else 1


if __name__ == "__main__":
    sys.exit(main())
