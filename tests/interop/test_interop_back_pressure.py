"""Back-pressure: an overloaded member rejects requests with etcd's error, and its memory stays bounded."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.errors import TooManyRequestsError
from balsad.server.config.budgets import CLIENT_BYTES
from balsad.server.proto import rpc_pb2
from bench.connection import Connection, call, connect, grpc_message, run_loop
from bench.workloads import PUT, RANGE, TXN, put_request, puts_request
from tests.kit.clients.v3 import connect as connect_v3
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import Member, balsad, real, start
from tests.kit.waiting import async_wait_until, wait_until

CONNECTIONS = 16
VALUE_BYTES = 1_400_000
CALLS = int(CLIENT_BYTES / 4 * 2.2 / VALUE_BYTES / CONNECTIONS)
MEMORY_MIB_MAX = 900
"""What waits is there as a request and as an entry: about 600. All that is pushed would be half as much again."""

REFUSALS = {TooManyRequestsError().text, "context deadline exceeded"}
"""The second for those that waited for a leader until their time was over."""


class Pusher(Connection):
    """Counts how its calls end; a repeated end, being a number in a header table, not always."""

    def __init__(self, path: str, authority: str, ends: Counter[str]) -> None:
        super().__init__(path, authority)
        self._ends = ends
        self.left = CALLS

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.left -= 1

    def on_connection_failed(self, reason: str) -> None:
        self.left = 0
        self._ends[f"connection: {reason}"] += 1

    def _check_trailers(self, block: bytes) -> bool:
        for text in REFUSALS:
            if text.encode() in block:
                self._ends[text] += 1
        return super()._check_trailers(block)


def resident_mib(member: Member) -> int:
    lines = Path(f"/proc/{member.process.pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS")).split()[1]) >> 10


def put_by_gateway(member: Member) -> tuple[int, Any]:
    request = urllib.request.Request(f"{member.client_url}/v3/kv/put", b'{"key": "aw==", "value": "dg=="}')
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, json.load(answer)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


async def push(member: Member, path: str, request: bytes) -> tuple[Counter[str], int, tuple[int, Any]]:
    """How the calls ended, the most memory the member had, in MiB, and what its gateway said when it was full."""
    ends: Counter[str] = Counter()
    pushers = [await connect(member.address, Pusher(path, member.address, ends)) for _ in range(CONNECTIONS)]
    message = grpc_message(request)
    for pusher in pushers:
        for _ in range(CALLS):
            pusher.begin_call(message, 0.0)
        pusher.flush()
    most = 0
    gateway: tuple[int, Any] = (0, None)

    async def sample_until_done() -> bool:
        nonlocal most, gateway
        most = max(most, resident_mib(member))
        is_done = not any(pusher.left for pusher in pushers)
        if not is_done and TooManyRequestsError().text in ends and path == PUT and gateway[0] == 0:
            gateway = await asyncio.to_thread(put_by_gateway, member)
        return is_done

    await async_wait_until(sample_until_done, lambda: f"all calls end: {ends}", interval_s=0.05)
    for pusher in pushers:
        pusher.close()
    return ends, most, gateway


@pytest.mark.long
def test_a_partitioned_member_rejects_requests_before_its_memory_is_full(tmp_path: Path) -> None:
    """etcd lets all of it wait: with a few times as much it takes gigabytes."""
    with cluster(tmp_path, dict.fromkeys(("m0", "m1", "m2"), balsad())) as one:
        alone = one.members["m0"]
        one.make_leader("m1")
        others = [one.members["m1"].process.pid, one.members["m2"].process.pid]
        for pid in others:
            os.kill(pid, signal.SIGSTOP)
        with connect_v3(alone.address) as v3:
            one.until("nobody leads", lambda: v3.status().leader == 0)

        def push_puts() -> tuple[int, Any] | None:
            ends, most, gateway = run_loop(push(alone, PUT, put_request(b"k", b"v" * VALUE_BYTES)))
            assert set(ends) == REFUSALS
            assert most < MEMORY_MIB_MAX
            # Waiting puts may time out and free the budget just before the gateway's put arrives.
            return gateway if gateway[0] not in (0, 504) else None

        gateway = wait_until(push_puts, "the gateway's put arrives while the budget is full", timeout_s=120)
        refusal = TooManyRequestsError()
        assert (gateway[0], gateway[1]["code"], gateway[1]["message"]) == (500, refusal.code, refusal.text)

        large_read = rpc_pb2.RangeRequest(key=b"k" * VALUE_BYTES).SerializeToString()
        ends, most, _ = run_loop(push(alone, RANGE, large_read))

        assert refusal.text in ends
        assert most < MEMORY_MIB_MAX
        for pid in others:
            os.kill(pid, signal.SIGCONT)
        one.until("it serves again", lambda: one.ctl("put", "k", "v", at="m0").strip() == "OK")
        assert rpc_pb2.RangeResponse.FromString(call(alone.address, RANGE, large_read)).count == 0
        one.assert_equal()


KEYS = 60_000
SLOW_TXNS = 12
UNAPPLIED = 8000


def slow_txn() -> bytes:
    """It counts all keys a hundred times, which takes etcd a while, and writes, so that it goes through the log."""
    count = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=b"k", range_end=b"l", count_only=True))
    put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=b"slow", value=b"v"))
    return rpc_pb2.TxnRequest(success=[put, *[count] * 100]).SerializeToString()


class Silent(Connection):
    """How its calls end is of no interest."""

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        pass

    def on_connection_failed(self, reason: str) -> None:
        pass


async def fall_behind(member: Member) -> tuple[grpc.RpcError, tuple[int, Any]]:
    """Have it commit more than it can apply; what it says then to a put, and to one by the gateway."""
    slow = await connect(member.address, Silent(TXN, member.address))
    quick = [await connect(member.address, Silent(PUT, member.address)) for _ in range(20)]
    for _ in range(SLOW_TXNS):
        slow.begin_call(grpc_message(slow_txn()), 0.0)
    slow.flush()
    await asyncio.sleep(0.2)
    for pusher in quick:
        for _ in range(UNAPPLIED // len(quick)):
            pusher.begin_call(grpc_message(put_request(b"q")), 0.0)
        pusher.flush()
    try:
        for _ in range(40):
            await asyncio.sleep(0.1)
            with connect_v3(member.address) as v3:
                try:
                    await asyncio.to_thread(v3.call, "KV/Put", rpc_pb2.PutRequest(key=b"q"), rpc_pb2.PutResponse, 0.1)
                except grpc.RpcError as error:
                    if error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
                        return error, await asyncio.to_thread(put_by_gateway, member)
    finally:
        for pusher in (slow, *quick):
            pusher.close()
    pytest.fail("it was never behind")


@pytest.mark.long
def test_the_too_many_requests_error_matches_etcd(tmp_path: Path) -> None:
    with start(real(), tmp_path / "real") as member:
        for first in range(0, KEYS, 100):
            puts = puts_request([b"k%07d" % number for number in range(first, first + 100)])
            call(member.address, TXN, puts)

        error, (status, body) = run_loop(fall_behind(member))

        ours = TooManyRequestsError()
        assert (error.code().value[0], error.details()) == (ours.code, ours.text)
        assert (status, body["code"], body["message"]) == (500, ours.code, ours.text)
        member.kill()
