"""The pause of a leader while many keys are deleted under a watch with `prev_kv`: `python -m bench.watched_delete`.

Three members with default timeouts are filled once. Each run starts a server on a copy of their data directories.
The exit status is 3 if balsad held an election.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Final, NamedTuple

from balsad.client import Client
from balsad.client.messages import WatchCreateRequest, WatchRequest
from balsad.errors import RequestError
from balsad.server.proto import rpc_pb2 as rpc
from bench.harness import contenders
from bench.harness.contenders import COMPILED, ETCD, FLAGS, UNCOMPILED, Contender
from bench.harness.cpu import Meter
from bench.loads import store
from bench.loads.background import background
from bench.loads.connection import LoadError, call
from bench.loads.workloads import large_key
from bench.page import OTHERS_MAX
from bench.reports.documents import markdown_table
from tests.kit.clusters.clusters import Cluster, cluster

TIMEOUT_S: Final = 600


class Result(NamedTuple):
    longest_ms: float
    response_s: float
    events_s: float
    elections: int
    errors: int
    others: float


async def _delete(url: str) -> tuple[float, float, int, bytes]:
    """Seconds until the response and until the events, the number of errors, and the message with the events."""
    key, end = b"large/", b"large0"
    async with Client([url], timeout=TIMEOUT_S) as watcher, asyncio.timeout(TIMEOUT_S):
        stream = await watcher.channel.stream("/etcdserverpb.Watch/Watch")
        stream.send(WatchRequest(create_request=WatchCreateRequest(key=key, range_end=end, prev_kv=True)))
        await stream.read()
        began, errors = time.perf_counter(), 0
        try:
            await watcher.kv.delete(key, prefix=True)
        except RequestError:
            errors = 1  # The server's timeout has passed, but it still deletes the keys.
        response_s = time.perf_counter() - began
        message = await stream.read()
        stream.cancel()
        return response_s, time.perf_counter() - began, errors, message or b""


def _term(members: Cluster) -> int:
    statuses = [call(member.address, "/etcdserverpb.Maintenance/Status", b"") for member in members.members.values()]
    return max(rpc.StatusResponse.FromString(status).raftTerm for status in statuses)


def measure(members: Cluster, keys: int) -> Result:
    """Raises LoadError."""
    leader = members.members[members.leader()]
    store.check_count(leader.address, keys)
    term = _term(members)
    pids = [member.process.pid for member in members.members.values()]
    with Meter(pids) as meter, background("prober", leader.address, "other") as prober:
        response_s, events_s, errors, message = asyncio.run(_delete(leader.client_url))
        members.wait_healthy()
    for member in members.members.values():
        store.check_count(member.address, 0)
    events = rpc.WatchResponse.FromString(message).events
    if len(events) != keys or events[-1].prev_kv.key != large_key(keys - 1):
        raise LoadError(f"the watcher did not get {keys} events with their previous values")
    return Result(prober.result["longest_ms"], response_s, events_s, _term(members) - term, errors, meter.others)


def run(servers: list[Contender], keys: int, rounds: int, directory: Path) -> dict[str, list[Result]]:
    """Raises LoadError."""
    results: dict[str, list[Result]] = {server.build: [] for server in servers}
    data, filled = directory / "data", directory / "filled"
    data.mkdir()
    names = ("m0", "m1", "m2")
    fastest = next((server for server in servers if server.build == COMPILED), servers[0])
    with cluster(data, dict.fromkeys(names, fastest.program), *FLAGS) as members:
        store.put_range(members.members[members.leader()].address, 0, keys)
        for member in members.members.values():
            store.check_count(member.address, keys)
        members.stop()
        data.rename(filled)
        for server in servers * rounds:
            shutil.copytree(filled, data)
            os.sync()
            for name in names:
                members.start(name, server.program)
            for name in names:
                store.wait_healthy(members.members[name])
            members.wait_healthy()
            results[server.build].append(measure(members, keys))
            print(server.build, results[server.build][-1], file=sys.stderr, flush=True)
            for member in members.members.values():
                member.kill()
            shutil.rmtree(data)
    return results


def render(results: dict[str, list[Result]], keys: int) -> str:
    def spread(field: str, digits: int) -> list[str]:
        columns = {build: [getattr(result, field) for result in runs] for build, runs in results.items()}
        cells = []
        for values in columns.values():
            median = statistics.median(values)
            text = f"{median:.{digits}f} ({min(values):.{digits}f}\N{EN DASH}{max(values):.{digits}f})"
            cells.append(f"**{text}**" if median > statistics.median(columns.get(ETCD, values)) else text)
        return cells

    rounds = min(map(len, results.values()))
    builds = [build if build == ETCD else build.capitalize() for build in results]
    rows = [
        ["longest response to another client, ms", *spread("longest_ms", 0)],
        ["until the response, s", *spread("response_s", 1)],
        ["until the watcher has the events, s", *spread("events_s", 1)],
        ["error responses in all runs", *(str(sum(result.errors for result in runs)) for runs in results.values())],
        ["elections in all runs", *(str(sum(result.elections for result in runs)) for runs in results.values())],
    ]
    return markdown_table([f"Delete of {keys:,} watched keys, median of {rounds} runs (range)", *builds], rows)


def main(arguments: list[str]) -> int:
    builds = (UNCOMPILED, COMPILED, ETCD)
    parser = argparse.ArgumentParser(prog="python -m bench.watched_delete", description=__doc__)
    parser.add_argument("--keys", type=int, default=500_000, help="number of keys (default: 500000)")
    parser.add_argument("--rounds", type=int, default=5, help="runs of each server (default: 5)")
    parser.add_argument("--form", action="append", choices=builds, help="measure only this server; may be repeated")
    options = parser.parse_args(arguments)
    if options.keys < 1 or options.rounds < 1:
        parser.error("--keys and --rounds must be at least 1")
    try:
        servers = [contenders.etcd() if build == ETCD else contenders.balsad(build) for build in options.form or builds]
        with tempfile.TemporaryDirectory() as directory:
            results = run(servers, options.keys, options.rounds, Path(directory))
    except LoadError as error:
        print(f"bench.watched_delete: {error}", file=sys.stderr)
        return 1
    print(render(results, options.keys))
    others = statistics.median(result.others for runs in results.values() for result in runs)
    if others > OTHERS_MAX:
        print(f"warning: other processes used {others:.2f} cores", file=sys.stderr)
    return 3 if any(result.elections for build in results.keys() - {ETCD} for result in results[build]) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
