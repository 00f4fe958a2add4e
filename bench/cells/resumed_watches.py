"""Watches that resume from old revisions, as after a restart: the time until all are current, and its cost.

Each watch has its own prefix, whose last change is marked. The history before that is on other keys, or on the
watched prefixes. The watches start at revisions spread over the older half of it.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads.background import background
from bench.loads.connection import Connection, LoadError, connect_all, grpc_message, run_loop
from bench.loads.load import Request, Target, send_all
from bench.loads.watch_load import MARK, TIMEOUT_S, WATCH
from bench.loads.workloads import PUT, put_request
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples, Threshold
from tests.kit.processes.servers import Member

GROUP: Final = "resumed-watches"
STREAMS: Final = 10
PREFIXES: Final = 2000
_VALUE: Final = b"v" * 100
_LIMITS: Final = thresholds.both_builds(
    Threshold("seconds", at_most=1.5), Threshold("longest_ms", at_most=100, of="ours")
)


class _ResumedWatches(Connection):
    """A stream of watches; `done` is set when each has got its marked event."""

    wants_data = True

    def __init__(self, authority: str, requests: list[bytes]) -> None:
        super().__init__(WATCH, authority)
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._requests = requests
        self._missing = len(requests)
        self._tail = b""

    def begin(self) -> None:
        stream = self.open_stream(time.perf_counter())
        for request in self._requests:
            self.send_message(stream, request)
        self.flush()

    def on_data(self, stream: int, data: bytes) -> None:
        data = self._tail + data
        self._missing -= data.count(MARK)
        self._tail = data[1 - len(MARK) :]
        if not self._missing and not self.done.done():
            self.done.set_result(None)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.on_connection_failed("the stream ended")

    def on_connection_failed(self, reason: str) -> None:
        if not self.done.done():
            self.done.set_exception(LoadError(f"watch: {reason} {self.failure or ''}"))


def _create_request(prefix: bytes, start_revision: int) -> bytes:
    create = rpc.WatchCreateRequest(key=prefix + b"/", range_end=prefix + b"0", start_revision=start_revision)
    return grpc_message(rpc.WatchRequest(create_request=create).SerializeToString())


async def _resume(address: str, requests: list[bytes], meter: Meter) -> float:
    """The seconds until all watches are current. Raises LoadError."""
    streams = [_ResumedWatches(address, requests[number::STREAMS]) for number in range(min(STREAMS, len(requests)))]
    try:
        await connect_all(address, streams)
        with meter:
            began = time.perf_counter()
            for stream in streams:
                stream.begin()
            await asyncio.wait_for(asyncio.gather(*(stream.done for stream in streams)), TIMEOUT_S)
            return time.perf_counter() - began
    except TimeoutError as error:
        raise LoadError(f"the watches were not current after {TIMEOUT_S:g} s") from error
    finally:
        for stream in streams:
            stream.close()


def _fill(address: str, revisions: int) -> None:
    """Write the history to the prefixes `busy/N`, and then mark these and the prefixes `quiet/N`."""
    history = [put_request(b"busy/%04d/key" % (number % PREFIXES), _VALUE) for number in range(revisions)]
    marks = [put_request(b"%b/%04d/last" % (kind, n), MARK) for kind in (b"busy", b"quiet") for n in range(PREFIXES)]
    for bodies in (history, marks):
        send_all(Request(PUT, bodies), Target(address, 10, 20), Meter([]))


def _run(kind: str, watches: int, revisions: int, settings: Settings) -> Samples:
    requests = [
        _create_request(b"%b/%04d" % (kind.encode(), number), 1 + number * revisions // (2 * watches))
        for number in range(watches)
    ]

    def measure(member: Member) -> Sample:
        meter = Meter([member.process.pid])
        with background("prober", member.address, "probe") as prober:
            seconds = run_loop(_resume(member.address, requests, meter))
        longest_ms = prober.result["longest_ms"]
        return {"seconds": seconds, "cpu_s": meter.servers_s, "longest_ms": longest_ms, OTHERS: meter.others}

    name = f"{GROUP} {revisions}"
    is_filled = name in settings.resources
    members = settings.shared_resource(name, settings.members)
    if not is_filled:
        for build, member in members.items():
            settings.progress.update(f"filling {build}")
            _fill(member.address, revisions)
    return settings.run_rounds(lambda contender: measure(members[contender.build]))


def cells(is_quick: bool) -> list[Cell]:
    return [
        Cell(
            GROUP,
            f"{watches:,} of {kind} prefixes, {revisions:,} revisions behind",
            _LIMITS,
            partial(_run, kind, watches, revisions),
        )
        for revisions in ((2000,) if is_quick else (20_000, 200_000))
        for kind in ("quiet", "busy")
        for watches in ((600,) if is_quick else (1, 600, PREFIXES))
    ]
