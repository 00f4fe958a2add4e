"""Counts calls, bytes, time and open watches by key prefix and by client, for `balsadm top`.

Each KV method counts about SAMPLES_PER_S calls a second. If it gets more, one call in `stride` is chosen at random and
counted `stride` times, and the others only decrement `Method.calls_to_skip`. Large calls are always counted. Watches
are counted when the counters are read.

The names reveal keys, so they are served to root over gRPC, and are not metrics.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from itertools import islice
from random import Random
from typing import TYPE_CHECKING, Final

from balsad.base.load import LOAD_METHOD, NAME_BYTES_MAX, PROBE_KEY, Load, LoadTable, prefix_of
from balsad.base.wire import bytes_field, read_uvarint
from balsad.server.api.loopback import client_on
from balsad.server.core.kv.requests import DELETE, GET, PUT
from balsad.server.transport.methods import ALWAYS_SAMPLED_BYTES

if TYPE_CHECKING:
    from balsad.server.api.v3.watch import WatchApi
    from balsad.server.transport.call import Call
    from balsad.server.transport.http2_base import Http2Base
    from balsad.server.transport.methods import Headers, Method
    from balsad.server.transport.rpc_server import RpcServer

ADJUST_INTERVAL_S: Final = 1.0
SAMPLES_PER_S: Final = 20
_WATCH_SAMPLES: Final = 1000
_FIELDS_MAX: Final = 256
"""Only the beginning of a message is searched, so that the cost of a sample is bounded."""
_METHODS: Final = ("Range", "RangeStream", "Put", "DeleteRange", "Txn")
_PROBE_KEY: Final = PROBE_KEY.encode()
_FIRST_FIELD: Final = 0x0A
"""The tag of a request's key, and of a txn's compares."""


class LoadCounters:
    def __init__(self, server: RpcServer, watches: WatchApi) -> None:
        self._watches = watches
        self._prefixes, self._clients = LoadTable(), LoadTable()
        methods = [server.router.methods[f"/etcdserverpb.KV/{name}"] for name in _METHODS]
        self._samplers = [_CallSampler(method, self._prefixes, self._clients) for method in methods]
        server.unary(LOAD_METHOD, self._serve)

    def adjust(self) -> None:
        """Call this every ADJUST_INTERVAL_S."""
        for sampler in self._samplers:
            sampler.adjust()

    def _serve(self, call: Call, _request: bytes) -> None:
        self._watches.access.for_admin(call, lambda: call.respond(bytes_field(1, self._report())))

    def _report(self) -> bytes:
        """Return the counters as JSON, by prefix and by client, with a fresh sample of the watches."""
        watched, watching = LoadTable(), LoadTable()
        for call, key, count in self._watches.sample(_WATCH_SAMPLES):
            load = Load(watches=count)
            watched.add(prefix_of(key), load)
            watching.add(_client_name(call.connection, call.headers), load)
        report = {"prefixes": _rows(self._prefixes, watched), "clients": _rows(self._clients, watching)}
        return json.dumps(report).encode()


def _rows(calls: LoadTable, watches: LoadTable) -> dict[str, tuple[float, ...]]:
    """The sum of both tables, by name. It modifies `watches`."""
    for name in watches.rows.keys() & calls.rows.keys():
        watches.rows[name].add(calls.rows[name])
    return {name: load.values() for name, load in (calls.rows | watches.rows).items()}


class _CallSampler:
    """Adds a sample of one method's calls to the tables. Each sampled call stands for `_stride` calls.

    `_samples` counts the samples since the stride was set. `_started` is the method's call count at the last `adjust`.
    """

    def __init__(self, method: Method, prefixes: LoadTable, clients: LoadTable) -> None:
        self._method, self._prefixes, self._clients = method, prefixes, clients
        self._random = Random(0)
        self._stride = 1
        self._samples = 0
        self._started = 0
        method.on_sample = self._count
        method.calls_to_skip = 0

    def adjust(self) -> None:
        """Choose the stride from the number of calls since the last adjustment."""
        calls, self._started = self._method.started - self._started, self._method.started
        self._stride, self._samples = 1 + calls // SAMPLES_PER_S, 0
        self._skip()

    def _skip(self) -> None:
        """Set how many calls are skipped. With geometric gaps each has the same chance, whatever their pattern."""
        gap = 0.0 if self._stride == 1 else math.log(1 - self._random.random(), 1 - 1 / self._stride)
        self._method.calls_to_skip = int(gap)

    def _count(self, connection: Http2Base, headers: Headers, request: bytes, size: int, read_at: float) -> None:
        """Add a sampled call to both tables, unless it reads the probe key. It is the method's `on_sample`."""
        calls = 1
        if size < ALWAYS_SAMPLED_BYTES:
            calls = self._stride
            self._samples += 1
            if self._samples > 5 * SAMPLES_PER_S:  # a burst must not wait for `adjust`
                self._stride, self._samples = 4 * self._stride, 0
            self._skip()
        try:
            key, is_write = _key_and_is_write(self._method.name, request)
        except (ValueError, IndexError):
            key, is_write = b"", False  # a malformed request is still load from its client
        if key == _PROBE_KEY and not is_write:
            return
        seconds = calls * max(0.0, connection.server.stopwatch() - read_at)
        if is_write:
            load = Load(writes=calls, write_bytes=calls * len(request), write_s=seconds)
        else:
            load = Load(reads=calls, read_bytes=calls * size, read_s=seconds)
        self._prefixes.add(prefix_of(key), load)
        self._clients.add(_client_name(connection, headers), load)


def _client_name(connection: Http2Base, headers: Headers) -> str:
    address, certificate_name = client_on(connection, headers)
    name = (headers.user.username if headers.user is not None else "") or certificate_name
    return f"{name[:NAME_BYTES_MAX]}@{address}" if name else address


def _key_and_is_write(method: str, request: bytes) -> tuple[bytes, bool]:
    """The key of a request, and whether it writes. That of a txn is its first write, or else its first read."""
    if method != "Txn":
        return _key(request, 0, len(request)), method in ("Put", "DeleteRange")
    read_key = b""
    for tag, start, end in _fields(request, 0, len(request)):
        if tag != _FIRST_FIELD:
            # An operation of either branch. The tag of its only field is its kind.
            for kind, first, last in islice(_fields(request, start, end), 1):
                if kind in (PUT, DELETE):
                    return _key(request, first, last), True
                if kind == GET and not read_key:
                    read_key = _key(request, first, last)
    return read_key, False


def _key(request: bytes, start: int, end: int) -> bytes:
    """The beginning of the key of the message at `request[start:end]`; empty if it does not start with one."""
    if start >= end or request[start] != _FIRST_FIELD:
        return b""
    length, first = read_uvarint(request, start + 1)
    return request[first : first + min(length, NAME_BYTES_MAX)]


def _fields(data: bytes, position: int, end: int) -> Iterator[tuple[int, int, int]]:
    """The tag, start and end of the leading length-delimited fields. No value is copied."""
    for _ in range(_FIELDS_MAX):
        if position >= end or data[position] & 7 != 2:
            return
        length, start = read_uvarint(data, position + 1)
        yield data[position], start, start + length
        position = start + length
