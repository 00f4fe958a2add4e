"""Back-pressure: an overloaded member without a quorum delays requests, and its memory stays bounded."""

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
from balsad.server.proto import rpc_pb2
from bench.loads.connection import Connection, call, connect, grpc_message, run_loop
from bench.loads.workloads import PUT, TXN, put_request, puts_request
from tests.kit.clients.v3 import connect as connect_v3
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import Member, balsad, real, start
from tests.kit.waiting import TIMEOUT_S, async_wait_until

CONNECTIONS = 16
VALUE_BYTES = 1_400_000
CALLS = 12
MEMORY_LIMIT_MIB = 256
"""Less than the requests of one burst."""
TIMEOUTS = {"etcdserver: request timed out", "context deadline exceeded"}


class Pusher(Connection):
    """Records which errors end its calls. The counts are lower bounds: identical trailers are checked only once."""

    def __init__(self, path: str, authority: str, ends: Counter[str]) -> None:
        super().__init__(path, authority)
        self._errors = ends
        self.left = CALLS

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.left -= 1

    def on_connection_failed(self, reason: str) -> None:
        self.left = 0
        self._errors[f"connection: {reason}"] += 1

    def abort(self) -> None:
        """Close without waiting for the member to read the rest."""
        self._transport.abort()

    def _check_trailers(self, block: bytes) -> bool:
        for text in (*TIMEOUTS, TooManyRequestsError.message):
            if text.encode() in block:
                self._errors[text] += 1
        return super()._check_trailers(block)


def resident_mib(member: Member) -> int:
    lines = Path(f"/proc/{member.process.pid}/status").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("VmRSS")).split()[1]) >> 10


def put_by_gateway(member: Member) -> tuple[int, Any]:
    request = urllib.request.Request(f"{member.client_url}/v3/kv/put", b'{"key": "aw==", "value": "dg=="}')
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        with error:
            return error.code, json.load(error)


async def push(member: Member, path: str, request: bytes) -> tuple[Counter[str], int]:
    """Flood the member until the first calls end. Return the errors and its peak RSS in MiB."""
    errors: Counter[str] = Counter()
    pushers = [await connect(member.address, Pusher(path, member.address, errors)) for _ in range(CONNECTIONS)]
    for pusher in pushers:
        for _ in range(CALLS):
            pusher.begin_call(grpc_message(request), 0.0)
        pusher.flush()
    samples: list[int] = []
    await async_wait_until(lambda: samples.append(resident_mib(member)) or errors, "a call ends", interval_s=0.05)
    seen = errors.copy()
    for pusher in pushers:
        pusher.abort()
    await asyncio.sleep(0)
    return seen, max(samples)


@pytest.mark.long
@pytest.mark.parametrize("path", [PUT, "/etcdserverpb.Auth/Authenticate"])
def test_a_partitioned_member_stays_within_its_memory_limit(tmp_path: Path, path: str) -> None:
    limit = f"--memory-limit-bytes={MEMORY_LIMIT_MIB << 20}"
    with cluster(tmp_path, dict.fromkeys(("m0", "m1"), balsad()), limit) as members:
        isolated, other = members.members.values()
        os.kill(other.process.pid, signal.SIGSTOP)
        with connect_v3(isolated.address) as v3:
            members.until("no member leads", lambda: v3.status().leader == 0)

            # As an AuthenticateRequest, these bytes are a name and a password.
            errors, peak_mib = run_loop(push(isolated, path, put_request(b"k", b"v" * VALUE_BYTES)))

            assert set(errors) <= TIMEOUTS
            assert peak_mib < MEMORY_LIMIT_MIB
            os.kill(other.process.pid, signal.SIGCONT)
            members.until("it serves again", lambda: v3.put(b"k", bytes(VALUE_BYTES)).header.revision)
        members.assert_equal()


KEYS = 60_000
SLOW_TXNS = 12
UNAPPLIED = 8000


def slow_txn() -> bytes:
    """A txn that is slow to apply: it counts all keys 100 times. Its put makes it go through the raft log."""
    count = rpc_pb2.RequestOp(request_range=rpc_pb2.RangeRequest(key=b"k", range_end=b"l", count_only=True))
    put = rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=b"slow", value=b"v"))
    return rpc_pb2.TxnRequest(success=[put, *[count] * 100]).SerializeToString()


class Silent(Connection):
    """A connection that ignores the results of its calls."""

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        pass

    def on_connection_failed(self, reason: str) -> None:
        pass


async def fall_behind(member: Member) -> tuple[grpc.RpcError, tuple[int, Any]]:
    """Make the member commit faster than it applies. Return its errors for a gRPC put and for a gateway put."""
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
