"""Memory under small writes, at the same rate and the same number of writes for each server.

Puts of 256 bytes go to 1,000 keys for five minutes. Every minute, the history of more than a minute ago is compacted.
"""

from __future__ import annotations

import time
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter, peak_memory
from bench.harness.settings import Cell, Settings
from bench.loads import workloads
from bench.loads.connection import LoadError, call
from bench.loads.load import Target, send_all
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample
from tests.kit.clusters.clusters import cluster

GROUP: Final = "memory"
COMPACT: Final = "/etcdserverpb.KV/Compact"
INTERVALS: Final = 5
INTERVAL_S: Final = 60
QUICK_INTERVAL_S: Final = 1
CLIENTS: Final = 20
ROUNDS_MAX: Final = 3


def _write(address: str, interval_s: int, meter: Meter) -> int:
    """Put each key once a second; returns the number of puts. Raises LoadError."""
    began, puts, compacted_next = time.monotonic(), 0, 0
    for second in range(1, INTERVALS * interval_s + 1):
        puts += send_all(workloads.PUT_ONE.request, Target(address, 1, CLIENTS), meter).done
        if second % interval_s == 0:
            if compacted_next:
                call(address, COMPACT, rpc.CompactionRequest(revision=compacted_next).SerializeToString())
            compacted_next = workloads.revision(address)
        time.sleep(max(0.0, began + second - time.monotonic()))
    if puts != INTERVALS * interval_s * workloads.KEYS:
        raise LoadError(f"only {puts} puts were acknowledged")
    return puts


def measure(settings: Settings, contender: Contender, member_count: int) -> Sample:
    programs = {f"m{number}": contender.program for number in range(member_count)}
    with settings.temporary_directory() as directory, cluster(directory, programs, *FLAGS) as members:
        pids = [member.process.pid for member in members.members.values()]
        address = members.members[members.leader()].address
        with peak_memory(pids) as peak, Meter(pids) as meter:
            puts = _write(address, QUICK_INTERVAL_S if settings.is_quick else INTERVAL_S, Meter([]))
        return {"peak_anon_mib": peak[0], "puts_per_s": puts / meter.seconds, OTHERS: meter.others}


def cells(is_quick: bool) -> list[Cell]:
    def cell(name: str, member_count: int) -> Cell:
        return Cell(
            GROUP,
            f"1,000 small puts per second, {name}",
            thresholds.SMALL_WRITES,
            lambda settings: settings.run_rounds(
                lambda contender: measure(settings, contender, member_count), ROUNDS_MAX
            ),
        )

    return [cell("one member", 1), cell("three members", 3)]
