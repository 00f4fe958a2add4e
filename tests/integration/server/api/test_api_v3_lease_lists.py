"""Long lists of leases, and of a lease's keys, are built in slices and keep the order of short lists."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from balsad.base.merge_sort import MergeSort
from balsad.server.api.v3 import lease_lists
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.lease import LeaseApi
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

COUNT = 9000
AT_ONCE = lease_lists.AT_ONCE


async def with_leases(harness: Running) -> LeaseApi:
    service = harness.member.service
    now = service.parts.env.clock.monotonic()
    for number in range(COUNT):
        service.parts.lessor.grant(1 + number * 7919 % COUNT, ttl_s=100 + number % 50, now=now)
    for number in range(COUNT):
        service.parts.lessor.attach(5, b"key%05d" % (number * 7919 % COUNT))
    return LeaseApi(service, Interceptor(service))


async def in_slices(call: Any, sorted_at_once: list[int]) -> None:
    assert call.status is None
    turns = 0
    while call.status is None:
        turns += 1
        assert turns < 1000
        await asyncio.sleep(0)
    assert turns > 2 * COUNT // AT_ONCE
    assert sorted_at_once and max(sorted_at_once) == AT_ONCE


@pytest.fixture
def sorted_at_once(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    counts: list[int] = []
    step = MergeSort.step

    def counted(job: MergeSort[Any], count: int) -> bool:
        counts.append(count)
        return step(job, count)

    monkeypatch.setattr(MergeSort, "step", counted)
    return counts


def test_leases(tmp_path: Path, sorted_at_once: list[int]) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = await with_leases(harness)
            call = new_call()
            api.leases(call.given, rpc.LeaseLeasesRequest())
            revision = harness.member.store.current_revision
            await in_slices(call, sorted_at_once)
            response = rpc.LeaseLeasesResponse.FromString(call.messages[0])
            assert [lease.ID for lease in response.leases] == [lease.id for lease in harness.member.lessor.leases()]
            assert response.header.revision == revision

    in_loop(scenario())


def test_keys_of_a_lease(tmp_path: Path, sorted_at_once: list[int]) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = await with_leases(harness)
            call = new_call()
            api.time_to_live(call.given, rpc.LeaseTimeToLiveRequest(ID=5, keys=True))
            # What happens before the answer is there does not change it.
            harness.member.lessor.detach(5, b"key00001")
            await in_slices(call, sorted_at_once)
            response = rpc.LeaseTimeToLiveResponse.FromString(call.messages[0])
            assert list(response.keys) == [b"key%05d" % number for number in range(COUNT)]
            assert response.ID == 5
            lease = harness.member.lessor.lookup(5)
            assert lease is not None
            assert response.grantedTTL == lease.ttl_s

            without = new_call()
            api.time_to_live(without.given, rpc.LeaseTimeToLiveRequest(ID=5))
            assert not rpc.LeaseTimeToLiveResponse.FromString(without.messages[0]).keys

    in_loop(scenario())


def test_listing_stops_when_the_client_disconnects(tmp_path: Path, sorted_at_once: list[int]) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = await with_leases(harness)
            gone, there = new_call(), new_call()
            api.leases(gone.given, b"")
            api.leases(there.given, b"")
            gone.closed = True
            await in_slices(there, sorted_at_once)
            assert gone.messages == []
            assert len(rpc.LeaseLeasesResponse.FromString(there.messages[0]).leases) == COUNT

    in_loop(scenario())
