"""Failover: the time without successful puts after a leader is killed.

A new put is sent to both surviving members every few milliseconds, over one connection each, regardless of how many are
pending: a put that was forwarded to the dead leader is lost and blocks until the server times it out.
"""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from bench.harness.cpu import Meter
from bench.loads.connection import Connection, LoadError, connect, grpc_message, run_loop
from bench.loads.workloads import PUT, put_request
from bench.reports.figures import OTHERS, Sample
from tests.kit.clusters.clusters import Cluster

INTERVAL_S: Final = 0.005
BEFORE_S: Final = 1.0
AFTER_S: Final = 1.0
PAUSE_MIN_S: Final = 0.1
"""A shorter gap between responses is not attributed to the loss of the leader."""
TIMEOUT_S: Final = 20.0


@dataclass(slots=True)
class _Puts:
    """The times of successful puts, by perf_counter."""

    successes: list[float] = field(default_factory=list)
    failed: int = 0


class _Writer(Connection):
    def __init__(self, authority: str, puts: _Puts) -> None:
        super().__init__(PUT, authority)
        self._puts = puts

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        if is_ok:
            self._puts.successes.append(now)
        else:
            self._puts.failed += 1


async def _kill_under_puts(cluster: Cluster, leader: str) -> float:
    """Kill a leader under load; returns the pause in seconds."""
    puts = _Puts()
    writers = {
        member.address: _Writer(member.address, puts) for name, member in cluster.members.items() if name != leader
    }
    message = grpc_message(put_request(b"while the leader dies"))
    killed_at = 0.0
    try:
        for address, writer in writers.items():
            await connect(address, writer)
        start_time = time.perf_counter()
        while True:
            now = time.perf_counter()
            for writer in writers.values():
                writer.begin_call(message, now)
                writer.flush()
            if not killed_at and now - start_time >= BEFORE_S:
                if not puts.successes:
                    raise LoadError("no put succeeded before the leader was killed")
                cluster.members[leader].kill()
                killed_at = time.perf_counter()
            if killed_at:
                pause = longest_pause(killed_at, puts.successes)
                if pause >= PAUSE_MIN_S and puts.successes[-1] - killed_at >= pause + AFTER_S:
                    return pause
                if now - killed_at > TIMEOUT_S:
                    raise LoadError(f"puts did not resume within {TIMEOUT_S:g} s after the leader was killed")
            await asyncio.sleep(INTERVAL_S)
    finally:
        for writer in writers.values():
            writer.close()


def longest_pause(killed_at: float, successes: Sequence[float]) -> float:
    """The longest gap between successes, from the kill to the last success. Times are sorted seconds of one clock.

    Responses to puts committed before the kill arrive shortly after it, so the gap need not begin with the kill.
    """
    times = [killed_at, *(success for success in successes if success > killed_at)]
    return max((after - before for before, after in itertools.pairwise(times)), default=0.0)


def measure(cluster: Cluster) -> Sample:
    """Kill the leader, wait until the new leader responds, and restart the killed member."""
    leader = cluster.leader()
    program = cluster.members[leader].program
    pids = [member.process.pid for name, member in cluster.members.items() if name != leader]
    with Meter(pids) as meter:
        pause = run_loop(_kill_under_puts(cluster, leader))
    cluster.start(leader, program)
    cluster.wait_healthy()
    return {"pause_s": pause, OTHERS: meter.others}
