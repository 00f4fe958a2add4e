"""The load of a large Kubernetes cluster, modelled on etcd's own scale test, through the real Go client.

150,000 pods of 6 kB, 1,000 guarded updates per second, watches with previous values, paged lists, a compaction every
90 seconds, and one defragmentation of each member. `kubeload/main.go` generates it, so this group needs Go.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from bench import store, thresholds
from bench.connection import LoadError
from bench.contenders import FLAGS, Contender
from bench.cpu import Meter, memory_mib
from bench.figures import OTHERS, Sample
from bench.settings import Cell, Settings
from tests.kit.clusters.clusters import Cluster, cluster

GROUP: Final = "kubernetes"
SOURCE: Final = Path(__file__).with_name("kubeload")
POD_BYTES: Final = 6000
PODS: Final = 150_000
QUICK_PODS: Final = 300
TIMEOUT_S: Final = 3600.0
MEMORY_INTERVAL_S: Final = 0.2
QUOTA_FLAG: Final = f"--quota-backend-bytes={32 << 30}"
LIST_S: Final = 20.0
COMPACT_S: Final = 90.0
QUICK_COMPACT_S: Final = 0.7
RATE: Final = 1000
QUICK_RATE: Final = 50


def _load_flags(settings: Settings) -> list[str]:
    """The schedule, in compaction intervals. The first tick only records a revision; the second one compacts."""
    interval_s = settings.compact_s
    return [
        f"-rate={QUICK_RATE if settings.is_quick else RATE}",
        f"-for={interval_s * 2.4:g}s",
        f"-after-defrag={interval_s * 0.5:g}s",
        f"-compact={interval_s:g}s",
        f"-list={min(LIST_S, interval_s):g}s",
    ]


@contextlib.contextmanager
def _build(settings: Settings) -> Iterator[Path]:
    """Build the load generator. Raises LoadError."""
    go = shutil.which("go")
    if go is None:
        raise LoadError("the kubernetes group needs Go to build its load generator: install Go, or omit the group")
    with settings.temporary_directory() as directory:
        _run(go, "build", "-C", str(SOURCE), "-buildvcs=false", "-o", str(directory.resolve() / "kubeload"))
        yield directory / "kubeload"


def _run(*command: str) -> str:
    completed = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    if completed.returncode != 0:
        raise LoadError(f"{Path(command[0]).name} failed: {completed.stderr.strip()[-500:]}")
    return completed.stdout


@contextlib.contextmanager
def _peak_memory(pids: Sequence[int]) -> Iterator[list[float]]:
    """Sample the anonymous memory of the largest member, in MiB; the list holds the maximum."""
    peak = [0.0]
    finished = threading.Event()

    def sample() -> None:
        while not finished.wait(MEMORY_INTERVAL_S):
            peak[0] = max(peak[0], *(memory_mib([pid])[1] for pid in pids))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield peak
    finally:
        finished.set()
        thread.join()


def _restart_s(members: Cluster, contender: Contender) -> float:
    """Seconds from the start after kill -9 until the member is healthy."""
    name = members.seats[0].name
    members.members[name].kill()
    start_time = time.perf_counter()
    store.wait_healthy(members.start(name, contender.program))
    return time.perf_counter() - start_time


def measure(settings: Settings, contender: Contender, member_count: int) -> Sample:
    kubeload = settings.shared_resource("kubeload", lambda: _build(settings))
    programs = {f"m{number}": contender.program for number in range(member_count)}
    with settings.temporary_directory() as directory, cluster(directory, programs, *FLAGS, QUOTA_FLAG) as members:
        pids = [member.process.pid for member in members.members.values()]
        endpoints = ",".join(member.client_url for member in members.members.values())
        command = (str(kubeload), f"-endpoints={endpoints}", f"-pods={settings.pods}", f"-size={POD_BYTES}")
        with _peak_memory(pids) as peak:
            _run(*command, "fill")
            with Meter(pids) as meter:
                output = _run(*command, *_load_flags(settings), "run")
        figures = _figures(json.loads(output.splitlines()[-1]))
        return {
            **figures,
            "cpu_s": meter.servers_s,
            "peak_anon_mib": peak[0],
            "restart_s": _restart_s(members, contender),
            OTHERS: meter.others,
        }


def _figures(result: dict[str, Any]) -> dict[str, float]:
    if not result["events"] or not result["update_ms"]:
        raise LoadError(f"the load produced no updates or no watch events: {result}")
    figures = {"failed": result["failed"] + result["lists_expired"], "took_s": result["defrag_s"]}
    for figure, name in (
        ("p99_before_ms", "update_ms"),
        ("p99_during_ms", "update_during_ms"),
        ("p99_after_ms", "update_after_ms"),
        ("probe_p99_ms", "read_ms"),
        ("list_p99_ms", "list_ms"),
    ):
        if result[name]:  # a very short phase may contain no request
            figures[figure] = result[name]["p99"]
    return figures


def cells(is_quick: bool) -> list[Cell]:
    def cell(name: str, member_count: int) -> Cell:
        return Cell(
            GROUP,
            name,
            thresholds.KUBERNETES,
            lambda settings: settings.run_rounds(lambda contender: measure(settings, contender, member_count), 1),
        )

    return [
        cell("updates, lists, compactions and a defragmentation, one member", 1),
        cell("updates, lists, compactions and a defragmentation, three members", 3),
    ]
