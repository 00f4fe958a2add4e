"""The server's CPU time for each kind of call. The calls run in order, on one store."""

from __future__ import annotations

import base64
import json
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Final

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proto import v3election_pb2, v3lock_pb2
from bench.breadth.ranking import Timing
from bench.breadth.requests import END, PREFIX, Connection, connected, sample_items
from bench.harness.contenders import FLAGS, Contender, etcd
from bench.harness.cpu import Meter
from tests.kit.processes.servers import start

_KEYS_PER_CALL: Final = 20
"""Small calls are repeated once for this many keys."""
_KEYS_PER_WAITER: Final = 1000
_ROUNDS: Final = 5
_RANGES: Final[dict[str, dict[str, Any]]] = {
    "range": {},
    "range, keys only": {"keys_only": True},
    "range, count only": {"count_only": True},
    "range, first page": {"limit": 500},
    "range, descending": {"sort_order": "DESCEND"},
    "range, sorted by value": {"sort_order": "ASCEND", "sort_target": "VALUE"},
    "range, sorted by revision": {"sort_order": "DESCEND", "sort_target": "MOD"},
    "range, newest key": {"sort_order": "DESCEND", "sort_target": "CREATE", "limit": 1},
    "range, filtered by revision": {"max_mod_revision": 3},
}


def measure(ours: Contender, key_count: int, directory: Path) -> list[Timing]:
    own, peer = (_seconds(contender, key_count, directory / contender.build) for contender in (ours, etcd()))
    return [Timing(f"server: {name}", own[name], peer[name]) for name in own]


def _seconds(contender: Contender, key_count: int, data_dir: Path) -> dict[str, float]:
    seconds = {}
    with start(contender.program, data_dir, *FLAGS) as member, connected(member.address) as connection:
        for name, run in _calls(connection, member.client_url, key_count):
            with Meter([member.process.pid]) as meter:
                run()
            seconds[name] = meter.servers_s
    return seconds


def _calls(connection: Connection, url: str, key_count: int) -> Iterator[tuple[str, Callable[[], object]]]:
    def one(method: str, request: Any) -> Callable[[], object]:
        return partial(connection.call, method, request)

    def many(method: str, make: Callable[[int], Any]) -> Callable[[], object]:
        return partial(connection.call_all, method, [make(number) for number in numbers])

    items, numbers = sample_items(key_count), range(1, key_count // _KEYS_PER_CALL + 1)
    everything = {"key": PREFIX, "range_end": END}
    yield "transactions of 128 puts", partial(connection.write, items)
    filled = connection.revision()
    yield "put", many("KV/Put", lambda number: rpc.PutRequest(key=items[number][0], value=items[number][1]))
    yield "get", many("KV/Range", lambda number: rpc.RangeRequest(key=items[number][0]))
    yield "compare and swap", many("KV/Txn", _create_if_absent)
    for name, options in _RANGES.items():
        yield name, one("KV/Range", rpc.RangeRequest(key=PREFIX, range_end=END, **options))
    yield "range at an old revision", one("KV/Range", rpc.RangeRequest(key=PREFIX, range_end=END, revision=filled))
    yield "compare of a range", one("KV/Txn", rpc.TxnRequest(compare=[{**everything, "result": "GREATER"}]))
    yield "range through the gateway", partial(_gateway_range, url)
    yield "watch from the first revision", partial(_watch_history, connection, key_count)

    yield "lease grant", many("Lease/LeaseGrant", lambda number: rpc.LeaseGrantRequest(ID=number, TTL=3600))
    yield "lease keep-alive", partial(_keep_alive, connection, numbers)
    yield "lease time to live", many("Lease/LeaseTimeToLive", lambda number: rpc.LeaseTimeToLiveRequest(ID=number))
    yield "lease list", one("Lease/LeaseLeases", rpc.LeaseLeasesRequest())
    waiters = range(1, max(2, key_count // _KEYS_PER_WAITER) + 1)
    yield "lock with waiters", partial(_contend, partial(_hold_lock, connection), waiters)
    yield "election with candidates", partial(_contend, partial(_lead, connection), waiters)
    connection.write(sample_items(key_count // 2, b"/leased/"), lease=1)
    yield "lease revoke with its keys", one("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=1))

    yield "hash of the keys", one("Maintenance/HashKV", rpc.HashKVRequest())
    yield "snapshot", lambda: sum(map(len, connection.stream("Maintenance/Snapshot", [rpc.SnapshotRequest()])))
    yield "defragment", one("Maintenance/Defragment", rpc.DefragmentRequest())
    yield "delete", many("KV/DeleteRange", lambda number: rpc.DeleteRangeRequest(key=items[number][0]))
    yield "delete a prefix", one("KV/DeleteRange", rpc.DeleteRangeRequest(key=PREFIX, range_end=END))
    connection.write(sample_items(1))
    compaction = rpc.CompactionRequest(revision=connection.revision(), physical=True)
    yield "compaction after that deletion", one("KV/Compact", compaction)


def _create_if_absent(number: int) -> rpc.TxnRequest:
    key = b"/created/%d" % number
    return rpc.TxnRequest(compare=[{"key": key, "version": 0}], success=[{"request_put": {"key": key}}])


def _gateway_range(url: str) -> None:
    body = json.dumps({"key": base64.b64encode(PREFIX).decode(), "range_end": base64.b64encode(END).decode()})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{url}/v3/kv/range", body.encode()) as response:
        response.read()


def _watch_history(connection: Connection, event_count: int) -> None:
    request = rpc.WatchRequest(create_request={"key": PREFIX, "range_end": END, "start_revision": 1})
    responses = connection.stream("Watch/Watch", [request])
    while event_count > 0:
        event_count -= len(rpc.WatchResponse.FromString(next(responses)).events)
    responses.cancel()


def _keep_alive(connection: Connection, leases: range) -> None:
    responses = connection.stream("Lease/LeaseKeepAlive", (rpc.LeaseKeepAliveRequest(ID=lease) for lease in leases))
    list(islice(responses, len(leases)))
    responses.cancel()


def _contend(hold: Callable[[int], None], leases: range) -> None:
    def hold_repeatedly(lease: int) -> None:
        for _ in range(_ROUNDS):
            hold(lease)

    with ThreadPoolExecutor(len(leases)) as pool:
        list(pool.map(hold_repeatedly, leases))


def _hold_lock(connection: Connection, lease: int) -> None:
    response = connection.call("/v3lockpb.Lock/Lock", v3lock_pb2.LockRequest(name=b"/lock", lease=lease))
    key = v3lock_pb2.LockResponse.FromString(response).key
    connection.call("/v3lockpb.Lock/Unlock", v3lock_pb2.UnlockRequest(key=key))


def _lead(connection: Connection, lease: int) -> None:
    request = v3election_pb2.CampaignRequest(name=b"/election", lease=lease, value=b"v")
    leader = v3election_pb2.CampaignResponse.FromString(connection.call("/v3electionpb.Election/Campaign", request))
    connection.call("/v3electionpb.Election/Resign", v3election_pb2.ResignRequest(leader=leader.leader))
