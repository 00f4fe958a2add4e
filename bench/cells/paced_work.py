"""Background work that is done in passes, measured by the clock: a member may wait between them without using CPU time.

Each kind runs at a usual size and at ten times that.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.cells import leases
from bench.harness.contenders import FLAGS, Contender
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads.connection import LoadError, call
from bench.loads.load import Request, Target, send_all
from bench.loads.watch_load import Watches, run_watch_load
from bench.loads.workloads import PUT, RANGE, put_request, revision
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples, Threshold
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.processes.servers import Member

GROUP: Final = "paced-work"
TIMEOUT_S: Final = 120.0
TTL_S: Final = 3
_SNAPSHOT_PUTS: Final = 7000
"""More than the entries that a leader retains after a snapshot."""

Measure = Callable[[Settings, Contender, int], Sample]


def _put(address: str, count: int, keys: int, value_bytes: int) -> None:
    bodies = [put_request(b"paced/%07d" % (number % keys), bytes(value_bytes)) for number in range(count)]
    send_all(Request(PUT, bodies), Target(address, 10, 10), Meter([]))


def _time(members: list[Member], work: Callable[[], object]) -> Sample:
    with Meter([member.process.pid for member in members]) as meter:
        began = time.perf_counter()
        work()
        seconds = time.perf_counter() - began
    return {"seconds": seconds, "cpu_s": meter.servers_s, OTHERS: meter.others}


def _expire(settings: Settings, contender: Contender, count: int) -> Sample:
    """From the last grant on, so the time includes the TTL."""
    with settings.member(contender) as member:
        leases.grant(member.address, range(1, count + 1), Meter([]), TTL_S)
        return _time([member], partial(_wait_for_no_leases, member))


def _wait_for_no_leases(member: Member) -> None:
    _wait(lambda: not rpc.LeaseLeasesResponse.FromString(call(member.address, leases.LIST, b"")).leases, 0.1)


def _wait(condition: Callable[[], bool], interval_s: float) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise LoadError(f"the work was not done after {TIMEOUT_S:g} s")
        time.sleep(interval_s)


def _compact(settings: Settings, contender: Contender, count: int) -> Sample:
    with settings.member(contender) as member:
        _put(member.address, count, 1000, 100)
        request = rpc.CompactionRequest(revision=revision(member.address), physical=True).SerializeToString()
        return _time([member], partial(call, member.address, "/etcdserverpb.KV/Compact", request))


def _deliver(settings: Settings, contender: Contender, count: int) -> Sample:
    """Each watch has a range of its own, and all of them contain the key."""
    watches = Watches(10, count // 10, [(b"a%05d" % number, b"z") for number in range(count)])
    with settings.member(contender) as member:
        meter = Meter([member.process.pid])
        load = run_watch_load(member.address, watches, [b"key"], meter, window=20, puts=20)
    return {"seconds": load.seconds, "cpu_s": meter.servers_s, OTHERS: meter.others}


@contextlib.contextmanager
def _three_members(settings: Settings, contender: Contender, *flags: str) -> Iterator[tuple[Cluster, Member, str]]:
    """A cluster, its leader, and the name of a follower."""
    programs = dict.fromkeys(("m0", "m1", "m2"), contender.program)
    with settings.temporary_directory() as directory, cluster(directory, programs, *FLAGS, *flags) as running:
        leader = running.leader()
        yield running, running.members[leader], min(running.members.keys() - {leader})


def _catch_up(settings: Settings, contender: Contender, puts: int, value_bytes: int, snapshot_count: int) -> Sample:
    """From the start of a follower until it has the writes that it has missed."""
    with _three_members(settings, contender, f"--snapshot-count={snapshot_count}") as (running, leader, name):
        running.members[name].kill()
        _put(leader.address, puts, puts, value_bytes)
        last = revision(leader.address)
        follower = running.start(name, contender.program)
        return _time([leader, follower], partial(_wait, lambda: _local_revision(follower) >= last, 0.01))


def _local_revision(member: Member) -> int:
    """0 while the member does not serve."""
    request = rpc.RangeRequest(key=b"none", serializable=True).SerializeToString()
    try:
        return rpc.RangeResponse.FromString(call(member.address, RANGE, request)).header.revision
    except (LoadError, OSError):
        return 0


def _catch_up_from_log(settings: Settings, contender: Contender, count: int) -> Sample:
    return _catch_up(settings, contender, count, 256, 1_000_000)


def _catch_up_from_snapshot(settings: Settings, contender: Contender, mib: int) -> Sample:
    return _catch_up(settings, contender, _SNAPSHOT_PUTS, (mib << 20) // _SNAPSHOT_PUTS, 500)


def _read_ttls(settings: Settings, contender: Contender, count: int) -> Sample:
    with _three_members(settings, contender) as (running, leader, name):
        leases.grant(leader.address, [1], Meter([]))
        request = Request(leases.TIME_TO_LIVE, [rpc.LeaseTimeToLiveRequest(ID=1).SerializeToString()] * count)
        target = Target(running.members[name].address, 10, 10)
        return _time(list(running.members.values()), partial(send_all, request, target, Meter([])))


_WORK: Final[tuple[tuple[str, int, Measure], ...]] = (
    ("expiry of {:,} leases", 1000, _expire),
    ("compaction of {:,} revisions", 20_000, _compact),
    ("20 puts to {:,} overlapping watches", 1000, _deliver),
    ("a follower catches up with {:,} entries", 5000, _catch_up_from_log),
    ("a follower gets a snapshot of {:,} MiB", 20, _catch_up_from_snapshot),
    ("{:,} TTL reads through a follower", 1000, _read_ttls),
)


def _run(measure: Measure, size: int, settings: Settings) -> Samples:
    return settings.run_rounds(lambda contender: measure(settings, contender, size))


def cells(is_quick: bool) -> list[Cell]:
    limits = thresholds.both_builds(Threshold("seconds", at_most=1.5))
    return [
        Cell(GROUP, name.format(size), limits, partial(_run, measure, size))
        for name, usual, measure in _WORK
        for size in ((usual // 10,) if is_quick else (usual, 10 * usual))
    ]
