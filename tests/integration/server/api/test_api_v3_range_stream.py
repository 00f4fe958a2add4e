"""RangeStream with clients that read slowly, stop reading or disconnect."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from balsad.errors import NoLeaderError
from balsad.server.api.v3 import range_stream
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.config.build_info import is_compiled
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import FakeCall, Running, in_loop, running
from tests.kit.waiting import async_wait_until

pytestmark = pytest.mark.skipif(is_compiled(), reason="compiled modules take no call of another class")
RANGE = rpc.RangeRequest(key=b"k", range_end=b"l").SerializeToString()


class SlowCall(FakeCall):
    """A call whose client takes nothing: what is sent stays."""

    def send(self, message: bytes) -> None:
        super().send(message)
        self.pending_bytes += len(message)

    def drop_pending(self) -> None:
        self.pending_bytes = 0


def ask(harness: Running, call: FakeCall) -> range_stream.RangeStreamCall:
    txn = harness.member.store.write()
    for number in range(100):
        txn.put(b"k%03d" % number, bytes(200_000), 0)
    txn.end()
    stream = range_stream.RangeStreamCall(harness.member.service, call.given)
    stream.on_message(RANGE)
    stream.on_half_close()
    return stream


def keys(call: FakeCall) -> int:
    return sum(len(rpc.RangeStreamResponse.FromString(message).range_response.kvs) for message in call.messages)


def test_a_stream_pauses_for_a_stalled_reader_and_resumes(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = SlowCall()
            ask(harness, call)
            await asyncio.sleep(0.05)
            assert keys(call) < 20
            while call.status is None:
                call.pending_bytes = 0
                assert call.on_writable is not None
                call.on_writable()
                await asyncio.sleep(0)
            assert (keys(call), call.status) == (100, (0, ""))

    in_loop(scenario())


def test_a_client_that_never_reads_is_dropped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(range_stream, "STALL_TIMEOUT_S", 0.01)

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = SlowCall()
            ask(harness, call)
            await harness.until(lambda: call.status is not None)
            assert call.status == (4, range_stream.NOT_READ)
            assert call.pending_bytes == 0

    in_loop(scenario())


def test_reading_stops_when_the_client_disconnects(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = FakeCall()
            stream = ask(harness, call)
            sent = len(call.messages)
            call.closed = True
            stream.on_cancel()
            await asyncio.sleep(0.02)
            assert len(call.messages) == sent

    in_loop(scenario())


def test_a_stream_without_a_request_gets_an_error(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = FakeCall()
            range_stream.RangeStreamCall(harness.member.service, call.given).on_half_close()
            assert call.status == (13, "EOF")

    in_loop(scenario())


def test_it_needs_a_leader_if_the_client_says_so(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            service = harness.member.service
            api = KvApi(service, Interceptor(service))
            call = FakeCall(hasleader=b"true")
            assert api.range_stream(call.given)
            driver = harness.member.driver
            leader, driver.leader = driver.leader, 0
            with pytest.raises(NoLeaderError):
                api.range_stream(FakeCall(hasleader=b"true").given)
            # One that is open ends when there is none for long.
            await async_wait_until(lambda: call.status is not None, interval_s=0.01)
            assert call.status == (14, "etcdserver: no leader")
            driver.leader = leader

    in_loop(scenario())
