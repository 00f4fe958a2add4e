"""The restart of one member with many pods after kill -9, with a warm and with a cold page cache."""

from __future__ import annotations

import os
import statistics
import time
from pathlib import Path
from typing import Final

from bench import go_generators, store, thresholds
from bench.contenders import Contender
from bench.cpu import Meter
from bench.figures import OTHERS, Sample
from bench.kubernetes import MEMBER_FLAGS
from bench.load import Request, Target, send_all
from bench.settings import Cell, Settings
from bench.stress import POD_BYTES, kubeload_command
from bench.workloads import PUT, put_request
from tests.kit.clusters.clusters import Cluster, cluster

GROUP: Final = "restart"
NAME: Final = "m0"
UPDATES: Final = 15_000
"""Enough for a Raft snapshot after the fill. Otherwise a start would read all pods from the WAL too."""
UPDATED_KEYS: Final = 100


def evict_from_page_cache(directory: Path) -> None:
    """Evict the files below a directory. No process may have them mapped."""
    for path in directory.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                os.fsync(file.fileno())  # dirty pages are not evicted
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _load_into_page_cache(directory: Path) -> None:
    """Read the files below a directory: some kernels reclaim idle pages within seconds."""
    for path in directory.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                while file.read(1 << 20):
                    pass


def _fill(settings: Settings, members: Cluster) -> None:
    go_generators.run(*kubeload_command(settings, members), "fill")
    puts = [put_request(b"/registry/pods/updated/%d" % number, os.urandom(POD_BYTES)) for number in range(UPDATED_KEYS)]
    repeats = 1 if settings.is_quick else UPDATES // UPDATED_KEYS
    send_all(Request(PUT, puts * repeats), Target(members.members[NAME].address, 1, 50), Meter([]))


def _restart(settings: Settings, members: Cluster, *, is_cold: bool) -> tuple[float, float]:
    """Seconds from the start until the member is healthy, and the cores that other processes used meanwhile."""
    killed = members.members[NAME]
    killed.kill()
    if is_cold:
        evict_from_page_cache(killed.data_dir)
    else:
        _load_into_page_cache(killed.data_dir)
    start_time = time.perf_counter()
    member = members.start(NAME, killed.program)
    with Meter([member.process.pid]) as meter:
        store.wait_healthy(member)
        seconds = time.perf_counter() - start_time
    store.check_count(member.address, settings.pods + UPDATED_KEYS)
    return seconds, meter.others


def measure(settings: Settings, contender: Contender) -> Sample:
    """Fill one store, and take the median of one restart for each round."""
    with (
        settings.temporary_directory() as directory,
        cluster(directory, {NAME: contender.program}, *MEMBER_FLAGS) as members,
    ):
        _fill(settings, members)
        warm = [_restart(settings, members, is_cold=False) for _ in range(settings.pairs)]
        cold = [_restart(settings, members, is_cold=True) for _ in range(settings.pairs)]
    return {
        "restart_s": statistics.median(seconds for seconds, _ in warm),
        "cold_restart_s": statistics.median(seconds for seconds, _ in cold),
        OTHERS: statistics.median(others for _, others in warm + cold),
    }


def cells(is_quick: bool) -> list[Cell]:
    return [
        Cell(
            GROUP,
            "one member after kill -9",
            thresholds.RESTART,
            lambda settings: settings.run_rounds(lambda contender: measure(settings, contender), 1),
        )
    ]
