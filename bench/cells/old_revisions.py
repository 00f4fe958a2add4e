"""CPU time of a listing in pages at an old revision, after the listed keys or other keys have changed.

Each round lists at a revision that no request has read before, so that no server profits from an earlier round.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads import listing_load
from bench.loads.connection import call
from bench.loads.load import Request, Target, send_all
from bench.loads.workloads import PUT
from bench.reports import thresholds
from bench.reports.figures import OTHERS, Sample, Samples, Threshold
from tests.kit.processes.servers import Member

GROUP: Final = "old-revisions"
UNRELATED_WRITES: Final = 2100
_UNRELATED: Final = rpc.PutRequest(key=b"unrelated").SerializeToString()


def _delete(address: str, keys: int) -> None:
    # In parts, as etcd's response to one large delete may time out.
    for first in range(0, keys, 20_000):
        start, end = listing_load.listed_key(first), listing_load.listed_key(first + 20_000)
        call(
            address,
            "/etcdserverpb.KV/DeleteRange",
            rpc.DeleteRangeRequest(key=start, range_end=end).SerializeToString(),
        )


def _write_unrelated(address: str, keys: int) -> None:
    send_all(Request(PUT, [_UNRELATED] * UNRELATED_WRITES), Target(address, 1, 100), Meter([]))


CHANGES: Final[dict[str, Callable[[str, int], None]]] = {
    "a rewrite of all keys": listing_load.fill,
    "their deletion": _delete,
    f"{UNRELATED_WRITES:,} unrelated writes": _write_unrelated,
}


def _run(keys: int, change: str, settings: Settings) -> Samples:
    revisions: dict[str, list[int]] = {}

    def measure(build: str, member: Member) -> Sample:
        with Meter([member.process.pid]) as meter:
            listing_load.run_listings(member.address, keys, 1, Meter([]), revisions[build].pop())
        return {"cpu_s": meter.servers_s, OTHERS: meter.others}

    with settings.members() as members:
        for build, member in members.items():
            settings.progress.update(f"filling {build}")
            listing_load.fill(member.address, keys)
            responses = [call(member.address, PUT, _UNRELATED) for _ in range(settings.pairs)]
            revisions[build] = [rpc.PutResponse.FromString(response).header.revision for response in responses]
            CHANGES[change](member.address, keys)
        return settings.run_rounds(lambda contender: measure(contender.build, members[contender.build]))


def cells(is_quick: bool) -> list[Cell]:
    limits = thresholds.both_builds(Threshold("cpu_s", at_most=1.0))
    return [
        Cell(GROUP, f"listing of {keys:,} keys after {change}", limits, partial(_run, keys, change))
        for keys in ((2000,) if is_quick else (20_000, 200_000))
        for change in CHANGES
    ]
