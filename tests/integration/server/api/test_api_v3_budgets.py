"""The gRPC services behind real connections with a small client budget: large responses and waiting requests."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from balsad.base.wire import bytes_field
from balsad.errors import Code
from balsad.server.api.gateway.jsonpb import render
from balsad.server.api.gateway.transcoder import Transcoder
from balsad.server.api.v3 import register_services
from balsad.server.core.kv.ranges import execute_range
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.limits import Limits
from tests.kit.clusters.server_kit import in_loop, running
from tests.kit.fakes.wire import RawClient, Toy, settings, window_update

BUDGET = 400_000
ALL = {"key": b"k", "range_end": b"l"}


class Served:
    def __init__(self, harness) -> None:
        self.harness = harness
        self.toy = Toy(Limits(held_bytes_max=BUDGET, crowd_bytes=BUDGET // 16))
        self.services = register_services(self.toy.server, harness.member.service)

    def begin(self, method: str, request, **options) -> RawClient:
        """Begin a call on a new connection, which reads no more than its first window."""
        client = RawClient(self.toy).open()
        raw = request if isinstance(request, bytes) else request.SerializeToString()
        client.call(f"/etcdserverpb.{method}", raw, **options)
        return client

    async def until(self, condition) -> None:
        await self.harness.until(lambda: self.toy.loop.turn() or condition())

    async def finish(self, client: RawClient) -> bytes:
        client.send(settings((4, 1 << 30)) + window_update(0, 1 << 30))
        await self.until(lambda: not client.connection.streams)
        assert client.answers[1].status == 0
        return client.answers[1].messages[0]

    async def call(self, method: str, request) -> bytes:
        return await self.finish(self.begin(method, request))

    async def fill(self) -> None:
        for number in range(40):
            await self.call("KV/Put", rpc.PutRequest(key=b"k%02d" % number, value=b"%d" % (number % 7) * 50_000))

    async def compact(self) -> None:
        revision = self.harness.member.store.current_revision
        await self.call("KV/Compact", rpc.CompactionRequest(revision=revision, physical=True))

    def expected(self, request) -> bytes:
        return execute_range(self.harness.member.store, request, self.harness.member.header.at)


@contextlib.asynccontextmanager
async def served(directory: Path, **fields):
    async with running(directory, client_budget_bytes=BUDGET, **fields) as harness:
        yield Served(harness)


def test_slow_readers_hold_little_memory_and_outlast_a_compaction_and_a_defragmentation(tmp_path: Path) -> None:
    variants = [{}, {}, {"limit": 30}, {"revision": 30}, {"sort_target": 4, "sort_order": 2}, {"min_mod_revision": 9}]

    async def scenario() -> None:
        async with served(tmp_path) as server:
            await server.fill()
            requests = [rpc.RangeRequest(**ALL, **fields) for fields in variants]
            expected = list(map(server.expected, requests))
            readers = [server.begin("KV/Range", request) for request in requests]
            txn = server.begin("KV/Txn", rpc.TxnRequest(success=[{"request_range": one} for one in requests]))
            await server.until(lambda: all(reader.connection.queued_bytes for reader in [*readers, txn]))
            assert server.toy.server.budget.used_bytes() < BUDGET / 2

            await server.call("KV/DeleteRange", rpc.DeleteRangeRequest(**ALL))
            await server.compact()
            await server.call("Maintenance/Defragment", rpc.DefragmentRequest())

            assert server.harness.member.booted.backend.size < 100_000
            assert [await server.finish(reader) for reader in readers] == expected
            responses = rpc.TxnResponse.FromString(await server.finish(txn)).responses
            assert [one.response_range.kvs for one in responses] == [
                rpc.RangeResponse.FromString(one).kvs for one in expected
            ]

    in_loop(scenario())


def test_many_unread_gets_of_large_values_stay_within_the_budget(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with served(tmp_path) as server:
            await server.call("KV/Put", rpc.PutRequest(key=b"k", value=bytes(150_000)))
            request = rpc.RangeRequest(key=b"k")
            readers = [server.begin("KV/Range", request) for _ in range(30)]
            await server.until(lambda: all(reader.connection.queued_bytes for reader in readers))

            assert server.toy.server.held_bytes < BUDGET / 2
            assert {await server.finish(reader) for reader in readers} == {server.expected(request)}

    in_loop(scenario())


def test_reads_queue_for_memory_and_may_be_cancelled_there(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with served(tmp_path) as server:
            await server.fill()
            requests = [rpc.RangeRequest(**ALL, sort_target=4, limit=limit) for limit in range(5, 12)]
            readers = [server.begin("KV/Range", request) for request in requests]
            await server.until(lambda: readers[3].connection.queued_bytes)
            assert readers[4].answers == {}

            for at in (5, 0):
                readers.pop(at).connection.connection_lost(None)
                del requests[at]

            assert [await server.finish(reader) for reader in readers] == list(map(server.expected, requests))

    in_loop(scenario())


def test_a_reader_is_ended_before_its_compacted_revision_fills_the_quota(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with served(tmp_path, quota_backend_bytes=8_000_000) as server:
            await server.fill()
            reader = server.begin("KV/Range", rpc.RangeRequest(**ALL))
            await server.call("KV/DeleteRange", rpc.DeleteRangeRequest(**ALL))
            await server.compact()
            assert server.harness.member.booted.backend.open_readers == 1

            await server.fill()
            await server.fill()

            await server.until(lambda: not reader.connection.streams)
            assert reader.answers[1].status == Code.UNAVAILABLE
            assert server.harness.member.booted.backend.open_readers == 0

    in_loop(scenario())


PADDING = bytes_field(99, bytes(30_000))
WAITING = {
    "KV/Range": rpc.RangeRequest(key=b"k"),
    "KV/Put": rpc.PutRequest(key=b"k"),
    "KV/Txn": rpc.TxnRequest(),
    "KV/RangeStream": rpc.RangeRequest(key=b"k"),
    "Auth/Authenticate": rpc.AuthenticateRequest(name="a"),
    "Cluster/MemberList": rpc.MemberListRequest(linearizable=True),
    "Maintenance/Downgrade": rpc.DowngradeRequest(version="3.4"),
}


def test_every_kind_of_waiting_request_is_charged_until_it_ends(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with served(tmp_path) as server:
            for method, request in WAITING.items():
                server.harness.member.proposals.reads_are_local = False
                client = server.begin(method, request.SerializeToString() + PADDING)
                assert server.toy.server.budget.used_bytes() > len(PADDING), method
                await server.until(lambda client=client: not client.connection.streams)
                assert server.toy.server.budget.used_bytes() == 0, method

    in_loop(scenario())


def test_renewals_that_wait_are_charged_and_all_get_a_response(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with served(tmp_path) as server:
            server.harness.member.lessor.grant(1, 10, server.harness.clock.now - 11)
            client = RawClient(server.toy).open((4, 1 << 30))
            client.call("/etcdserverpb.Lease/LeaseKeepAlive", *[b"\x08\x01"] * 12_000)
            assert not client.sink.reading

            await server.finish(client)

            assert (len(client.answers[1].messages), client.sink.reading) == (12_000, True)

    in_loop(scenario())


def test_an_explicitly_encoded_empty_range_end_means_one_key(tmp_path: Path) -> None:
    """Go decodes it as an empty slice that is not nil, which etcd has taken for "all keys from here on"."""
    one_key = bytes_field(1, b"a") + b"\x12\x00"
    compare = rpc.Compare(key=b"a", target=rpc.Compare.VALUE, value=b"a").SerializeToString() + b"\x82\x04\x00"
    txn = bytes_field(1, compare) + bytes_field(2, bytes_field(1, one_key)) + bytes_field(2, bytes_field(3, one_key))

    async def scenario() -> None:
        async with served(tmp_path) as server:
            watch = server.begin("Watch/Watch", bytes_field(1, one_key), end=False)
            for key in (b"b", b"a"):
                await server.call("KV/Put", rpc.PutRequest(key=key, value=key))

            assert rpc.RangeResponse.FromString(await server.call("KV/Range", one_key)).count == 1
            read, deletion = rpc.TxnResponse.FromString(await server.call("KV/Txn", txn)).responses
            assert (read.response_range.count, deletion.response_delete_range.deleted) == (1, 1)
            assert rpc.DeleteRangeResponse.FromString(await server.call("KV/DeleteRange", one_key)).deleted == 0
            responses = map(rpc.WatchResponse.FromString, watch.answers[1].messages)
            assert [event.kv.key for response in responses for event in response.events] == [b"a", b"a"]

    in_loop(scenario())


@pytest.mark.parametrize("step", [7, 16_384, 1 << 20])
def test_json_made_in_pieces_equals_json_made_at_once(step: int) -> None:
    kvs = [{"key": b"k", "value": bytes(size), "lease": -1} for size in (0, 70_000, 5)]
    ranges = [{"response_range": {"header": {}, "kvs": kvs[:count], "more": True, "count": 9}} for count in (3, 0, 2)]
    response = rpc.TxnResponse(header={"revision": 4}, succeeded=True, responses=ranges)
    data = response.SerializeToString()
    transcoder = Transcoder(rpc.TxnResponse, len(data))

    assert "".join(transcoder.feed(data[at : at + step]) for at in range(0, len(data), step)) == render(response)
