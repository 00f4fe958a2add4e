"""Seeded valid and invalid watches on one stream, among writes, get the same responses as from each etcd release."""

from __future__ import annotations

import contextlib
import queue
import random
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import AuthCalls, connect
from tests.kit.processes.servers import balsad, newest, start
from tests.kit.waiting import TIMEOUT_S, WaitTimeout, assert_eventually_equal, wait_until

STEPS = 80
KEYS = [b"", b"\0", b"a", b"a\0", b"b", b"c"]
IDS = [0, 0, 0, 1, 2, 5]
OLD = 4  # revisions before the first watch
UNSYNCED = "etcd_debugging_mvcc_slow_watcher_total"


class WatchStream:
    """The responses on one stream, by watch; events are joined, as members divide them differently."""

    def __init__(self, calls: AuthCalls) -> None:
        self._requests: queue.Queue[rpc.WatchRequest | None] = queue.Queue()
        self._responses: list[rpc.WatchResponse] = []
        self._creates = 0
        stub = calls.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            request_serializer=rpc.WatchRequest.SerializeToString,
            response_deserializer=rpc.WatchResponse.FromString,
        )
        self._call = stub(iter(self._requests.get, None))
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        with contextlib.suppress(grpc.RpcError):
            for response in self._call:
                self._responses.append(response)

    def ask(self, request: rpc.WatchRequest) -> None:
        self._creates += request.HasField("create_request")
        self._requests.put(request)

    def settle(self) -> None:
        """Send an invalid request and wait for its response, which shows that all earlier requests were read."""
        self.ask(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(start_revision=-1)))
        wait_until(
            lambda: sum(response.created for response in list(self._responses)) >= self._creates,
            "a request was not answered",
            timeout_s=TIMEOUT_S,
            interval_s=0.002,
        )

    def so_far(self) -> dict[int, list[Any]]:
        found: dict[int, list[Any]] = {}
        for response in list(self._responses):
            of_watch = found.setdefault(response.watch_id, [])
            if response.created or response.canceled:
                of_watch.append(
                    (response.created, response.canceled, response.compact_revision, response.cancel_reason)
                )
            of_watch += [str(event) for event in response.events]
        return found

    def close(self) -> None:
        self._requests.put(None)
        self._call.cancel()


def steps(seed: int) -> Iterator[tuple[str, Any]]:
    """Requests to the stream (without a method) and writes."""
    rng = random.Random(seed)
    yield from (("KV/Put", rpc.PutRequest(key=b"a")) for _ in range(OLD))
    for number in range(STEPS):
        kind = rng.random()
        key, end = rng.choice(KEYS), rng.choice(KEYS)
        if kind < 0.4:
            create = rpc.WatchCreateRequest(
                key=key,
                range_end=end,
                start_revision=rng.choice([0, 0, -1, 2, OLD + number // 2]),
                filters=rng.choices(
                    [rpc.WatchCreateRequest.NOPUT, rpc.WatchCreateRequest.NODELETE], k=rng.choice([0, 0, 1, 2])
                ),
                prev_kv=rng.random() < 0.5,
                fragment=rng.random() < 0.5,
                watch_id=rng.choice(IDS),
            )
            yield "", rpc.WatchRequest(create_request=create)
        elif kind < 0.5:
            yield "", rpc.WatchRequest(cancel_request=rpc.WatchCancelRequest(watch_id=rng.choice(IDS)))
        elif kind < 0.8:
            yield "KV/Put", rpc.PutRequest(key=key or b"d", value=b"%d" % number)
        else:
            yield "KV/DeleteRange", rpc.DeleteRangeRequest(key=key or b"d", range_end=end)


@pytest.mark.long
@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_seeded_watches_get_the_same_responses_as_from_etcd(line: str, tmp_path: Path) -> None:
    with (
        start(balsad(), tmp_path / "ours", f"--etcd-level={line}") as ours,
        start(newest(line), tmp_path / "theirs") as theirs,
        connect(ours.address) as our_calls,
        connect(theirs.address) as their_calls,
    ):
        actual, expected = WatchStream(our_calls), WatchStream(their_calls)
        for method, request in steps(seed=int(line[-1])):
            if method:
                assert our_calls.outcome(method, request) == their_calls.outcome(method, request)
            else:
                actual.ask(request)
                expected.ask(request)
            # Both servers send past events from a timer. Until then the streams match although they are incomplete,
            # and the next step may cancel the watch.
            for stream, member in ((actual, ours), (expected, theirs)):
                stream.settle()
                assert_eventually_equal(lambda: member.metric(UNSYNCED), 0, timeout_s=TIMEOUT_S, interval_s=0.01)
                stream.settle()
            # balsad's stream is complete now. On etcd's, a response may overtake earlier events.
            with contextlib.suppress(WaitTimeout):
                wait_until(lambda: actual.so_far() == expected.so_far(), timeout_s=TIMEOUT_S, interval_s=0.01)
            assert actual.so_far() == expected.so_far(), f"after {method} {request}"
        actual.close()
        expected.close()
