"""Background clients during a measurement, each kind in its own process.

    python -m bench.loads.background puts ADDRESS CONNECTIONS STREAMS KEYS
    python -m bench.loads.background prober ADDRESS KEY
    python -m bench.loads.background idle ADDRESS CONNECTIONS

Each prints `ready` once it has started, runs until its standard input closes, and then prints one JSON object.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.harness.contenders import ROOT
from bench.loads.connection import Connection, LoadError, connect, connect_all, grpc_message, run_loop
from bench.loads.load import LoadConnection, Request, Target, percentile, summarize
from bench.loads.workloads import PUT, RANGE, large_key, put_request

INTERVAL_S: Final = 0.005
SLOW_MS: Final = 50.0
PUT_BODIES: Final = 20_000


class BackgroundClients:
    """A background process; `result` is set when it has ended."""

    def __init__(self, *arguments: str) -> None:
        self.result: dict[str, float] = {}
        self._description = " ".join(arguments[:2])
        self._process = subprocess.Popen(
            [sys.executable, "-m", "bench.loads.background", *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            cwd=ROOT,
        )

    def wait_ready(self) -> None:
        assert self._process.stdout is not None
        if self._process.stdout.readline().strip() != "ready":
            self._fail()

    def end(self) -> None:
        """End the process. Raises LoadError if it failed."""
        output, _ = self._process.communicate(timeout=60)
        if self._process.returncode != 0:
            self._fail()
        self.result = json.loads(output)

    def kill(self) -> None:
        if self._process.poll() is None:
            self._process.kill()
        self._process.wait()

    def _fail(self) -> None:
        self._process.kill()
        error_lines = self._process.communicate()[1].strip().splitlines()
        raise LoadError(f"{self._description}: {error_lines[-1] if error_lines else 'the process exited'}")


@contextlib.contextmanager
def background(*arguments: str) -> Iterator[BackgroundClients]:
    """Run a background process inside the `with` block; its `result` is set afterwards."""
    process = BackgroundClients(*arguments)
    try:
        process.wait_ready()
        yield process
        process.end()
    finally:
        process.kill()


async def _input_closed() -> None:
    loop = asyncio.get_running_loop()
    await loop.run_in_executor(None, sys.stdin.read)


async def _put_continuously(address: str, connections: int, streams: int, keys: int) -> dict[str, float]:
    """Puts over keys of the large store, spread over all of it."""
    step = max(1, keys // PUT_BODIES)
    bodies = [put_request(large_key(number)) for number in range(0, keys, step)]
    request = Request(PUT, bodies)
    target = Target(address, connections, streams)
    clients = [LoadConnection(request, target, number * len(bodies) // connections) for number in range(connections)]
    for client in clients:
        await connect(address, client)
    start_time = time.perf_counter()
    for client in clients:
        client.begin()
    print("ready", flush=True)
    await _input_closed()
    elapsed_s = time.perf_counter() - start_time
    for client in clients:
        client.stop()
    for client in clients:
        await asyncio.wait_for(client.drained, 30)
    load = summarize(clients, elapsed_s)
    return {"done": load.done, "per_s": load.per_second, "p99_ms": load.p99_s * 1000}


class _Probe(Connection):
    """Makes one call at a time and records its latency."""

    def __init__(self, authority: str) -> None:
        super().__init__(RANGE, authority)
        self.latencies: list[float] = []
        self.failed = 0

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.latencies.append(now - started)
        self.failed += not is_ok

    def on_connection_failed(self, reason: str) -> None:
        self.failed += 1


async def _probe(address: str, key: bytes) -> dict[str, float]:
    """Send a serializable read of one key every 5 ms, even if earlier reads are still pending."""
    probe = await connect(address, _Probe(address))
    message = grpc_message(rpc.RangeRequest(key=key, serializable=True).SerializeToString())
    closed = asyncio.ensure_future(_input_closed())
    gc.disable()
    print("ready", flush=True)
    due = time.perf_counter()
    while not closed.done():
        # Latency is measured from the time the request was due, even if this loop sent it late.
        probe.begin_call(message, time.perf_counter())
        probe.flush()
        due += INTERVAL_S
        await asyncio.sleep(max(0.0, due - time.perf_counter()))
        due = max(due, time.perf_counter() - INTERVAL_S)
    for _ in range(1000):
        if not probe.in_flight:
            break
        await asyncio.sleep(0.01)
    if probe.failed or probe.in_flight:
        raise LoadError(f"{probe.failed} requests failed, {probe.in_flight} got no response: {probe.failure}")
    ordered = sorted(probe.latencies)
    return {
        "asked": len(ordered),
        "p50_ms": percentile(ordered, 0.5) * 1000,
        "p99_ms": percentile(ordered, 0.99) * 1000,
        "longest_ms": ordered[-1] * 1000,
        "over_50": sum(latency * 1000 > SLOW_MS for latency in ordered),
    }


async def _idle(address: str, connections: int) -> dict[str, float]:
    """Open idle connections."""
    clients = [Connection(RANGE, address) for _ in range(connections)]
    await connect_all(address, clients)
    print("ready", flush=True)
    await _input_closed()
    lost = sum(client.failure is not None for client in clients)
    if lost:
        raise LoadError(f"{lost} of {connections} connections were lost")
    for client in clients:
        client.close()
    return {"connections": connections}


def main() -> int:
    mode, address, *rest = sys.argv[1:]
    if mode == "prober":
        # The measurement should show the server's delays, not this process's scheduling delays.
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, 0, -10)
        result = run_loop(_probe(address, rest[0].encode()))
    elif mode == "idle":
        result = run_loop(_idle(address, int(rest[0])))
    else:
        connections, streams, keys = map(int, rest)
        result = run_loop(_put_continuously(address, connections, streams, keys))
    print(json.dumps(result))
    return 0


if __name__ == "__main__":
    sys.exit(main())
