"""The built-in load generator: each connection keeps a number of calls in flight and cycles through the bodies.

The requests of a workload differ only in their body and are encoded before timing starts. The other generator,
`bench.loads.h2load`, uses less CPU; this one covers many keys and checks every grpc-status.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass

from bench.harness.cpu import Meter
from bench.loads.connection import Connection, LoadError, connect_all, grpc_message, run_loop


@dataclass(frozen=True, slots=True)
class Request:
    """A unary call: `path` is /package.Service/Method; the bodies are sent round-robin."""

    path: str
    bodies: Sequence[bytes]


@dataclass(frozen=True, slots=True)
class Target:
    """A member and how much of a load it gets: `connections` with `streams` calls in flight on each.

    `is_tls` is whether its port uses TLS. `token` is sent with each call.
    """

    address: str
    connections: int
    streams: int
    is_tls: bool = False
    token: str = ""


@dataclass(frozen=True, slots=True)
class Load:
    """The results of a load. Latencies are in seconds; `response_bytes` is the DATA frame payload per call."""

    done: int
    failed: int
    seconds: float
    p50_s: float
    p99_s: float
    response_bytes: float

    @property
    def per_second(self) -> float:
        return self.done / self.seconds


def percentile(ordered: Sequence[float], fraction: float) -> float:
    return ordered[min(len(ordered) - 1, int(len(ordered) * fraction))] if ordered else 0.0


class LoadConnection(Connection):
    """Keeps `streams` calls in flight until stopped, or until `calls` were made."""

    def __init__(self, request: Request, target: Target, first_body: int, calls: int | None = None) -> None:
        super().__init__(request.path, target.address, is_tls=target.is_tls, token=target.token)
        self.latencies: list[float] = []
        self.failed = 0
        self.drained: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._streams = target.streams
        self._bodies = request.bodies
        self._next_body = first_body % len(request.bodies)
        self._calls_left = calls if calls is not None else 1 << 62
        self._running = False

    def begin(self) -> None:
        self._running = True
        now = time.perf_counter()
        for _ in range(self._streams):
            self._begin_next(now)
        self.flush()
        self._check_drained()

    def stop(self) -> None:
        """Start no more calls; `drained` is done once the open ones are."""
        self._running = False
        self._check_drained()

    def _begin_next(self, now: float) -> None:
        if self._calls_left:
            self._calls_left -= 1
            index = self._next_body
            self._next_body = index + 1 if index + 1 < len(self._bodies) else 0
            self.begin_call(grpc_message(self._bodies[index]), now)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        if not is_ok:
            self.failed += 1
        elif self._running:
            self.latencies.append(now - started)
        if self._running:
            self._begin_next(now)
        self._check_drained()

    def _check_drained(self) -> None:
        if not self.in_flight and not (self._running and self._calls_left) and not self.drained.done():
            self.drained.set_result(None)

    def on_connection_failed(self, reason: str) -> None:
        if not self.drained.done():
            self.drained.set_exception(LoadError(reason))


def summarize(clients: Sequence[LoadConnection], seconds: float) -> Load:
    """Raises LoadError when calls failed."""
    failed = sum(client.failed for client in clients)
    if failed:
        raise LoadError(
            f"{failed} calls failed: {next((client.failure for client in clients if client.failure), None)}"
        )
    latencies = sorted(latency for client in clients for latency in client.latencies)
    return Load(
        done=len(latencies),
        failed=failed,
        seconds=seconds,
        p50_s=percentile(latencies, 0.5),
        p99_s=percentile(latencies, 0.99),
        response_bytes=sum(client.data_bytes for client in clients) / max(1, len(latencies)),
    )


def _connection_for_share(request: Request, target: Target, number: int) -> LoadConnection:
    """The connection that sends this share of the bodies."""
    size = len(request.bodies)
    first, end = size * number // target.connections, size * (number + 1) // target.connections
    return LoadConnection(request, target, first, end - first)


async def _drive(request: Request, targets: Sequence[Target], seconds: float | None, meter: Meter) -> Load:
    clients: list[LoadConnection] = []
    try:
        for target in targets:
            for number in range(target.connections):
                if seconds is not None:
                    client = LoadConnection(request, target, len(clients) * 97)
                else:
                    client = _connection_for_share(request, target, number)
                clients.append(client)
            await connect_all(target.address, clients[-target.connections :])
        with meter:
            start_time = time.perf_counter()
            for client in clients:
                client.begin()
            if seconds is None:
                for client in clients:
                    await client.drained
            else:
                await asyncio.sleep(seconds)
                for client in clients:
                    client.stop()
            elapsed_s = time.perf_counter() - start_time
            for client in clients:
                await asyncio.wait_for(client.drained, 60)
    except (OSError, TimeoutError) as error:
        raise LoadError(f"{request.path}: {error or type(error).__name__}") from error
    finally:
        for client in clients:
            client.close()
    return summarize(clients, elapsed_s)


def generate(request: Request, targets: Sequence[Target], seconds: float, meter: Meter) -> Load:
    """Keep the targets' calls in flight for the given duration, with `meter` running. Raises LoadError."""
    return run_loop(_drive(request, targets, seconds, meter))


def send_all(request: Request, target: Target, meter: Meter) -> Load:
    """Send each body once. Raises LoadError."""
    return run_loop(_drive(request, [target], None, meter))
