"""Paginated listing of a large prefix, as Kubernetes does it: every page reports how many keys remain.

Later pages are read at the revision of the first and start after the last key of the previous page, so that together
they form one consistent listing.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.cells.single import make_sample
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads.connection import GRPC_PREFIX, Connection, LoadError, connect, grpc_message, run_loop
from bench.loads.load import Load, Request, Target, percentile, send_all
from bench.loads.workloads import RANGE, TXN, puts_request
from bench.reports import thresholds
from bench.reports.figures import Sample, Samples, Threshold
from tests.kit.processes.servers import Member

GROUP: Final = "listing"
LIMIT: Final = 500
PREFIX: Final = b"listed/"
PREFIX_END: Final = b"listed0"
LISTINGS: Final = 3
"""Number of listings per round."""


def listed_key(number: int) -> bytes:
    return b"%b%08d" % (PREFIX, number)


def fill(address: str, keys: int) -> None:
    """Raises LoadError."""
    bodies = [
        puts_request([listed_key(number) for number in range(first, min(first + 100, keys))])
        for first in range(0, keys, 100)
    ]
    send_all(Request(TXN, bodies), Target(address, 1, 4), Meter([]))


class _Listing(Connection):
    """Requests the pages of repeated listings in sequence and checks every response."""

    wants_data = True

    def __init__(self, authority: str, keys: int, listings: int, revision: int) -> None:
        super().__init__(RANGE, authority)
        self.latencies: list[float] = []
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._keys = keys
        self._listings_left = listings
        self._listed = 0
        self._revision = self._given_revision = revision
        self._next_key = PREFIX
        self._parts: list[bytes] = []

    def request_page(self, now: float) -> None:
        request = rpc.RangeRequest(key=self._next_key, range_end=PREFIX_END, limit=LIMIT, revision=self._revision)
        self.begin_call(grpc_message(request.SerializeToString()), now)
        self.flush()

    def on_data(self, stream: int, data: bytes) -> None:
        self._parts.append(data)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.latencies.append(now - started)
        response = rpc.RangeResponse.FromString(b"".join(self._parts)[GRPC_PREFIX:])
        self._parts = []
        remaining = self._keys - self._listed
        expected = min(LIMIT, remaining)
        if (
            not is_ok
            or response.count != remaining
            or len(response.kvs) != expected
            or response.more != (remaining > expected)
        ):
            self.on_connection_failed(
                f"wrong page after {self._listed} keys: count {response.count}, {len(response.kvs)} keys"
            )
            return
        if response.kvs[-1].key != listed_key(self._listed + expected - 1):
            self.on_connection_failed(f"wrong last key: {response.kvs[-1].key!r}")
            return
        self._listed += expected
        self._revision = self._revision or response.header.revision
        self._next_key = response.kvs[-1].key + b"\0"
        if not response.more:
            self._listings_left -= 1
            self._listed, self._revision, self._next_key = 0, self._given_revision, PREFIX
        if self._listings_left:
            self.request_page(time.perf_counter())
        elif not self.done.done():
            self.done.set_result(None)

    def on_connection_failed(self, reason: str) -> None:
        if not self.done.done():
            self.done.set_exception(LoadError(f"listing: {reason} {self.failure or ''}"))


async def _drive(address: str, keys: int, listings: int, meter: Meter, revision: int) -> Load:
    client = _Listing(address, keys, listings, revision)
    try:
        await connect(address, client)
        with meter:
            start_time = time.perf_counter()
            client.request_page(start_time)
            await client.done
            elapsed_s = time.perf_counter() - start_time
    finally:
        client.close()
    ordered = sorted(client.latencies)
    return Load(
        done=len(ordered),
        failed=0,
        seconds=elapsed_s,
        p50_s=percentile(ordered, 0.5),
        p99_s=percentile(ordered, 0.99),
        response_bytes=client.data_bytes / len(ordered),
    )


def run_listings(address: str, keys: int, listings: int, meter: Meter, revision: int = 0) -> Load:
    """List all keys repeatedly, at a revision (0: the newest); each page counts as one call. Raises LoadError."""
    return run_loop(_drive(address, keys, listings, meter, revision))


def _cell(keys: int) -> Cell:
    def measure_one(member: Member) -> Sample:
        pids = [member.process.pid]
        meter = Meter(pids)
        load = run_listings(member.address, keys, LISTINGS, meter)
        return {**make_sample(load, meter, pids), "seconds": load.seconds / LISTINGS}

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            for build, member in members.items():
                settings.progress.update(f"{keys} keys, {build}")
                fill(member.address, keys)
                run_listings(member.address, keys, 1, Meter([]))
            return settings.run_rounds(lambda contender: measure_one(members[contender.build]))

    # For each page of 500 keys, etcd scans all remaining keys to count them; balsad must not.
    limits = thresholds.both_builds(Threshold("per_s", at_least=10.0), thresholds.P99_NO_WORSE)
    return Cell(GROUP, f"listing of {keys} keys in pages of {LIMIT}, 1 client", limits, run)


def cells(is_quick: bool) -> list[Cell]:
    return [_cell(10_000 if is_quick else 100_000)]
