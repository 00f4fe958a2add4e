"""One member with ten thousand connections, a hundred thousand leases, values of 1 MiB."""

from __future__ import annotations

import dataclasses
import itertools
import resource
import time
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.cells import leases
from bench.cells.single import describe_clients, load_cell, make_sample, measure, warm_up
from bench.harness.contenders import Contender
from bench.harness.cpu import Meter, memory_mib
from bench.harness.settings import Cell, Settings
from bench.loads import load
from bench.loads.background import background
from bench.loads.load import Request, Target
from bench.loads.workloads import (
    PUT,
    PUT_ONE,
    RANGE,
    RANGE_LINEARIZABLE,
    Workload,
    fill,
    is_put,
    put_request,
    revision,
    stored_key,
)
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples
from tests.kit.processes.servers import Member

GROUP: Final = "scale"
ROUNDS_MAX: Final = 3
SPARE_FILES: Final = 500
MIB: Final = 1 << 20
BIG_VALUE: Final = b"v" * MIB
BIG_KEY: Final = b"big"
LARGE_QUOTA_FLAGS: Final = ("--quota-backend-bytes=8589934592",)
EXPIRING_TTL_S: Final = 5
WRITERS_MAX: Final = 4000
"""Maximum number of concurrent writers. With 10,000, etcd rejects some: its apply backlog exceeds 5,000 entries."""


def connection_count(requested: int) -> int:
    """`requested` connections, or as many as this process and a server may open."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return requested if hard == resource.RLIM_INFINITY else min(requested, hard - SPARE_FILES)


def _many_connections_cell(workload: Workload, connections: int) -> Cell:
    """All connections send requests. Uses the built-in generator, which connects in batches before timing starts."""
    cell = load_cell(GROUP, workload, connections, 1, thresholds.single(workload.kind, connections))
    return dataclasses.replace(
        cell, run=lambda settings: cell.run(dataclasses.replace(settings, generate=load.generate))
    )


def _idle_connections_cell(workload: Workload, connections: int) -> Cell:
    """Most connections are open but idle."""

    def measure_one(settings: Settings, member: Member) -> Sample:
        pids = [member.process.pid]
        before = memory_mib(pids)[1]
        with background("idle", member.address, str(connections)):
            kib_per_connection = (memory_mib(pids)[1] - before) / connections * 1024
            sample = measure(settings, workload, [Target(member.address, 10, 10)], pids)
        return {**sample, "kib_each": kib_per_connection}

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            for member in members.values():
                fill(member.address)
                warm_up(settings, workload, [Target(member.address, 10, 10)])
            return settings.run_rounds(lambda contender: measure_one(settings, members[contender.build]))

    name = f"{workload.name}, {describe_clients(10, 10)}, beside {connections} silent connections"
    return Cell(GROUP, name, thresholds.single(workload.kind, 100), run)


def _grant_cell(count: int) -> Cell:
    def measure_one(settings: Settings, contender: Contender) -> Sample:
        with settings.member(contender) as member:
            pids = [member.process.pid]
            before = memory_mib(pids)[1]
            meter = Meter(pids)
            sample = make_sample(leases.grant(member.address, range(1, count + 1), meter), meter, pids)
            return {**sample, "kib_each": (memory_mib(pids)[1] - before) / count * 1024}

    return Cell(
        GROUP,
        f"grant of {count} leases, {describe_clients(10, 10)}",
        thresholds.both_builds(*thresholds.NO_WORSE),
        lambda settings: settings.run_rounds(lambda contender: measure_one(settings, contender), ROUNDS_MAX),
    )


def _keep_alive_cell(count: int) -> Cell:
    lease_ids = range(1, count + 1)

    def measure_one(member: Member) -> Sample:
        pids = [member.process.pid]
        meter = Meter(pids)
        return make_sample(leases.keep_alive(member.address, lease_ids, meter), meter, pids)

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            for build, member in members.items():
                settings.progress.update(f"{count} leases, {build}")
                leases.grant(member.address, lease_ids, Meter([]))
            return settings.run_rounds(lambda contender: measure_one(members[contender.build]))

    name = f"keep-alive of {count} leases, {leases.STREAMS} streams, {leases.IN_FLIGHT} unanswered on each"
    return Cell(GROUP, name, thresholds.both_builds(*thresholds.NO_WORSE), run)


def _expiry_cell(held: int, expiring: int) -> Cell:
    """Expiry of many leases: its delay, its CPU time, and the latency of concurrent reads."""
    first_ids = itertools.count(held + 1, expiring)

    def measure_one(member: Member, ttl_s: int) -> Sample:
        pids = [member.process.pid]
        first = next(first_ids)
        lease_ids = range(first, first + expiring)
        leases.grant(member.address, lease_ids, Meter([]), ttl_s)
        due = time.perf_counter() + ttl_s
        leases.attach_keys(member.address, lease_ids)
        with Meter(pids) as meter, background("prober", member.address, stored_key(0).decode()) as prober:
            leases.wait_expired(member.address)
            delay_s = time.perf_counter() - due
        return {
            "late_s": delay_s,
            "cpu_us": meter.servers_s / expiring * 1e6,
            "probe_p99_ms": prober.result["p99_ms"],
            "longest_ms": prober.result["longest_ms"],
            OTHERS: meter.others,
        }

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            for build, member in members.items():
                settings.progress.update(f"{held} leases, {build}")
                fill(member.address)
                leases.grant(member.address, range(1, held + 1), Meter([]))
            # The leases must live until they have their keys, which takes longer if the members share a core.
            ttl_s = EXPIRING_TTL_S * (len(members) if settings.is_concurrent else 1)
            return settings.run_rounds(lambda contender: measure_one(members[contender.build], ttl_s), ROUNDS_MAX)

    name = f"expiry of {expiring} leases with a key each, of {held + expiring}, under a one-key range every 5 ms"
    return Cell(GROUP, name, thresholds.EXPIRY, run)


BIG_RANGE: Final = Workload(
    "range of 1 MiB",
    "linearizable range of 1 MiB",
    Request(RANGE, (rpc.RangeRequest(key=BIG_KEY).SerializeToString(),)),
    0,
    lambda response: rpc.RangeResponse.FromString(response).kvs[0].value == BIG_VALUE,
)
BIG_PUT: Final = Workload("put of 1 MiB", "put of 1 MiB", Request(PUT, (put_request(BIG_KEY, BIG_VALUE),)), 1, is_put)


def _big_put_cell(clients: int, puts: int) -> Cell:
    """Uses a fixed number of puts: with a fixed duration, the faster server would have to store more."""

    def measure_one(member: Member) -> Sample:
        pids = [member.process.pid]
        expected_bytes = BIG_PUT.probe(member.address)
        before = revision(member.address)
        meter = Meter(pids)
        request = Request(PUT, [BIG_PUT.request.bodies[0]] * puts)
        result = load.send_all(request, Target(member.address, clients, 1), meter)
        BIG_PUT.validate(result, expected_bytes, revision(member.address) - before)
        return make_sample(result, meter, pids)

    def run(settings: Settings) -> Samples:
        with settings.members(*LARGE_QUOTA_FLAGS) as members:
            return settings.run_rounds(lambda contender: measure_one(members[contender.build]))

    return Cell(
        GROUP, f"{puts} puts of 1 MiB, {describe_clients(clients, 1)}", thresholds.single("put of 1 MiB", clients), run
    )


def _big_range_cell(clients: int) -> Cell:
    def run(settings: Settings) -> Samples:
        with settings.members(*LARGE_QUOTA_FLAGS) as members:
            for member in members.values():
                BIG_PUT.probe(member.address)
            return settings.run_rounds(
                lambda contender: measure(
                    settings,
                    BIG_RANGE,
                    [Target(members[contender.build].address, clients, 1)],
                    [members[contender.build].process.pid],
                )
            )

    return Cell(
        GROUP, f"{BIG_RANGE.name}, {describe_clients(clients, 1)}", thresholds.single(BIG_RANGE.kind, clients), run
    )


def cells(is_quick: bool) -> list[Cell]:
    connections = connection_count(1000 if is_quick else 10_000)
    lease_count = 5_000 if is_quick else 100_000
    expiring = 1_000 if is_quick else 20_000
    return [
        _many_connections_cell(PUT_ONE, min(connections, WRITERS_MAX)),
        _many_connections_cell(RANGE_LINEARIZABLE, connections),
        *(_idle_connections_cell(workload, connections) for workload in (PUT_ONE, RANGE_LINEARIZABLE)),
        _grant_cell(lease_count),
        _keep_alive_cell(lease_count),
        _expiry_cell(lease_count - expiring, expiring),
        *(_big_put_cell(clients, 20 if is_quick else 100) for clients in (1, 10)),
        *(_big_range_cell(clients) for clients in (1, 10)),
    ]
