"""Calls that diagnose or relieve an overload do not wait behind its cause.

The transport's clock stands still in these tests, so no place in a lane is freed by a timeout.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest

from balsad.server.api.http_lanes import classify_http
from balsad.server.api.mount import mount
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.limits import Limits
from balsad.server.transport.rpc_server import RpcServer
from tests.kit.clusters.server_kit import in_loop, running, until
from tests.kit.fakes.wire import RawClient, RawHttp1, Toy, window_update

BUDGET = 400_000
BURST = 30
"""More small requests than fit in a lane."""
GET = {"key": b"a"}
SERIALIZABLE_GET = {"key": b"a", "serializable": True}


@pytest.fixture
def toy() -> Toy:
    return Toy(Limits(held_bytes_max=BUDGET, crowd_bytes=BUDGET // 16))


@contextlib.asynccontextmanager
async def mounted(toy: Toy, directory: Path):
    async with running(directory, client_budget_bytes=BUDGET) as harness:
        mount(harness.member, toy.server, toy.server, RpcServer(), None, lambda: (0, 0))
        yield harness.member


def begin(client: RawClient, method: str, request) -> int:
    return client.call(f"/etcdserverpb.{method}", request.SerializeToString())


async def complete(client: RawClient, method: str, request) -> None:
    stream_id = begin(client, method, request)
    await until(lambda: client.toy.loop.turn() or stream_id not in client.connection.streams, method)
    assert client.answers[stream_id].status == 0


def send_http(toy: Toy, line: str, **fields) -> RawHttp1:
    client, body = RawHttp1(toy), json.dumps(fields)
    client.send(f"{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    return client


def test_serializable_reads_pass_the_calls_that_wait_for_a_quorum(toy: Toy, tmp_path: Path) -> None:
    calls = [
        ("KV/Range", rpc.RangeRequest(**GET), rpc.RangeRequest(**SERIALIZABLE_GET)),
        (
            "KV/Txn",
            rpc.TxnRequest(success=[{"request_range": GET}]),
            rpc.TxnRequest(success=[{"request_range": SERIALIZABLE_GET}]),
        ),
        ("Cluster/MemberList", rpc.MemberListRequest(linearizable=True), rpc.MemberListRequest()),
    ]

    async def scenario() -> None:
        async with mounted(toy, tmp_path) as member:
            member.proposals.reads_are_local = False
            client = RawClient(toy).open()
            for method, linearizable, serializable in calls:
                waiting = {begin(client, method, linearizable) for _ in range(BURST)}

                stream_id = begin(client, method, serializable)

                assert client.answers[stream_id].status == 0
                assert waiting <= client.connection.streams.keys()

    in_loop(scenario())


def test_priority_calls_pass_the_unread_responses_of_their_connection(toy: Toy, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with mounted(toy, tmp_path):
            client = RawClient(toy).open()
            client.send(window_update(0, 1 << 30))
            await complete(client, "Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=1, TTL=100))
            await complete(client, "KV/Put", rpc.PutRequest(key=b"k", value=bytes(300_000)))
            for _ in range(4):
                begin(client, "KV/Put", rpc.PutRequest(key=b"k", ignore_value=True, prev_kv=True))
            await until(lambda: client.connection.is_backlogged)
            begin(client, "KV/Txn", rpc.TxnRequest(success=[{"request_put": GET}]))

            await complete(client, "Maintenance/Status", rpc.StatusRequest())
            await complete(client, "Maintenance/Alarm", rpc.AlarmRequest())
            await complete(client, "KV/Txn", rpc.TxnRequest(success=[{"request_range": GET}]))
            await complete(client, "Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=1))
            await complete(client, "KV/Compact", rpc.CompactionRequest(revision=2))
            for _ in range(BURST):
                await complete(client, "KV/Range", rpc.RangeRequest(**GET))

            assert len(client.connection.deferred) == 1

    in_loop(scenario())


@pytest.mark.parametrize("line", ["POST /v3/lock/lock", "POST /v3/election/campaign"])
def test_waiters_for_one_name_do_not_delay_another_name(toy: Toy, tmp_path: Path, line: str) -> None:
    async def scenario() -> None:
        async with mounted(toy, tmp_path):
            waiters = [send_http(toy, line, name="YQ==") for _ in range(BURST)]

            other = send_http(toy, line, name="Yg==")

            await until(lambda: toy.loop.turn() or other.sink.written)
            assert other.sink.written.startswith(b"HTTP/1.1 200")
            assert sum(bool(waiter.sink.written) for waiter in waiters) == 1
            for waiter in waiters:
                waiter.connection.connection_lost(None)
            # Only the gateway's loopback and `other` remain once the waiters have left.
            await until(lambda: toy.loop.turn() or len(toy.server.connections) == 2)

    in_loop(scenario())


def test_http_requests_do_not_wait_for_other_routes(toy: Toy) -> None:
    started = []
    toy.server.http = lambda request, responder: started.append(f"{request.method} {request.target}")
    toy.server.budget.admission.classify_http = classify_http
    for line in ("POST /v3/kv/put", "POST /v3/kv/range", "PUT /v2/keys/{}", "GET /v2/keys/{}?quorum=true"):
        for number in range(BURST):
            send_http(toy, line.format(number))
    assert len(started) < BURST
    started.clear()
    lines = [
        "GET /health?exclude=NOSPACE&serializable=true",
        "GET /readyz?verbose",
        "GET /v2/keys/a?recursive=true",
        "POST /v3/maintenance/status",
        "POST /v3beta/lease/keepalive",
        "POST /v3/lock/unlock",
    ]

    for line in lines:
        send_http(toy, line)
    send_http(toy, "POST /v3/kv/range", serializable=True)

    assert started == [*lines, "POST /v3/kv/range"]
