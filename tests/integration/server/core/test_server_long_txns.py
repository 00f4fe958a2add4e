"""A txn that reads many keys is served in slices, at one revision, without blocking other requests."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path
from typing import Any

import pytest

from balsad.errors import FutureRevError
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.core.kv import execute, sliced
from balsad.server.core.kv.ranges import execute_range
from balsad.server.core.kv.requests import txn_of
from balsad.server.core.kv.responses import delete_response, inner_header
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.proto import rpc_pb2 as rpc
from tests.integration.server.core.test_server_long_ranges import KEYS, SLICE, filled, write
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running


def ranged(**fields: Any) -> rpc.RequestOp:
    return rpc.RequestOp(request_range=rpc.RangeRequest(**{"key": b"k", "range_end": b"l", **fields}))


EXISTS = rpc.Compare(key=b"k000", target=rpc.Compare.VERSION, result=rpc.Compare.GREATER, version=0)
ASKED = [
    rpc.TxnRequest(success=[ranged(), ranged(key=b"k100", range_end=b""), ranged(key=b"k2")]),
    rpc.TxnRequest(success=[ranged(key=b"k%03d" % number, limit=20) for number in range(0, 690, 30)]),
    rpc.TxnRequest(success=[ranged(revision=400), ranged(sort_order=2, sort_target=4, limit=333), ranged()]),
    rpc.TxnRequest(compare=[EXISTS], success=[ranged(keys_only=True), ranged(count_only=True)]),
    rpc.TxnRequest(compare=[EXISTS], failure=[ranged()]),
    rpc.TxnRequest(
        compare=[
            rpc.Compare(key=b"k", range_end=b"l", target=rpc.Compare.VERSION, result=rpc.Compare.EQUAL, version=9)
        ],
        success=[ranged(limit=1)],
        failure=[ranged(), ranged(min_mod_revision=300, max_mod_revision=650)],
    ),
]


def api_of(harness: Running) -> KvApi:
    service = harness.member.service
    api = KvApi(service, Interceptor(service))
    api._long.keys_min = 100
    api._long.at_once = SLICE
    return api


def test_a_sliced_txn_equals_an_atomic_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            await filled(harness)
            service = harness.member.service
            api = api_of(harness)
            steps: list[int] = []
            turns = 0
            step = RangeJob.step

            def counted(job: RangeJob, count: int) -> bool:
                steps.append(turns)
                assert count <= 4 * SLICE
                return step(job, count)

            monkeypatch.setattr(RangeJob, "step", counted)
            calls: list[tuple[Any, bytes]] = []
            for request in ASKED:
                wanted = execute.read(
                    service.parts.store, txn_of(request), service.parts.header.at, service.driver.applier.counts
                )
                call = new_call()
                api.txn(call.given, request.SerializeToString())
                assert call.status is None
                calls.append((call, wanted))
            writing = asyncio.ensure_future(write(harness))
            while any(call.status is None for call, _ in calls):
                turns += 1
                assert turns < 10_000
                await asyncio.sleep(0)
            await writing
            for (call, wanted), request in zip(calls, ASKED, strict=True):
                assert call.messages == [wanted], request
            assert len(set(steps)) == len(steps), "two slices in one turn of the loop"
            assert turns >= 6 * KEYS // SLICE
            assert service.parts.store.range_jobs == []
            # The revision has moved on, for whoever asks now.
            call = new_call()
            api.txn(call.given, ASKED[0].SerializeToString())
            await harness.answer(call)
            response = rpc.TxnResponse.FromString(call.messages[0])
            assert response.responses[0].response_range.count == KEYS - 400 + 2
            assert response.header.revision == service.parts.store.current_revision

    in_loop(scenario())


def test_a_txn_finishes_reading_before_a_compaction_removes_its_revision(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            service = harness.member.service
            api = api_of(harness)
            request = ASKED[2]
            wanted = execute.read(
                service.parts.store, txn_of(request), service.parts.header.at, service.driver.applier.counts
            )
            call = new_call()
            api.txn(call.given, request.SerializeToString())
            await write(harness)
            compacting = new_call()
            service.compact(compacting.given, rpc.CompactionRequest(revision=service.parts.store.current_revision))
            await harness.answer(compacting)
            await harness.answer(call)
            assert call.messages == [wanted]
            assert service.parts.store.range_jobs == []
            # And afterwards it is refused, at once.
            late = new_call()
            api.txn(late.given, request.SerializeToString())
            await harness.answer(late)
            assert "compacted" in late.status[1]
            assert service.parts.store.range_jobs == []

    in_loop(scenario())


def test_an_abandoned_txn_is_cancelled(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            api = api_of(harness)
            call = new_call()
            api.txn(call.given, ASKED[0].SerializeToString())
            assert len(harness.member.store.range_jobs) == 3
            call.given.on_gone()
            for _ in range(5):
                await asyncio.sleep(0)
            assert harness.member.store.range_jobs == []
            assert call.messages == []

    in_loop(scenario())


def test_short_txns_are_answered_immediately(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            service = harness.member.service
            api = api_of(harness)
            for request in (
                rpc.TxnRequest(success=[ranged(key=b"k000", range_end=b"k050")]),
                rpc.TxnRequest(success=[ranged(count_only=True)] * 50),
                rpc.TxnRequest(success=[ranged(limit=8)] * 10, failure=[ranged(limit=8)] * 10),
            ):
                wanted = execute.read(
                    service.parts.store, txn_of(request), service.parts.header.at, service.driver.applier.counts
                )
                call = new_call()
                api.txn(call.given, request.SerializeToString())
                assert call.messages == [wanted], request

    in_loop(scenario())


def test_sliced_compares_equal_atomic_ones(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            member, api = harness.member, api_of(harness)
            spans = [(b"k", b"l"), (b"x", b"y"), (b"k001", b""), (b"x", b"")]
            for target, result, (key, end) in itertools.product(range(5), range(4), spans):
                compare = rpc.Compare(key=key, range_end=end, target=target, result=result)
                request = rpc.TxnRequest(compare=[compare], success=[ranged()], failure=[ranged(revision=1 << 40)])
                call = new_call()
                api.txn(call.given, request.SerializeToString())
                await harness.until(lambda call=call: call.status)
                try:
                    wanted = execute.read(
                        member.store, txn_of(request), member.applier.header.at, member.applier.counts
                    )
                except FutureRevError as error:
                    assert call.status == (error.code, error.text), compare
                else:
                    assert call.messages == [wanted], compare
            assert member.store.range_jobs == []

    in_loop(scenario())


def test_the_ranges_of_a_long_write_equal_atomic_ones(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            store = harness.member.store
            txn = store.write_apart()
            for number in range(sliced.KEYS_AT_ONCE):
                txn.put(b"k5-%d" % number, b"%d" % (number % 7))
            previous = txn.range(b"k1", b"k2").kvs
            response = b"".join(sliced.delete_range(store, txn, b"k1", b"k2", True))
            assert response == delete_response(inner_header(txn.revision), len(previous), previous)
            extras = [{"revision": 400}, {"count_only": True}, {"keys_only": True}, {"min_mod_revision": 300}]
            for target, order, limit, extra in itertools.product(range(5), range(3), (0, 30), extras):
                request = ranged(sort_target=target, sort_order=order, limit=limit, **extra).request_range
                wanted = execute_range(txn, request, inner_header)
                assert b"".join(sliced.read_range(store, txn, request)) == wanted, request
            txn.end()

    in_loop(scenario())
