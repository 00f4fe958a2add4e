"""A stress test with Kubernetes objects, modelled on etcd's own scale test. On two cores it overloads etcd.

150,000 pods of 6 kB, 1,000 guarded updates per second, watches with previous values, paged lists, a compaction every
90 seconds, and one defragmentation of each member. `kubeload/main.go` generates it, so this group needs Go.
"""

from __future__ import annotations

import json
import time
from typing import Any, Final

from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter, peak_memory
from bench.harness.settings import Cell, Settings
from bench.loads import go_generators, store
from bench.loads.connection import LoadError
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample
from tests.kit.clusters.clusters import Cluster, cluster

GROUP: Final = "stress"
POD_BYTES: Final = 6000
PODS: Final = 150_000
QUICK_PODS: Final = 300
QUOTA_FLAG: Final = f"--quota-backend-bytes={32 << 30}"
LIST_S: Final = 20.0
COMPACT_S: Final = 90.0
QUICK_COMPACT_S: Final = 0.7
RATE: Final = 1000
QUICK_RATE: Final = 50
ROUNDS_MAX: Final = 3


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


def kubeload_command(settings: Settings, members: Cluster) -> list[str]:
    """The generator's command, without the subcommand. Raises LoadError."""
    program = go_generators.program(settings, "kubeload")
    endpoints = ",".join(member.client_url for member in members.members.values())
    return [program, f"-endpoints={endpoints}", f"-pods={settings.pods}", f"-size={POD_BYTES}"]


def _restart_s(members: Cluster, contender: Contender) -> float:
    """Seconds from the start after kill -9 until the member is healthy."""
    name = members.seats[0].name
    members.members[name].kill()
    start_time = time.perf_counter()
    store.wait_healthy(members.start(name, contender.program))
    return time.perf_counter() - start_time


def measure(settings: Settings, contender: Contender, member_count: int) -> Sample:
    programs = {f"m{number}": contender.program for number in range(member_count)}
    with settings.temporary_directory() as directory, cluster(directory, programs, *FLAGS, QUOTA_FLAG) as members:
        pids = [member.process.pid for member in members.members.values()]
        command = kubeload_command(settings, members)
        with peak_memory(pids) as peak:
            go_generators.run(*command, "fill")
            with Meter(pids) as meter:
                output = go_generators.run(*command, *_load_flags(settings), "run")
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
    figures = {
        "failed": result["failed"] + result["lists_expired"],
        "took_s": result["defrag_s"],
        "puts_per_s": result["updates_per_s"],
    }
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
            thresholds.STRESS,
            lambda settings: settings.run_rounds(
                lambda contender: measure(settings, contender, member_count), ROUNDS_MAX
            ),
        )

    return [
        cell("updates, lists, compactions and a defragmentation, one member", 1),
        cell("updates, lists, compactions and a defragmentation, three members", 3),
    ]
