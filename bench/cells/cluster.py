"""Three-member clusters: load on all members, on the leader or on one follower, and leader failure.

Every contender's cluster runs throughout the group, but only one is under load at a time. The CPU time that the idle
clusters use for heartbeats counts as `others`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Final

from bench.cells import failover
from bench.cells.single import describe_clients, measure, warm_up
from bench.harness.contenders import FLAGS, Contender
from bench.harness.settings import Cell, Settings
from bench.loads.load import Target
from bench.loads.workloads import PUT_ONE, RANGE_LINEARIZABLE, TXN_ONE, Workload, fill
from bench.reports import thresholds
from bench.reports.figures import Sample, Samples
from tests.kit.clusters.clusters import Cluster, cluster

GROUP: Final = "cluster"
ROUTES: Final = ("all members", "leader", "follower")
NAMES: Final = ("m0", "m1", "m2")

Clusters = dict[str, Cluster]


@contextlib.contextmanager
def _start(settings: Settings) -> Iterator[Clusters]:
    """Start a three-member cluster for each contender and store the 1,000 test keys in it."""
    with settings.temporary_directory() as directory, contextlib.ExitStack() as stack:
        started = {}
        for contender in settings.contenders:
            settings.progress.update(f"three members, {contender.build}")
            cluster_dir = directory / contender.build
            cluster_dir.mkdir()
            programs = dict.fromkeys(NAMES, contender.program)
            running = started[contender.build] = stack.enter_context(cluster(cluster_dir, programs, *FLAGS))
            fill(running.members[running.leader()].address)
        yield started


def clusters(settings: Settings) -> Clusters:
    return settings.shared_resource("clusters", lambda: _start(settings))


def targets(running: Cluster, route: str, connections: int, streams: int) -> list[Target]:
    """The members to connect to; checks read from the first."""
    leader = running.leader()
    followers = [name for name in running.members if name != leader]
    if route != "all members":
        name = leader if route == "leader" else followers[0]
        return [Target(running.members[name].address, connections, streams)]
    names = [leader, *followers]
    shares = [connections * (index + 1) // 3 - connections * index // 3 for index in range(3)]
    return [
        Target(running.members[name].address, share, streams)
        for name, share in zip(names, shares, strict=True)
        if share
    ]


def _load_cell(workload: Workload, route: str, connections: int, streams: int) -> Cell:
    def measure_one(settings: Settings, contender: Contender) -> Sample:
        running = clusters(settings)[contender.build]
        load_targets = targets(running, route, connections, streams)
        warm_up(settings, workload, load_targets)
        return measure(settings, workload, load_targets, [member.process.pid for member in running.members.values()])

    def run(settings: Settings) -> Samples:
        return settings.run_rounds(lambda contender: measure_one(settings, contender))

    recipient = route if route == ROUTES[0] else "the " + route
    name = f"{workload.name} through {recipient}, {describe_clients(connections, streams)}"
    return Cell(GROUP, name, thresholds.cluster(workload.kind, route, connections * streams), run)


def _failover_cell() -> Cell:
    def run(settings: Settings) -> Samples:
        return settings.run_rounds(lambda contender: failover.measure(clusters(settings)[contender.build]))

    return Cell(GROUP, "the leader is killed under puts", thresholds.FAILOVER, run)


def cells(is_quick: bool) -> list[Cell]:
    loads = [
        _load_cell(workload, route, connections, streams)
        for workload in (PUT_ONE, RANGE_LINEARIZABLE, TXN_ONE)
        for connections, streams in ((1, 1), (10, 10), (100, 10))
        for route in (ROUTES[1:] if connections == 1 else ROUTES)
    ]
    return [*loads, _failover_cell()]
