"""A txn of very many operations is parsed and applied in slices, with the same result as in one piece."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from balsad.base import slices
from balsad.errors import DuplicateKeyError, LeaseNotFoundError, RequestError, TooManyOpsError
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.core.kv.read import LARGE_BYTES
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running, still

GROUPS = 12
KEYS = GROUPS * 10
UNKNOWN_FIELD = b"\x78\x01"


@pytest.fixture(autouse=True)
def suspend_at_every_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slices, "SLICE_S", 0.0)


def put(key: bytes, **fields: Any) -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key, **fields))


def nested_puts(*last: rpc.RequestOp) -> rpc.TxnRequest:
    """Puts of k000 to k119, each group followed by a read of its own writes."""
    count = rpc.RequestOp(request_range=rpc.RangeRequest(key=b"k", range_end=b"l", count_only=True))
    groups = [
        [*(put(b"k%03d" % (group * 10 + number), value=bytes(200), prev_kv=True) for number in range(10)), count]
        for group in range(GROUPS)
    ]
    nested = [rpc.RequestOp(request_txn=rpc.TxnRequest(success=group)) for group in groups]
    request = rpc.TxnRequest(success=[*nested, *last])
    assert request.ByteSize() > LARGE_BYTES
    return request


def api_of(harness: Running) -> KvApi:
    return KvApi(harness.member.service, Interceptor(harness.member.service))


def send(api: KvApi, raw: bytes) -> Any:
    call = new_call()
    api.txn(call.given, raw)
    return call


@pytest.mark.parametrize("suffix", [b"", UNKNOWN_FIELD], ids=["canonical", "unknown-field"])
def test_readers_are_served_during_a_large_txn_and_see_no_partial_result(tmp_path: Path, suffix: bytes) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            store, first = harness.member.store, new_call()
            server_kit.put(harness.member, first, rpc.PutRequest(key=b"k000", value=b"old"))
            await harness.answer(first)
            before = store.range(b"k", b"l").kvs

            call = send(api_of(harness), nested_puts().SerializeToString() + suffix)
            reads_during_writes = 0
            while call.status is None and store.current_revision == 2:
                assert (store.range(b"k", b"l").kvs, store.get(b"k000"), store.get(b"k001")) == (
                    before,
                    before[0],
                    None,
                )
                reads_during_writes += store.head > store.current_revision
                await asyncio.sleep(0)

            response = rpc.TxnResponse.FromString((await harness.answer(call)).messages[0])
            assert reads_during_writes >= GROUPS - 1
            assert (response.header.revision, store.range(b"k", b"l").count) == (3, KEYS)

    in_loop(scenario())


@pytest.mark.parametrize("last", [(), (put(b"x", lease=5),)], ids=["applied", "rejected"])
def test_follower_gets_the_same_result_as_in_one_piece(tmp_path: Path, last: tuple[rpc.RequestOp, ...]) -> None:
    async def outcome(way: str) -> tuple[object, ...]:
        async with still(tmp_path / way, way=way) as feed:
            feed.apply("put", rpc.PutRequest(key=b"k050", value=b"old"))
            result = feed.result("txn", nested_puts(*last))
            feed.apply("put", rpc.PutRequest(key=b"k051", value=b"later"))
            return result, feed.member.store.range(b"k", b"z").kvs, feed.member.store.hash_by_revision(0).hash

    async def scenario() -> None:
        assert await outcome("bytes") == await outcome("decoded")

    in_loop(scenario())


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (nested_puts(put(b"k007")), DuplicateKeyError),
        (nested_puts(put(b"x", lease=5)), LeaseNotFoundError),
        (rpc.TxnRequest(success=[put(b"%d" % number) for number in range(2100)]), TooManyOpsError),
    ],
    ids=["duplicate", "lease", "too-many"],
)
def test_invalid_txn_changes_nothing(tmp_path: Path, request_: rpc.TxnRequest, error: type[RequestError]) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            call = await harness.answer(send(api_of(harness), request_.SerializeToString()))

            assert call.status == (error.code, error.message)
            assert (harness.member.store.head, harness.member.store.is_apart) == (1, False)

    in_loop(scenario())


def test_txn_interrupted_by_a_stop_is_applied_once_after_the_restart(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            send(api_of(harness), nested_puts().SerializeToString())
            while harness.member.store.head == 1:
                await asyncio.sleep(0)
            harness.member.driver.steps.stopped = True
        async with running(tmp_path) as harness:
            store = harness.member.store
            assert (store.current_revision, store.range(b"k", b"l").count) == (2, KEYS)
            assert store.meta(b"k000") == (2, 0, 2, 1)

    in_loop(scenario())
