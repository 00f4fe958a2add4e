"""Cost of `balsadm top`: the throughput of three etcd members under an unlimited Kubernetes load, with and without it.

    python -m bench.top    takes under 6 minutes; needs Go and `make etcds`

One load runs throughout. It is measured in pairs of short slices, in random order, with `top` suspended in one of each.
`top` refreshes a terminal on the same machine, so its own CPU time counts against the throughput. The result is the
geometric mean of the pairs, with two standard errors. The exit code is 0 if that whole interval loses at most 10 %.
"""

from __future__ import annotations

import argparse
import contextlib
import math
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from balsad.balsadm.cluster.metrics_endpoint import fetch_metrics
from balsad.client.sync import Client
from bench.cells.stress import POD_BYTES, QUOTA_FLAG
from bench.harness.contenders import FLAGS
from bench.harness.cpu import Meter
from bench.loads.connection import LoadError
from tests.kit.clients import kubeload
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import newest

RATIO_MIN: Final = 0.9
PODS: Final = 5000
SLICE_S: Final = 1.9
"""One refresh of `top`. It ends just before the next, when `top` has no request in flight."""
_PAIRS_MIN: Final = 10
_WARM_UP_S: Final = 15.0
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
    with subprocess.Popen(command, stdout=terminal, env=environment, process_group=0) as process:
        os.close(terminal)
        threading.Thread(target=drain, daemon=True).start()
        try:
            if not started.wait(_START_S):
                raise LoadError("top did not start")
            yield process.pid
            if process.poll() is not None:
                raise LoadError("top exited during the measurement")
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def count_watchers(urls: Sequence[str]) -> float:
    pages = (fetch_metrics(f"{url}/metrics", None)[0] for url in urls)
    return sum(page.value("etcd_debugging_mvcc_watcher_total") or 0 for page in pages)


def suspend(top_pid: int, urls: Sequence[str], load_watchers: float) -> None:
    """Suspend `top` while it has no watch, which would keep loading etcd. Raises LoadError."""
    deadline = time.monotonic() + _START_S
    while time.monotonic() < deadline:
        os.killpg(top_pid, signal.SIGSTOP)
        if count_watchers(urls) <= load_watchers:
            return
        os.killpg(top_pid, signal.SIGCONT)
        time.sleep(SLICE_S / 2)
    raise LoadError("top did not cancel its watch")


def measure_slice(client: Client, pids: Sequence[int], top_pids: Sequence[int] = ()) -> float:
    """Returns the updates per second; each makes one revision. Raises LoadError."""
    with Meter([*pids, *top_pids]) as meter, Meter(top_pids) as top:
        first, started = _revision(client), time.monotonic()
        time.sleep(SLICE_S)
        rate = (_revision(client) - first) / (time.monotonic() - started)
    if not rate:
        raise LoadError("the load has stopped")
    print(
        f"{'with top' if top_pids else 'without '} {rate:7.0f} updates/s, "
        f"top {top.servers_s / top.seconds:.3f} cores, others {meter.others:.2f} cores",
        flush=True,
    )
    return rate


def _revision(client: Client) -> int:
    return int(client.kv.get("revision", timeout=_START_S).header.revision)


@contextlib.contextmanager
def running_load(program: Path, endpoints: str, rate: int) -> Iterator[int]:
    """Yields its process ID."""
    load = (str(program), f"-endpoints={endpoints}", f"-pods={PODS}", f"-size={POD_BYTES}")
    subprocess.run([*load, "fill"], stdout=subprocess.DEVNULL, check=True)
    schedule = (f"-rate={rate}", "-for=24h", "-list=4s", "-compact=2s")
    with subprocess.Popen([*load, *schedule, "run"], stdout=subprocess.DEVNULL) as process:
        try:
            time.sleep(_WARM_UP_S)
            yield process.pid
        finally:
            process.kill()


def measure(directory: Path, seconds: float, rate: int) -> list[float]:
    """For each pair of slices, the throughput with `top` divided by that without."""
    program = kubeload.build(directory)
    with cluster(directory, dict.fromkeys(("m1", "m2", "m3"), newest("3.7")), *FLAGS, QUOTA_FLAG) as members:
        urls = [member.client_url for member in members.members.values()]
        with running_load(program, ",".join(urls), rate) as load_pid, Client(urls) as client:
            pids = [load_pid, *(member.process.pid for member in members.members.values())]
            ratios: list[float] = []
            load_watchers, deadline = count_watchers(urls), time.monotonic() + seconds
            with running_top(",".join(urls), directory) as top_pid:
                while len(ratios) < 2 or time.monotonic() < deadline:
                    rates = {}
                    for has_top in random.sample((False, True), 2):
                        suspend(top_pid, urls, load_watchers)
                        if has_top:
                            os.killpg(top_pid, signal.SIGCONT)
                        rates[has_top] = measure_slice(client, pids, [top_pid] if has_top else [])
                    ratios.append(rates[True] / rates[False])
            return ratios


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.top", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=320, help="how long to measure (default: 320)")
    parser.add_argument("--rate", type=int, default=0, help="limit the updates per second, to check the setup")
    arguments = parser.parse_args()
    try:
        with tempfile.TemporaryDirectory(prefix="bench-") as directory:
            logs = [math.log(ratio) for ratio in measure(Path(directory), arguments.seconds, arguments.rate)]
    except (LoadError, subprocess.CalledProcessError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    mean, margin = statistics.mean(logs), 2 * statistics.stdev(logs) / math.sqrt(len(logs))
    low, ratio, high = map(math.exp, (mean - margin, mean, mean + margin))
    verdict = "met" if low >= RATIO_MIN else "missed"
    if low < RATIO_MIN <= high or len(logs) < _PAIRS_MIN or arguments.rate:
        verdict = "undecided"
    print(f"with top: {ratio:.3f}x ({low:.3f} to {high:.3f}, {len(logs)} pairs); target of {RATIO_MIN}x: {verdict}")
    return 0 if verdict == "met" else 1


if __name__ == "__main__":
    sys.exit(main())
