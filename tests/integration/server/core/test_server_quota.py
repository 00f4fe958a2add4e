"""The backend quota: its limit, what requests count against it, and which pass when it is used up."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.server.core.kv.requests import KEY_COST, txn_of
from balsad.server.core.maintenance.alarms import Alarms
from balsad.server.core.maintenance.quota import DEFAULT_BYTES, Quota
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.clients.quota_requests import NO_SPACE, cases
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running, still
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.fakes.memory_disk import MemoryDisk


def put(size: int) -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=b"k", value=bytes(size)))


def nested(success: list[rpc.RequestOp], failure: list[rpc.RequestOp]) -> rpc.RequestOp:
    return rpc.RequestOp(request_txn=rpc.TxnRequest(success=success, failure=failure))


def test_a_txn_costs_its_larger_branch_including_nested_txns() -> None:
    """Source: etcd costTxn."""
    key = KEY_COST + 1

    assert txn_of(rpc.TxnRequest()).cost == 0
    assert txn_of(rpc.TxnRequest(success=[put(10), put(20)], failure=[put(25)])).cost == 2 * key + 30
    deep = nested([put(1)], [nested([put(100)], [])])
    assert txn_of(rpc.TxnRequest(success=[put(10), deep], failure=[put(300)])).cost == 2 * key + 110


def quota(size: int, limit: int) -> Quota:
    backend = Backend.open(MemoryDisk(), "/db")
    schema.create_all_buckets(backend)
    backend.size = size
    return Quota(backend, Alarms(backend), limit)


def test_quota_limits() -> None:
    """0 is the default of 2 GiB, less than 0 no limit; what fits exactly does not fit. Source: etcd quota.go."""
    assert quota(1 << 40, -1).fits(1 << 40)
    assert quota(0, 0).limit_bytes == DEFAULT_BYTES == 2 << 30
    assert quota(DEFAULT_BYTES - 10, 0).fits(9)
    assert not quota(DEFAULT_BYTES - 10, 0).fits(10)
    assert not quota(100, 50).fits(1)
    assert quota(100, 50).fits(0)


def alarm(action: int) -> rpc.AlarmRequest:
    return rpc.AlarmRequest(action=action, memberID=3, alarm=1)  # type: ignore[arg-type]


async def ask(harness: Running, field: str, request: Any) -> str:
    """The error of a request to the service, or ""."""
    call = new_call()
    server_kit.serve(harness.member, field, call, request)
    return (await harness.answer(call)).status[1]


@pytest.mark.parametrize("is_raised", [False, True])
def test_only_what_needs_space_is_refused_when_the_quota_is_used_up(is_raised: bool) -> None:
    """Before a request is proposed. Source: real etcd 3.5.36 and 3.7.4."""

    async def scenario() -> None:
        async with running("/used-up", disk=MappingDisk()) as harness:
            assert await ask(harness, "put", rpc.PutRequest(key=b"a")) == ""
            assert await ask(harness, "lease_grant", rpc.LeaseGrantRequest(ID=1, TTL=100)) == ""
            harness.member.applier.quota.limit_bytes = 1
            alarms = harness.member.alarms
            for case in cases(lease_id=1):
                if case.field == "range":
                    continue
                for raised in alarms.get():
                    await ask(
                        harness, "alarm", rpc.AlarmRequest(action=2, memberID=raised.memberID, alarm=raised.alarm)
                    )
                if is_raised:
                    await ask(harness, "alarm", alarm(1))
                assert await ask(harness, case.field, case.request) == (NO_SPACE if case.needs_space else ""), case.name
                assert bool(alarms.get()) == (is_raised or case.needs_space), case.name

    in_loop(scenario())


@pytest.mark.parametrize("way", ["plain", "decoded", "bytes"])
@pytest.mark.parametrize("is_raised", [False, True])
def test_only_requests_that_need_space_are_refused_at_apply(way: str, is_raised: bool) -> None:
    """Under the alarm it changes nothing; without it, the change stays, as other members may have space."""

    async def scenario() -> None:
        async with still("/applied", way=way, disk=MappingDisk()) as feed:
            feed.apply("put", rpc.PutRequest(key=b"a"))
            feed.apply("lease_grant", rpc.LeaseGrantRequest(ID=1, TTL=100))
            feed.member.applier.quota.limit_bytes = 1
            if is_raised:
                feed.apply("alarm", alarm(1))
            for case in cases(lease_id=1):
                if case.field == "range":
                    continue
                result = feed.result("compaction" if case.field == "compact" else case.field, case.request)
                assert result == (8, NO_SPACE) if case.needs_space else isinstance(result, bytes), case.name
            store = feed.member.store
            assert (store.get(b"nested") is None) == is_raised

    in_loop(scenario())
