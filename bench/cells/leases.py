"""Load with tens of thousands of leases: grant, keep-alive on streams, and expiry."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.cpu import Meter
from bench.loads.connection import Connection, LoadError, call, connect_all, grpc_message, run_loop
from bench.loads.load import Load, Request, Target, percentile, send_all
from bench.loads.workloads import RANGE, TXN

GRANT: Final = "/etcdserverpb.Lease/LeaseGrant"
KEEP_ALIVE: Final = "/etcdserverpb.Lease/LeaseKeepAlive"
LIST: Final = "/etcdserverpb.Lease/LeaseLeases"
TIME_TO_LIVE: Final = "/etcdserverpb.Lease/LeaseTimeToLive"
LONG_TTL_S: Final = 3600
STREAMS: Final = 10
IN_FLIGHT: Final = 10
"""Number of pending keep-alives on each stream."""
EXPIRY_TIMEOUT_S: Final = 180.0


def grant(address: str, lease_ids: Sequence[int], meter: Meter, ttl_s: int = LONG_TTL_S) -> Load:
    """Grant the leases using 100 clients. Raises LoadError."""
    bodies = [rpc.LeaseGrantRequest(ID=lease_id, TTL=ttl_s).SerializeToString() for lease_id in lease_ids]
    return send_all(Request(GRANT, bodies), Target(address, 10, 10), meter)


def attach_keys(address: str, lease_ids: Sequence[int]) -> None:
    """Attach a key to each lease. Raises LoadError."""
    bodies = []
    for first in range(0, len(lease_ids), 100):
        puts = [
            rpc.RequestOp(request_put=rpc.PutRequest(key=b"leased/%d" % lease_id, value=b"v", lease=lease_id))
            for lease_id in lease_ids[first : first + 100]
        ]
        bodies.append(rpc.TxnRequest(success=puts).SerializeToString())
    send_all(Request(TXN, bodies), Target(address, 1, 4), Meter([]))


def count_keys(address: str) -> int:
    """The number of remaining keys from `attach_keys`. Raises LoadError."""
    request = rpc.RangeRequest(key=b"leased/", range_end=b"leased0", count_only=True).SerializeToString()
    return rpc.RangeResponse.FromString(call(address, RANGE, request)).count


def wait_expired(address: str) -> None:
    """Return when the last key is gone. Raises LoadError."""
    deadline = time.monotonic() + EXPIRY_TIMEOUT_S
    while remaining := count_keys(address):
        if time.monotonic() > deadline:
            raise LoadError(f"{remaining} leases have not expired after {EXPIRY_TIMEOUT_S:g} s")
        time.sleep(0.1)


class _KeepAlives(Connection):
    """A stream that renews the leases in sequence and keeps `IN_FLIGHT` requests pending."""

    wants_data = True

    def __init__(self, authority: str, lease_ids: Sequence[int]) -> None:
        super().__init__(KEEP_ALIVE, authority)
        self.latencies: list[float] = []
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.expired = 0
        self._unsent_requests = deque(
            grpc_message(rpc.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()) for lease_id in lease_ids
        )
        self._send_times: deque[float] = deque()
        self._stream = 0
        self._partial = b""

    def begin(self) -> None:
        now = time.perf_counter()
        self._stream = self.open_stream(now)
        for _ in range(IN_FLIGHT):
            self._send_next(now)
        self.flush()

    def _send_next(self, now: float) -> None:
        if self._unsent_requests:
            self.send_message(self._stream, self._unsent_requests.popleft())
            self._send_times.append(now)

    def on_data(self, stream: int, data: bytes) -> None:
        now = time.perf_counter()
        data = self._partial + data
        pos = 0
        while len(data) - pos >= 5:
            end = pos + 5 + int.from_bytes(data[pos + 1 : pos + 5], "big")
            if end > len(data):
                break
            # An expired lease also gets a response, with a TTL of 0.
            self.expired += rpc.LeaseKeepAliveResponse.FromString(data[pos + 5 : end]).TTL <= 0
            pos = end
            self.latencies.append(now - self._send_times.popleft())
            self._send_next(now)
        self._partial = data[pos:]
        if not self._send_times and not self.done.done():
            self.done.set_result(None)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.on_connection_failed("the stream ended")

    def on_connection_failed(self, reason: str) -> None:
        if not self.done.done():
            self.done.set_exception(LoadError(f"keep-alive: {reason} {self.failure or ''}"))


async def _keep_alive(address: str, lease_ids: Sequence[int], meter: Meter) -> Load:
    clients = [_KeepAlives(address, lease_ids[number::STREAMS]) for number in range(STREAMS)]
    try:
        await connect_all(address, clients)
        with meter:
            start_time = time.perf_counter()
            for client in clients:
                client.begin()
            for client in clients:
                await client.done
            elapsed_s = time.perf_counter() - start_time
    finally:
        for client in clients:
            client.close()
    latencies = sorted(latency for client in clients for latency in client.latencies)
    return Load(
        done=len(latencies),
        failed=sum(client.expired for client in clients),
        seconds=elapsed_s,
        p50_s=percentile(latencies, 0.5),
        p99_s=percentile(latencies, 0.99),
        response_bytes=sum(client.data_bytes for client in clients) / max(1, len(latencies)),
    )


def keep_alive(address: str, lease_ids: Sequence[int], meter: Meter) -> Load:
    """Renew each lease once, with one connection per stream. Raises LoadError."""
    load = run_loop(_keep_alive(address, lease_ids, meter))
    if load.failed:
        raise LoadError(f"{load.failed} of {load.done} leases had expired")
    return load
