"""Watchers that stop reading while large values are written.

The member's memory stays bounded, other watchers are not delayed, and a watcher that resumes reading receives every
event in order.

Real etcd runs the same tests without the memory bound: it buffers less for HTTP/2 and more for JSON.
"""

from __future__ import annotations

import http.client
import json
import socket
import time
from base64 import b64decode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.integration.server.transport.test_interop_attacks import HELLO, dial, opened, resident_mb
from tests.kit.clients.v3 import V3, connect
from tests.kit.fakes.wire import DATA, frame, message
from tests.kit.processes.proxies import start_proxy
from tests.kit.processes.servers import Member, program, start, subjects
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.real]

VALUE_SIZE = 100_000
# More than what the kernel keeps for a client that does not read, a few MB; v2 keeps a hundred events for a watcher.
PUTS = 90
CREATE = rpc.WatchCreateRequest(key=b"flood")
GRACE_MB = 250


def value(number: int) -> bytes:
    return b"%08d" % number * (VALUE_SIZE // 8)


class Lines:
    """An HTTP answer that has begun, of which nothing is read before `events`."""

    def __init__(self, member: Member, method: str, path: str, body: bytes | None = None) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", member.client_port.number, timeout=60)
        self.connection.connect()
        self.connection.request(method, path, body)
        self.answer = self.connection.getresponse()
        assert self.answer.status == 200

    def __iter__(self) -> Iterator[Any]:
        while line := self.answer.readline():
            yield json.loads(line)

    def close(self) -> None:
        self.answer.close()
        self.connection.close()


def gateway(member: Member) -> Lines:
    lines = Lines(member, "POST", "/v3/watch", b'{"create_request": {"key": "Zmxvb2Q="}}')
    assert next(iter(lines))["result"]["created"]
    return lines


def gateway_numbers(lines: Lines) -> Iterator[int]:
    for line in lines:
        for event in line["result"].get("events", ()):
            yield int(b64decode(event["kv"]["value"])[:8])


def v2(member: Member) -> Lines:
    return Lines(member, "GET", "/v2/keys/flood?wait=true&stream=true")


def v2_numbers(lines: Lines) -> Iterator[int]:
    for line in lines:
        yield int(line["node"]["value"][:8])


def put_v3(member: Member, client: V3, number: int) -> None:
    client.put(b"flood", value(number))


def put_v2(member: Member, client: V3, number: int) -> None:
    body = urlencode({"value": value(number)}).encode()
    assert member.http("PUT", "/v2/keys/flood", body, {"Content-Type": "application/x-www-form-urlencoded"})[0] < 300


def flood(member: Member, client: V3, put: Callable[[Member, V3, int], None]) -> int:
    """Send the puts, and return the peak growth of the member's memory in MB."""
    before = resident_mb(member)
    peak_mb = 0
    for number in range(PUTS):
        put(member, client, number)
        peak_mb = max(peak_mb, resident_mb(member) - before)
    return peak_mb


@pytest.mark.long
@pytest.mark.parametrize("name", subjects())
@pytest.mark.parametrize("shape", ["connections", "streams", "watches"])
def test_stalled_grpc_watchers_use_bounded_memory(tmp_path: Path, name: str, shape: str) -> None:
    """A hundred connections, a hundred streams of one connection, a hundred watches of one stream."""
    create = frame(DATA, 0, 1, message(rpc.WatchRequest(create_request=CREATE).SerializeToString()))
    with start(program(name), tmp_path / "data") as member, ExitStack() as held:
        client = held.enter_context(connect(member.address))
        sockets: list[socket.socket] = []
        if shape == "connections":
            sockets += [dial(member, HELLO + opened("Watch/Watch") + create) for _ in range(100)]
        elif shape == "streams":
            watches = [
                opened("Watch/Watch", number) + create.replace(b"\0\0\0\x01", number.to_bytes(4, "big"), 1)
                for number in range(1, 200, 2)
            ]
            sockets.append(dial(member, HELLO + b"".join(watches)))
        else:
            sockets.append(dial(member, HELLO + opened("Watch/Watch") + create * 100))
        late = [held.enter_context(connect(member.address)).watch(CREATE) for _ in range(3)]
        quick = held.enter_context(connect(member.address)).watch(CREATE)
        for watch in (*late, quick):
            assert watch.next().created

        def put(member: Member, client: V3, number: int) -> None:
            client.put(b"flood", value(number))
            (event,) = quick.next().events
            assert event.kv.value == value(number)

        growth_mb = flood(member, client, put)
        for watch in late:
            received: list[bytes] = []
            while len(received) < PUTS:
                received += [event.kv.value for event in watch.next().events]
            assert received == [value(number) for number in range(PUTS)]
        assert name == "real" or growth_mb < GRACE_MB
        for sock in sockets:
            sock.close()


@pytest.mark.parametrize("name", subjects())
@pytest.mark.parametrize(
    ("watch", "numbers", "put", "flags"),
    [(gateway, gateway_numbers, put_v3, ()), (v2, v2_numbers, put_v2, ("--enable-v2",))],
    ids=["gateway", "v2"],
)
@pytest.mark.long
def test_stalled_http_watchers_use_bounded_memory(
    tmp_path: Path,
    name: str,
    watch: Callable[[Member], Lines],
    numbers: Callable[[Lines], Iterator[int]],
    put: Callable[[Member, V3, int], None],
    flags: tuple[str, ...],
) -> None:
    """Forty clients of the JSON gateway's watch, or of v2's."""
    with start(program(name), tmp_path / "data", *flags) as member, connect(member.address) as client:
        stalled = [watch(member) for _ in range(40)]
        reader = watch(member)
        quick = numbers(reader)

        def put_and_hear(member: Member, client: V3, number: int) -> None:
            put(member, client, number)
            assert next(quick) == number

        growth_mb = flood(member, client, put_and_hear)
        for lines in stalled[:3]:
            received = numbers(lines)
            assert [next(received) for _ in range(PUTS)] == list(range(PUTS))
        assert name == "real" or growth_mb < GRACE_MB
        for lines in (*stalled, reader):
            lines.close()


@pytest.mark.long
@pytest.mark.parametrize("route", ["direct", "proxy"])
def test_a_compaction_spares_a_reading_watcher_and_ends_despite_a_stalled_one(tmp_path: Path, route: str) -> None:
    """The previous values of the delete fill both streams."""
    create = rpc.WatchCreateRequest(key=b"k", range_end=b"l", prev_kv=True, fragment=True, start_revision=PUTS + 2)
    request = frame(DATA, 0, 1, message(rpc.WatchRequest(create_request=create).SerializeToString()))
    with start(program("balsad"), tmp_path / "data") as member, ExitStack() as held:
        address = member.address
        if route == "proxy":
            address = held.enter_context(start_proxy(program("balsad"), tmp_path, address)).address
        held.enter_context(dial(member, HELLO + opened("Watch/Watch") + request))
        client = held.enter_context(connect(member.address))
        reader = held.enter_context(connect(address)).watch(create)
        assert reader.next().created
        for number in range(PUTS):
            client.put(b"k%d" % number, value(number))

        def read() -> int:
            count = 0
            while count < PUTS + 3 and not (response := reader.next()).canceled:
                count += len(response.events)
            return count

        received = held.enter_context(ThreadPoolExecutor(1)).submit(read)
        assert member.http("POST", "/v3/kv/deleterange", b'{"key": "aw==", "range_end": "bA=="}')[0] == 200
        for _ in range(3):
            client.put(b"k", b"later")
        assert member.http("POST", "/v3/kv/compaction", b'{"revision": %d}' % (PUTS + 5))[0] == 200
        assert received.result() == PUTS + 3
        wait_until(lambda: member.metric("etcd_debugging_mvcc_db_compaction_keys_total") >= PUTS)


@pytest.mark.long
def test_a_defragmentation_frees_the_space_that_a_slow_watcher_holds(tmp_path: Path) -> None:
    request = frame(DATA, 0, 1, message(rpc.WatchRequest(create_request=CREATE).SerializeToString()))
    with start(program("balsad"), tmp_path / "data", "--unsafe-no-fsync") as member, ExitStack() as held:
        held.enter_context(dial(member, HELLO + opened("Watch/Watch") + request))
        wait_until(lambda: member.metric("etcd_debugging_mvcc_watcher_total") == 1)
        client = held.enter_context(connect(member.address))
        for number in range(PUTS):
            client.put(b"flood", value(number))
        assert member.http("POST", "/v3/kv/compaction", b'{"revision": %d}' % (PUTS + 1))[0] == 200
        assert member.http("POST", "/v3/maintenance/defragment", b"{}")[0] == 200
        assert member.metric("etcd_mvcc_db_total_size_in_bytes") < 5 * VALUE_SIZE


PAST = 150
PAST_VALUE_SIZE = 10_000
# A megabyte each would be 700 MB.
PAST_CROWD = {("balsad", "grpc"): 700, ("balsad", "gateway"): 200, ("real", "grpc"): 50, ("real", "gateway"): 50}
PAST_GRACE_MB = 450


@pytest.mark.long
@pytest.mark.parametrize("kind", ["grpc", "gateway"])
@pytest.mark.parametrize("name", subjects())
def test_stalled_unsynced_watchers_use_bounded_memory(tmp_path: Path, name: str, kind: str) -> None:
    """Many watchers request the whole history and never read: it is not copied for each, and none is rejected."""
    create = rpc.WatchCreateRequest(key=b"flood", start_revision=1)
    if kind == "grpc":
        request = rpc.WatchRequest(create_request=create).SerializeToString()
        hello = HELLO + opened("Watch/Watch") + frame(DATA, 0, 1, message(request))
    else:
        body = b'{"create_request": {"key": "Zmxvb2Q=", "start_revision": "1"}}'
        hello = b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
    with start(program(name), tmp_path / "data") as member, ExitStack() as held:
        client = held.enter_context(connect(member.address))
        values = [b"%08d" % number + bytes(PAST_VALUE_SIZE) for number in range(PAST)]
        for payload in values:
            client.put(b"flood", payload)
        before = resident_mb(member)
        sockets = [dial(member, hello) for _ in range(PAST_CROWD[name, kind])]
        late = held.enter_context(connect(member.address)).watch(create)
        received: list[bytes] = []
        peak_mb = 0
        while len(received) < PAST:
            received += [event.kv.value for event in late.next().events]
            peak_mb = max(peak_mb, resident_mb(member) - before)
        assert received == values
        for number in range(40):
            client.put(b"flood", b"%d" % number)
            while received[-1] != b"%d" % number:
                received += [event.kv.value for event in late.next().events]
            peak_mb = max(peak_mb, resident_mb(member) - before)
            time.sleep(0.05)
        assert len(received) == PAST + 40
        assert name == "real" or peak_mb < PAST_GRACE_MB
        for sock in sockets:
            sock.settimeout(120)
            assert sock.recv(1 << 16)
            sock.close()
