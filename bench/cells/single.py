"""One member under load: puts, ranges and transactions, by 1, 100 and 1000 clients.

Clients that share a connection are separate streams on it. Every cell starts new members with 1,000 keys, so that its
results do not depend on earlier cells.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from bench.harness.cpu import Meter, memory_mib
from bench.harness.settings import Cell, Settings
from bench.loads.load import Load, Target
from bench.loads.workloads import (
    PUT_ONE,
    RANGE_LINEARIZABLE,
    RANGE_MANY,
    RANGE_SERIALIZABLE,
    TXN_ONE,
    Workload,
    fill,
    revision,
)
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples

GROUP: Final = "single"
WARM_UP_S: Final = 0.3


def make_sample(load: Load, meter: Meter, pids: Sequence[int]) -> Sample:
    """The figures of a load on these servers."""
    rss, anonymous = memory_mib(pids)
    return {
        "per_s": load.per_second,
        "p50_ms": load.p50_s * 1000,
        "p99_ms": load.p99_s * 1000,
        "cpu_us": meter.servers_s / load.done * 1e6,
        "rss_mib": rss,
        "anon_mib": anonymous,
        OTHERS: meter.others,
    }


def measure(
    settings: Settings, workload: Workload, targets: Sequence[Target], pids: Sequence[int], plain_address: str = ""
) -> Sample:
    """Measure one load on a member or cluster. Raises LoadError if the requests were not carried out.

    If the first target uses TLS, the checks before and after the load use `plain_address`.
    """
    address, token = plain_address or targets[0].address, targets[0].token
    expected_bytes = workload.probe(address, token)
    revision_before = revision(address, token)
    meter = Meter(pids)
    load = settings.generate(workload.request, targets, settings.seconds, meter)
    workload.validate(load, expected_bytes, revision(address, token) - revision_before)
    workload.probe(address, token)
    return make_sample(load, meter, pids)


def warm_up(settings: Settings, workload: Workload, targets: Sequence[Target], seconds: float = WARM_UP_S) -> None:
    settings.generate(workload.request, targets, seconds, Meter([]))


def load_cell(group: str, workload: Workload, connections: int, streams: int, limits: thresholds.Thresholds) -> Cell:
    """A cell of one workload on one member."""

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            targets = {build: [Target(member.address, connections, streams)] for build, member in members.items()}
            for build, member in members.items():
                fill(member.address)
                warm_up(settings, workload, targets[build])
            return settings.run_rounds(
                lambda contender: measure(
                    settings, workload, targets[contender.build], [members[contender.build].process.pid]
                )
            )

    return Cell(group, f"{workload.name}, {describe_clients(connections, streams)}", limits, run)


def describe_clients(connections: int, streams: int) -> str:
    clients = connections * streams
    if clients == 1:
        return "1 client"
    return f"{clients} clients on {connections} connection{'s' if connections > 1 else ''}"


def cells(is_quick: bool) -> list[Cell]:
    all_counts = ((1, 1), (1, 100), (10, 10), (100, 1), (100, 10))
    main_counts = ((1, 1), (10, 10), (100, 10))
    client_counts = {
        PUT_ONE: (*all_counts, (1000, 1)),
        RANGE_LINEARIZABLE: all_counts,
        RANGE_SERIALIZABLE: all_counts,
        RANGE_MANY: main_counts,
        TXN_ONE: main_counts,
    }
    return [
        load_cell(GROUP, workload, connections, streams, thresholds.single(workload.kind, connections * streams))
        for workload, pairs in client_counts.items()
        for connections, streams in pairs
    ]
