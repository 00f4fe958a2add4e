"""A large range is served in slices, at the revision of the request, without blocking other requests."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.core.kv.ranges import LargeResponseCache, execute_range
from balsad.server.core.reads import response_plan
from balsad.server.core.reads.long_ranges import LongRanges
from balsad.server.core.reads.read_views import ReadViews
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

KEYS = 700
SLICE = 64

ASKED = [
    rpc.RangeRequest(key=b"k", range_end=b"l"),
    rpc.RangeRequest(key=b"\0", range_end=b"\0", revision=400),
    rpc.RangeRequest(key=b"\0", range_end=b"\0", revision=400, count_only=True),
    rpc.RangeRequest(key=b"k", range_end=b"l", limit=300),
    rpc.RangeRequest(key=b"k", range_end=b"l", limit=300, revision=500),
    rpc.RangeRequest(key=b"k", range_end=b"l", keys_only=True),
    rpc.RangeRequest(key=b"k", range_end=b"l", limit=5, sort_order=2, sort_target=4),
    rpc.RangeRequest(key=b"k", range_end=b"l", limit=333, sort_order=1, sort_target=4),
    rpc.RangeRequest(key=b"k", range_end=b"l", sort_order=2, sort_target=4),
    rpc.RangeRequest(key=b"k", range_end=b"l", sort_order=2, sort_target=3, keys_only=True),
    rpc.RangeRequest(key=b"k", range_end=b"l", sort_order=2, sort_target=0, limit=400),
    rpc.RangeRequest(key=b"k", range_end=b"l", sort_target=2),
    rpc.RangeRequest(key=b"k", range_end=b"l", sort_order=1, sort_target=3, min_create_revision=690),
    rpc.RangeRequest(key=b"k", range_end=b"l", min_mod_revision=300, max_mod_revision=650, serializable=True),
]


async def filled(harness: Running) -> None:
    for number in range(KEYS):
        call = new_call()
        key = b"k%03d" % (number * 11 % KEYS)
        server_kit.put(harness.member, call, rpc.PutRequest(key=key, value=b"%d" % (number % 13)))
        await harness.answer(call)


async def write(harness: Running) -> None:
    for request in (
        rpc.DeleteRangeRequest(key=b"k100", range_end=b"k500"),
        rpc.PutRequest(key=b"k300", value=b"new"),
        rpc.PutRequest(key=b"k999", value=b"new"),
    ):
        call = new_call()
        what = "put" if isinstance(request, rpc.PutRequest) else "delete_range"
        server_kit.serve(harness.member, what, call, request)
        await harness.answer(call)


def test_long_ranges_take_turns_and_say_what_was_there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            await filled(harness)
            service = harness.member.service
            api = KvApi(service, Interceptor(service))
            api._long.keys_min = 100
            api._long.at_once = SLICE
            steps: list[int] = []
            step = RangeJob.step

            def counted(job: RangeJob, count: int) -> bool:
                steps.append(turns)
                assert count <= 4 * SLICE
                return step(job, count)

            monkeypatch.setattr(RangeJob, "step", counted)
            turns = 0
            calls: list[tuple[Any, bytes]] = []
            for request in ASKED:
                wanted = execute_range(service.parts.store, request, service.parts.header.at)
                service.parts.store.listings.forget_before(10_000)  # it has left its count
                for _ in range(2):  # the second joins the first
                    call = new_call()
                    api.range(call.given, request.SerializeToString())
                    assert call.status is None
                    calls.append((call, wanted))
            writing = asyncio.ensure_future(write(harness))
            while any(call.status is None for call, _ in calls):
                turns += 1
                assert turns < 10_000
                await asyncio.sleep(0)
            await writing
            for (call, wanted), request in zip(calls[::2], ASKED, strict=True):
                assert call.messages == [wanted], request
            for call, wanted in calls:
                assert call.messages == [wanted]
            assert len(set(steps)) == len(steps), "two slices in one turn of the loop"
            assert turns >= (len(ASKED) - 3) * KEYS // SLICE
            assert service.parts.store.range_jobs == []
            # Now that it has changed, the same bytes are answered anew.
            call = new_call()
            api.range(call.given, ASKED[0].SerializeToString())
            await harness.answer(call)
            response = rpc.RangeResponse.FromString(call.messages[0])
            assert response.count == KEYS - 400 + 2

    in_loop(scenario())


@pytest.mark.parametrize("allowance_bytes", [0, 20_000, 1 << 30])
def test_a_range_is_sorted_in_as_many_runs_as_the_memory_requires(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, allowance_bytes: int
) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            parts, allowance = harness.member.service.parts, response_plan.Allowance(allowance_bytes)
            views = ReadViews(parts.store, parts.store.backend)
            for request in ASKED:
                plan = response_plan.ResponsePlan(parts.store, views, allowance, [request], SLICE)
                list(plan.plan_range(parts.header.at(plan.revision)))

                assert b"".join(map(plan.encode, plan.pieces)) == execute_range(parts.store, request, parts.header.at)
                plan.close()
                assert allowance.bytes_left == allowance_bytes

    monkeypatch.setattr(response_plan, "SLICE_BYTES", 4000)
    in_loop(scenario())


def test_short_ranges_and_known_counts_are_answered_at_once(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            service = harness.member.service
            api = KvApi(service, Interceptor(service))
            api._long.keys_min = 100
            for request in (
                rpc.RangeRequest(key=b"k000"),
                rpc.RangeRequest(key=b"k000", range_end=b"k050"),
                rpc.RangeRequest(key=b"\0", range_end=b"\0", count_only=True),
                rpc.RangeRequest(key=b"\0", range_end=b"\0", limit=50),
                rpc.RangeRequest(
                    key=b"\0", range_end=b"\0", limit=50, revision=service.parts.store.current_revision - 9
                ),
                rpc.RangeRequest(key=b"\0", range_end=b"\0", count_only=True, revision=300),
            ):
                wanted = execute_range(service.parts.store, request, service.parts.header.at)
                call = new_call()
                api.range(call.given, request.SerializeToString())
                assert call.messages == [wanted], request
                assert call.status is not None and call.status[0] == 0
            for revision, word in ((10_000, "future"), (1, "")):
                call = new_call()
                request = rpc.RangeRequest(key=b"\0", range_end=b"\0", revision=revision)
                api.range(call.given, request.SerializeToString())
                await harness.answer(call)
                assert word in call.status[1]

    in_loop(scenario())


def test_an_abandoned_range_is_cancelled(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await filled(harness)
            service = harness.member.service
            large = LargeResponseCache(service.parts.store, service.parts.header)
            long = LongRanges(service, large)
            long.at_once = SLICE
            call = new_call()
            long.begin(call.given, ASKED[0].SerializeToString(), ASKED[0])
            await asyncio.sleep(0)
            assert len(service.parts.store.range_jobs) == 1
            call.given.on_gone()
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            assert service.parts.store.range_jobs == []
            assert call.answers == 0

    in_loop(scenario())


def test_page_is_read_in_slices_if_the_database_exceeds_the_page_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("balsad.server.core.reads.long_ranges.fits_page_cache", lambda size_bytes: False)
    request = rpc.RangeRequest(key=b"k", range_end=b"l", limit=500, revision=KEYS, serializable=True)

    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            await filled(harness)
            service, call, iterations = harness.member.service, new_call(), 0
            KvApi(service, Interceptor(service)).range(call.given, request.SerializeToString())
            while call.status is None:
                iterations += 1
                await asyncio.sleep(0)

            assert iterations >= 500 // SLICE
            assert call.messages == [execute_range(service.parts.store, request, service.parts.header.at)]

    in_loop(scenario())
