"""Load with thousands of watchers: all on one key, each on its own key, or many on one prefix.

A load keeps a number of puts in flight; a put completes when all its events have arrived. To save CPU, the watching
connections count events by a marker in every value instead of parsing frames; only the setup responses are decoded. At
the end, no event may be missing or duplicated.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from bench.cells.single import make_sample
from bench.harness.cpu import Meter
from bench.harness.settings import Cell, Settings
from bench.loads.connection import (
    FRAME_HEAD_BYTES,
    GRPC_PREFIX,
    WINDOW_UPDATE,
    Connection,
    LoadError,
    connect_all,
    frame,
    grpc_message,
    run_loop,
)
from bench.loads.load import Load, percentile
from bench.loads.workloads import PUT, put_request
from bench.reports import thresholds
from bench.reports.figures import Sample, Samples
from tests.kit.processes.servers import Member

GROUP: Final = "watch"
WATCH: Final = "/etcdserverpb.Watch/Watch"
MARK: Final = b"<~an event~>"
VALUE: Final = MARK + b"v" * (256 - len(MARK))
_SPLIT_MARK: Final = re.compile(
    b"|".join(
        re.escape(MARK[:cut]) + b"...\\x00[\\x00\\x01]...." + re.escape(MARK[cut:]) for cut in range(1, len(MARK))
    ),
    re.DOTALL,
)
"""A marker that is split across two DATA frames, with the second frame's header in between."""
_SPLIT_BYTES_MAX: Final = len(MARK) + FRAME_HEAD_BYTES - 1
SETTLE_S: Final = 0.3
"""How long to wait for surplus events."""
TIMEOUT_S: Final = 60.0
WINDOW_UPDATE_BYTES: Final = 1 << 28


@dataclass(frozen=True, slots=True)
class Watches:
    """`connections` with one stream each and `per_stream` watchers per stream. The watchers cycle through `keys`."""

    connections: int
    per_stream: int
    keys: Sequence[tuple[bytes, bytes]]
    """Key and range end."""

    @property
    def watchers(self) -> int:
        return self.connections * self.per_stream


def count_marks(data: bytes) -> tuple[int, bytes]:
    """Count the markers in received bytes; also return a trailing partial marker, to prepend to the next read.

    Frames are not parsed: a marker is found at any position, even across a frame boundary.
    """
    marks = data.count(MARK)
    if data.count(MARK[:1]) != marks:
        marks += len(_SPLIT_MARK.findall(data))
    last_start = data.rfind(MARK[:1], -_SPLIT_BYTES_MAX) if data else -1
    if last_start < 0 or data.startswith(MARK, last_start) or _SPLIT_MARK.match(data, last_start):
        return marks, b""
    return marks, data[last_start:]


class _WatchConnection(Connection):
    """A stream of watchers. Once all of them are created, it reports every event to the tally."""

    wants_data = True

    def __init__(self, authority: str, keys: Sequence[tuple[bytes, bytes]], tally: _Tally) -> None:
        super().__init__(WATCH, authority)
        self.created = 0
        self._keys = keys
        self._tally = tally
        self._stream = 0
        self._partial = b""
        self._is_counting = False
        self._tail = b""
        self._unacknowledged_bytes = 0

    def begin(self) -> None:
        self._stream = self.open_stream(time.perf_counter())
        for key, end in self._keys:
            create = rpc.WatchCreateRequest(key=key, range_end=end)
            self.send_message(self._stream, grpc_message(rpc.WatchRequest(create_request=create).SerializeToString()))
        self.flush()

    def on_data(self, stream: int, data: bytes) -> None:
        data = self._partial + data
        pos = 0
        while len(data) - pos >= GRPC_PREFIX:
            end = pos + GRPC_PREFIX + int.from_bytes(data[pos + 1 : pos + GRPC_PREFIX], "big")
            if end > len(data):
                break
            response = rpc.WatchResponse.FromString(data[pos + GRPC_PREFIX : end])
            if response.canceled:
                self.on_connection_failed(response.cancel_reason or "a watch was cancelled")
            self.created += response.created
            pos = end
        self._partial = data[pos:]
        if self.created == len(self._keys):
            self._is_counting = True
            self._tally.on_created()

    def data_received(self, data: bytes) -> None:
        if not self._is_counting:
            super().data_received(data)
            return
        marks, self._tail = count_marks(self._tail + data)
        self._unacknowledged_bytes += len(data)
        if self._unacknowledged_bytes >= WINDOW_UPDATE_BYTES:
            increment = self._unacknowledged_bytes.to_bytes(4, "big")
            self._unacknowledged_bytes = 0
            assert self._transport is not None
            self._transport.write(
                frame(WINDOW_UPDATE, 0, 0, increment) + frame(WINDOW_UPDATE, 0, self._stream, increment)
            )
        if marks:
            self._tally.count(marks)

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        self.on_connection_failed("a watch stream ended")

    def on_connection_failed(self, reason: str) -> None:
        self._tally.fail(f"watch: {reason} {self.failure or ''}")


class _PutConnection(Connection):
    """A connection whose puts are started by the tally."""

    def __init__(self, authority: str, tally: _Tally) -> None:
        super().__init__(PUT, authority)
        self._tally = tally

    def on_call_done(self, stream: int, is_ok: bool, started: float, now: float) -> None:
        if not is_ok:
            self.on_connection_failed("a put failed")

    def on_connection_failed(self, reason: str) -> None:
        self._tally.fail(f"put: {reason} {self.failure or ''}")


class _Tally:
    """Starts puts while fewer than `window` await their `per_put` events, and records when the last event arrives."""

    def __init__(self, per_put: int, window: int) -> None:
        self.latencies: list[float] = []
        self.puts_started = self.events = 0
        self.done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.all_created: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.streams_pending = 0
        self._per_put = per_put
        self._window = window
        self._waiting: deque[float] = deque()
        self._completed = 0
        self._connections: list[_PutConnection] = []
        self._bodies: Sequence[bytes] = ()
        self._puts_max = 0
        self._until = 0.0

    def on_created(self) -> None:
        self.streams_pending -= 1
        if not self.streams_pending and not self.all_created.done():
            self.all_created.set_result(None)

    def begin(self, connections: list[_PutConnection], bodies: Sequence[bytes], puts: int, seconds: float) -> None:
        self._connections = connections
        self._bodies = bodies
        self._puts_max = puts
        self._until = time.perf_counter() + seconds
        self._start_puts(time.perf_counter())

    def _start_puts(self, now: float) -> None:
        is_expired = now >= self._until
        used: set[int] = set()
        while not is_expired and self.puts_started < self._puts_max and len(self._waiting) < self._window:
            index = self.puts_started % len(self._connections)
            self._connections[index].begin_call(self._bodies[self.puts_started % len(self._bodies)], now)
            used.add(index)
            self._waiting.append(now)
            self.puts_started += 1
        for index in used:
            self._connections[index].flush()
        if not self._waiting and not self.done.done():
            self.done.set_result(None)

    def count(self, marks: int) -> None:
        self.events += marks
        completed = self.events // self._per_put
        if completed == self._completed:
            return
        now = time.perf_counter()
        for _ in range(min(completed - self._completed, len(self._waiting))):
            self.latencies.append(now - self._waiting.popleft())
        self._completed = completed
        self._start_puts(now)

    def fail(self, reason: str) -> None:
        for future in (self.all_created, self.done):
            if not future.done():
                future.set_exception(LoadError(reason))


async def _drive(
    address: str, watches: Watches, keys: Sequence[bytes], puts: int, seconds: float, window: int, meter: Meter
) -> Load:
    per_put = sum(key == keys[0] or (end > keys[0] >= key) for key, end in _all_keys(watches))
    tally = _Tally(per_put, window)
    watch_connections = [
        _WatchConnection(
            address, _all_keys(watches)[number * watches.per_stream : (number + 1) * watches.per_stream], tally
        )
        for number in range(watches.connections)
    ]
    put_connections = [_PutConnection(address, tally) for _ in range(min(10, window))]
    try:
        await connect_all(address, [*watch_connections, *put_connections])
        tally.streams_pending = len(watch_connections)
        for stream in watch_connections:
            stream.begin()
        await asyncio.wait_for(tally.all_created, TIMEOUT_S)
        bodies = [grpc_message(put_request(key, VALUE)) for key in keys]
        with meter:
            start_time = time.perf_counter()
            tally.begin(put_connections, bodies, puts, seconds)
            await asyncio.wait_for(tally.done, seconds + TIMEOUT_S)
            elapsed_s = time.perf_counter() - start_time
        await asyncio.sleep(SETTLE_S)
    except (OSError, TimeoutError) as error:
        raise LoadError(f"watch: {error!r}, {tally.events} events") from error
    finally:
        for connection in (*watch_connections, *put_connections):
            connection.close()
    if tally.events != tally.puts_started * per_put:
        raise LoadError(f"watch: {tally.puts_started} puts produced {tally.events} events, not {per_put} each")
    ordered = sorted(tally.latencies)
    return Load(
        done=tally.events,
        failed=0,
        seconds=elapsed_s,
        p50_s=percentile(ordered, 0.5),
        p99_s=percentile(ordered, 0.99),
        response_bytes=0,
    )


def _all_keys(watches: Watches) -> list[tuple[bytes, bytes]]:
    return [watches.keys[number % len(watches.keys)] for number in range(watches.watchers)]


def run_watch_load(
    address: str,
    watches: Watches,
    keys: Sequence[bytes],
    meter: Meter,
    *,
    window: int,
    seconds: float = TIMEOUT_S,
    puts: int = 1 << 60,
) -> Load:
    """Put the keys round-robin for a duration or a count, with at most `window` puts awaiting events.

    `done` counts events; a latency is the time until all watchers have received a put's event. Raises LoadError.
    """
    return run_loop(_drive(address, watches, keys, puts, seconds, window, meter))


def _cell(name: str, watches: Watches, keys: Sequence[bytes], window: int, passes: int) -> Cell:
    """`passes`: how often each key is put in a round; 0 uses the configured duration instead."""

    def measure_one(settings: Settings, member: Member) -> Sample:
        pids = [member.process.pid]
        meter = Meter(pids)
        if passes:
            load = run_watch_load(member.address, watches, keys, meter, window=window, puts=passes * len(keys))
        else:
            load = run_watch_load(member.address, watches, keys, meter, window=window, seconds=settings.seconds)
        return make_sample(load, meter, pids)

    def run(settings: Settings) -> Samples:
        with settings.members() as members:
            for member in members.values():
                run_watch_load(member.address, watches, keys, Meter([]), window=window, puts=min(len(keys), 1000))
            return settings.run_rounds(lambda contender: measure_one(settings, members[contender.build]))

    return Cell(GROUP, name, thresholds.both_builds(*thresholds.NO_WORSE), run)


def cells(is_quick: bool) -> list[Cell]:
    key_count = 1000 if is_quick else 10_000
    key = b"watched"
    distinct_keys = [b"watched/%05d" % number for number in range(key_count)]
    prefix = [(b"watched/", b"watched0")]
    return [
        _cell("events of one key, 1000 watchers on 10 streams", Watches(10, 100, [(key, b"")]), [key], 10, 0),
        _cell("events of one key, 1000 watchers on 1000 streams", Watches(1000, 1, [(key, b"")]), [key], 10, 0),
        _cell("events of a prefix, 100 watchers on 100 streams", Watches(100, 1, prefix), distinct_keys[:1000], 100, 0),
        _cell("events of a prefix, 1 watcher", Watches(1, 1, prefix), distinct_keys[:1000], 100, 0),
        _cell(
            f"an event of each of {key_count} keys, {key_count} watchers on 100 streams",
            Watches(100, key_count // 100, [(name, b"") for name in distinct_keys]),
            distinct_keys,
            100,
            1,
        ),
    ]
