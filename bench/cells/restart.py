"""The restart of one member with many pods after kill -9, with a warm and with a cold page cache."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from bench.cells.kubernetes import MEMBER_FLAGS
from bench.cells.stress import POD_BYTES, kubeload_command
from bench.harness.contenders import Contender
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads import go_generators, store
from bench.loads.load import Request, Target, send_all
from bench.loads.workloads import PUT, put_request
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples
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


@contextlib.contextmanager
def _killed_with_pods(settings: Settings, contender: Contender) -> Iterator[Cluster]:
    """A cluster of one member that was filled and killed."""
    puts = [put_request(b"/registry/pods/updated/%d" % number, os.urandom(POD_BYTES)) for number in range(UPDATED_KEYS)]
    repeats = 1 if settings.is_quick else UPDATES // UPDATED_KEYS
    with (
        settings.temporary_directory() as directory,
        cluster(directory, {NAME: contender.program}, *MEMBER_FLAGS) as members,
    ):
        go_generators.run(*kubeload_command(settings, members), "fill")
        send_all(Request(PUT, puts * repeats), Target(members.members[NAME].address, 1, 50), Meter([]))
        members.members[NAME].kill()
        yield members


def _restart(settings: Settings, members: Cluster, *, is_cold: bool) -> tuple[float, float]:
    """Seconds from the start until the member is healthy, and the cores that other processes used meanwhile."""
    killed = members.members[NAME]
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
    member.kill()
    return seconds, meter.others


def _round(settings: Settings, members: Cluster) -> Sample:
    warm_s, warm_others = _restart(settings, members, is_cold=False)
    cold_s, cold_others = _restart(settings, members, is_cold=True)
    return {"restart_s": warm_s, "cold_restart_s": cold_s, OTHERS: max(warm_others, cold_others)}


def measure(settings: Settings) -> Samples:
    """Fill one store for each contender, and restart it twice in each round."""
    with contextlib.ExitStack() as stack:
        clusters = {
            contender.build: stack.enter_context(_killed_with_pods(settings, contender))
            for contender in settings.contenders
        }
        return settings.run_rounds(lambda contender: _round(settings, clusters[contender.build]))


def cells(is_quick: bool) -> list[Cell]:
    return [Cell(GROUP, "one member after kill -9", thresholds.RESTART, measure)]
