"""Watches through `etcd grpc-proxy` are coalesced and resumed without gaps."""

from __future__ import annotations

import contextlib
import itertools
import queue
import random
import re
import shlex
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import kv_pb2 as kv
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import V3
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.proxies import Proxy, at_once, start_proxy
from tests.kit.processes.servers import balsad, clean_environment, program, real, start
from tests.kit.real import real_etcdctl
from tests.kit.waiting import TIMEOUT_S, wait_until

WATCHERS = "etcd_debugging_mvcc_watcher_total"
Told = tuple[int, int, bytes, bytes]
"""Revision, kind, key, value."""


class Watching:
    """One stream with watches on it, read by a thread of its own unless it is to be slow."""

    def __init__(self, address: str, *, reads: bool = True) -> None:
        self.v3 = V3(address)
        self._requests: queue.Queue[rpc.WatchRequest | None] = queue.Queue()
        self.responses: list[rpc.WatchResponse] = []
        stub = self.v3.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=rpc.WatchRequest.SerializeToString,
            response_deserializer=rpc.WatchResponse.FromString,
        )
        self.call = stub(iter(self._requests.get, None))
        self._thread = threading.Thread(target=self._read, daemon=True)
        if reads:
            self._thread.start()

    def read(self) -> None:
        self._thread.start()

    def _read(self) -> None:
        try:
            for response in self.call:
                self.responses.append(response)
        except Exception:
            return

    def create(self, key: bytes, **fields: object) -> None:
        self._requests.put(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=key, **fields)))

    def request_progress(self) -> None:
        self._requests.put(rpc.WatchRequest(progress_request={}))

    def cancel(self, watch_id: int) -> None:
        self._requests.put(rpc.WatchRequest(cancel_request=rpc.WatchCancelRequest(watch_id=watch_id)))

    def told(self, watch_id: int = 0) -> list[Told]:
        return [
            (event.kv.mod_revision, event.type, event.kv.key, event.kv.value)
            for response in list(self.responses)
            if response.watch_id == watch_id
            for event in response.events
        ]

    def created(self) -> int:
        return sum(1 for response in list(self.responses) if response.created)

    def close(self) -> None:
        self._requests.put(None)
        self.call.cancel()
        self.v3.close()


def _wait_until(holds: Callable[[], bool], proxy: Proxy | None = None) -> None:
    wait_until(holds, lambda: "" if proxy is None else proxy.logs(), timeout_s=TIMEOUT_S, interval_s=0.02)


@pytest.mark.real
def test_watchers_of_a_key_share_one_upstream_watch(tmp_path: Path) -> None:
    with start(real(), tmp_path / "data") as member, start_proxy(balsad(), tmp_path, member.address) as proxy:
        writer = V3(proxy.address)
        streams = [Watching(proxy.address) for _ in range(4)]
        for stream in streams:
            for _ in range(5):
                stream.create(b"k")
        _wait_until(lambda: all(stream.created() == 5 for stream in streams))
        for number in range(10):
            writer.put(b"k", b"%d" % number)
        _wait_until(lambda: all(len(stream.told(watch_id)) == 10 for stream in streams for watch_id in range(5)), proxy)
        # Those of five watchers and more stay apart.
        shared = member.metric(WATCHERS)
        assert 1 <= shared <= 4
        assert proxy.metric("etcd_grpc_proxy_watchers_coalescing_total") == 20 - shared
        assert proxy.metric("etcd_grpc_proxy_events_coalescing_total") >= (20 - shared) * 9
        # One leaves: it is told so, and the others stay.
        streams[0].cancel(3)
        _wait_until(lambda: any(response.canceled and response.watch_id == 3 for response in streams[0].responses))
        assert 18 >= proxy.metric("etcd_grpc_proxy_watchers_coalescing_total") >= 15
        for stream in streams:
            stream.close()
        _wait_until(lambda: member.metric(WATCHERS) == 0)
        _wait_until(lambda: proxy.metric("etcd_grpc_proxy_watchers_coalescing_total") == 0)
        writer.close()


@pytest.mark.real
@pytest.mark.long
def test_every_watcher_gets_each_event_exactly_once(tmp_path: Path) -> None:
    """From any revision, with any filters, while others come and go, the member restarts, and one does not read."""
    random.seed(7)
    data = tmp_path / "data"
    watches: list[tuple[Watching, int, int, list[int]]] = []
    history: list[Told] = []
    with start(real(), data) as member, start_proxy(balsad(), tmp_path, member.address) as proxy:
        writer = V3(member.address)

        def write(count: int, size: int = 10) -> None:
            for _ in range(count):
                key = b"k%d" % random.randrange(3)
                if random.random() < 0.2:
                    response = writer.delete(key)
                    if response.deleted:
                        history.append((response.header.revision, kv.Event.DELETE, key, b""))
                else:
                    value = random.randbytes(size)
                    history.append((writer.put(key, value).header.revision, kv.Event.PUT, key, value))

        def watch(stream: Watching) -> None:
            filters = random.choice([[], [], [0], [1]])
            revision = random.choice([0, 0, 2, history[random.randrange(len(history))][0]])
            number = stream.created()
            stream.create(b"k", range_end=b"l", start_revision=revision, filters=filters, prev_kv=random.random() < 0.5)
            _wait_until(lambda: stream.created() > number, proxy)
            watches.append((stream, number, revision or history[-1][0] + 1, filters))

        write(50)
        streams = [Watching(proxy.address) for _ in range(3)]
        for _ in range(8):
            for stream in streams:
                watch(stream)
            write(5)
        slow = Watching(proxy.address, reads=False)
        slow.create(b"k", range_end=b"l", start_revision=2)
        watches.append((slow, 0, 2, []))
        write(60, 300_000)
        # The watchers that read receive every event although one watcher is stalled.
        _assert_all_delivered(watches[:-1], history, proxy)
        writer.close()
        member.kill()
        with start(real(), data, like=member) as again:
            writer = V3(again.address)
            write(20)
            slow.read()
            _assert_all_delivered(watches, history, proxy)
            writer.close()
        for stream in (*streams, slow):
            stream.close()


def _assert_all_delivered(
    watches: list[tuple[Watching, int, int, list[int]]], history: list[Told], proxy: Proxy
) -> None:
    for stream, watch_id, revision, filters in watches:
        wanted = [event for event in history if event[0] >= revision and event[1] not in filters]
        _wait_until(lambda s=stream, i=watch_id, w=wanted: len(s.told(i)) >= len(w), proxy)  # type: ignore[misc]
        assert stream.told(watch_id) == wanted


# Typed at a proxy; the watch is read while the keys are put. No two of the same range: in etcd's proxy one
# that asks for what is compacted takes others of its range down.
COMPACTED, REVERSED = "watch c d --rev=1", "watch b a"
DELETION = r'DELETE|"type":1'
VALID = ("watch a --rev=2 --prev-kv", "watch a z", "watch --prefix a -w json", "watch '' --prefix --rev=4")
WATCHED = (*VALID, COMPACTED, REVERSED)


@pytest.mark.real
def test_watch_output_is_the_same_through_both_proxies(tmp_path: Path) -> None:
    def watched(who: str) -> list[str]:
        with (
            start(program(who), tmp_path / f"{who}-data") as member,
            start_proxy(program(who), tmp_path, member.address, "--namespace=ns/") as proxy,
        ):
            for number in range(5):
                proxy.etcdctl("put", "a", str(number))
            proxy.etcdctl("compaction", "2")
            outputs = {line: tmp_path / f"{who}-{number}.out" for number, line in enumerate(WATCHED)}
            watching = {}

            def watch(line: str) -> None:
                command = [real_etcdctl(), f"--endpoints={proxy.address}", *shlex.split(line)]
                with outputs[line].open("wb") as out:
                    watching[line] = subprocess.Popen(
                        command, stdout=out, stderr=subprocess.DEVNULL, env=clean_environment()
                    )

            try:
                for line in VALID:
                    watch(line)
                # Before the invalid watches, which etcd's gauge counts unreliably.
                _wait_until(lambda: member.metric(WATCHERS) >= len(VALID), proxy)
                watch(REVERSED)
                watch(COMPACTED)
                watching[COMPACTED].wait(TIMEOUT_S)
                proxy.etcdctl("put", "a", "x")
                proxy.etcdctl("put", "ab", "y")
                proxy.etcdctl("del", "a")
                _wait_until(lambda: all(re.search(DELETION, outputs[line].read_text()) for line in VALID), proxy)
            finally:
                for process in watching.values():
                    process.terminate()
                    process.wait()
            return [path.read_text() for path in outputs.values()]

    printed = at_once(watched)
    for line, ours, theirs in zip(WATCHED, printed["balsad"], printed["real"], strict=True):
        assert _without_ids(ours) == _without_ids(theirs), line


def _without_ids(text: str) -> str:
    return re.sub(r'"(cluster_id|member_id|raft_term|Revision|revision)":\d+,?', "", text)


@pytest.mark.soak
def test_watches_fail_over_between_members_without_loss_or_duplicates(tmp_path: Path) -> None:
    """Each member is killed and restarted during writes through the proxy: no event is lost or duplicated."""
    with cluster(tmp_path, {name: balsad() for name in ("m1", "m2", "m3")}) as members:
        members.wait_healthy("m1", "m2", "m3")
        endpoints = ",".join(seat.client_url for seat in members.seats)
        with start_proxy(balsad(), tmp_path, endpoints) as proxy:
            stream = Watching(proxy.address)
            stream.create(b"k")
            _wait_until(lambda: stream.created() == 1, proxy)
            writer = V3(proxy.address)
            acknowledged: list[bytes] = []
            numbers = itertools.count()

            def write() -> bool:
                """The proxy refuses a call while it backs off from each member."""
                value = b"%d" % next(numbers)
                with contextlib.suppress(grpc.RpcError):
                    writer.put(b"k", value)
                    acknowledged.append(value)
                return value in acknowledged

            for name in ("m1", "m2", "m3"):
                members.members[name].kill()
                for _ in range(30):
                    _wait_until(write, proxy)
                members.start(name, balsad())
                members.wait_healthy(name)
            writer.put(b"k", b"last")
            _wait_until(lambda: stream.told()[-1:] != [] and stream.told()[-1][3] == b"last", proxy)
            values = [value for _, _, _, value in stream.told()]
            revisions = [revision for revision, _, _, _ in stream.told()]
            assert revisions == sorted(set(revisions))
            assert set(acknowledged) <= set(values)
            writer.close()
            stream.close()


@pytest.mark.slow
def test_a_progress_request_gets_the_current_revision_after_all_events(tmp_path: Path) -> None:
    with (
        start(balsad(), tmp_path / "data") as member,
        start_proxy(balsad(), tmp_path, member.address) as proxy,
        contextlib.closing(V3(member.address)) as writer,
        contextlib.closing(Watching(proxy.address)) as stream,
    ):
        for _ in range(3):
            writer.put(b"k", b"v")
        revision = writer.put(b"other", b"v").header.revision
        stream.create(b"k", start_revision=1)
        stream.request_progress()

        _wait_until(lambda: any(response.watch_id == -1 for response in stream.responses), proxy)

        assert (stream.responses[-1].watch_id, stream.responses[-1].header.revision) == (-1, revision)
        assert len(stream.told()) == 3
