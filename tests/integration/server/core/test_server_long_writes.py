"""A write of many keys is applied in slices: other requests are served meanwhile and never see a partial result."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest

from balsad.errors import RequestError
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.membership.member import Member
from balsad.server.mvcc.event import WatchBatch
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.v2store.requests import Request, encode_request
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

KEYS = 600
SLICE = 100
LEASE = 77
ALL = rpc.RangeRequest(key=b"k", range_end=b"l", count_only=True, serializable=True)


def delete(**fields: Any) -> tuple[str, Any]:
    return "delete_range", rpc.DeleteRangeRequest(key=b"k", range_end=b"l", **fields)


REVOKE = "lease_revoke", rpc.LeaseRevokeRequest(ID=LEASE)
TXN = (
    "txn",
    rpc.TxnRequest(success=[{"request_delete_range": {"key": b"k", "range_end": b"k%d" % end}} for end in range(1, 9)]),
)


async def fill(harness: Running) -> None:
    writes = harness.member.applier.long_writes
    writes.keys_min, writes.at_once = KEYS // 2, SLICE
    writes.txn_keys_min = writes.keys_min
    await ask(harness, "lease_grant", rpc.LeaseGrantRequest(ID=LEASE, TTL=1000))
    for number in range(KEYS):
        await ask(harness, "put", rpc.PutRequest(key=b"k%03d" % number, value=b"v%d" % number, lease=LEASE))


def propose(harness: Running, field: str, request: Any) -> list[Any]:
    return server_kit.propose(harness.member, field, request)


async def ask(harness: Running, field: str, request: Any) -> Any:
    results = propose(harness, field, request)
    await harness.until(lambda: results)
    assert not isinstance(results[0], RequestError)
    return results[0]


def lives(harness: Running) -> int:
    """How many keys a serializable reader counts now."""
    store = harness.member.store
    return store.range(ALL.key, ALL.range_end, count_only=True).count


@pytest.mark.parametrize(
    "request_", [delete(), delete(prev_kv=True), REVOKE], ids=["delete", "with-previous", "revoke"]
)
def test_readers_never_see_a_partial_write(tmp_path: Path, request_: tuple[str, Any]) -> None:
    field, request = request_

    async def scenario() -> None:
        async with running(tmp_path, backend_batch_interval_s=3600.0) as harness:
            await fill(harness)
            member = harness.member
            store = member.store
            before = store.current_revision
            index = member.applier.applied_index
            batches: list[WatchBatch] = []

            def sink(watch_id: int, batch: WatchBatch) -> bool:
                batches.append(batch)
                return True

            store.watchers.open(sink).watch(b"k", b"l", 0)
            results = propose(harness, field, request)
            behind = propose(harness, "put", rpc.PutRequest(key=b"k000", value=b"new"))
            counts: list[int] = []
            while not member.applier.is_long:
                await asyncio.sleep(0)
            while member.applier.is_long:
                assert not (results or behind or batches or harness.failures)
                assert (member.applier.applied_index, store.current_revision) == (index, before)
                kv = store.get(b"k000")
                assert kv is not None and kv == store.get_at(b"k000", before)
                assert [store.get(b"k%03d" % number) is not None for number in (0, 99, 100, 599)] == [True] * 4
                assert len(store.range(b"k", b"l", limit=250).kvs) == 250
                lease = member.lessor.lookup(LEASE)
                assert lease is not None and len(set(member.lessor.keys_of(lease))) == KEYS
                counts.append(lives(harness))
                member.booted.backend.commit()
                await asyncio.sleep(0)
            assert len(counts) >= KEYS // SLICE and set(counts) == {KEYS}
            assert results and behind
            assert store.current_revision == before + 2
            assert lives(harness) == 1 and store.range(b"k", b"l", revision=before + 1).count == 0
            assert [len(batch.events) for batch in batches] == [KEYS, 1]
            if field == "delete_range":
                response = rpc.DeleteRangeResponse.FromString(results[0])
                assert response.deleted == KEYS and response.header.revision == before + 1
                wanted = [b"v%d" % number for number in range(KEYS)] if request.prev_kv else []
                assert [kv.value for kv in response.prev_kvs] == wanted
            else:
                assert member.lessor.lookup(LEASE) is None
            assert not member.lessor.lease_by_key

    in_loop(scenario())


@pytest.mark.parametrize("request_", [delete(), REVOKE, TXN], ids=["delete", "revoke", "txn"])
def test_a_write_interrupted_by_a_kill_is_reapplied_in_full(
    tmp_path: Path, request_: tuple[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("balsad.base.slices.SLICE_S", 0.0)

    async def scenario() -> None:
        async with running(tmp_path / "a", backend_batch_interval_s=3600.0) as harness:
            await fill(harness)
            propose(harness, *request_)
            while not harness.member.applier.is_long:
                await asyncio.sleep(0)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            assert harness.member.applier.is_long
            # The db as it is when another commit takes all it can find.
            harness.member.booted.backend.commit()
            shutil.copytree(tmp_path / "a", tmp_path / "b")
        async with running(tmp_path / "b") as again:
            await again.until(lambda: not again.member.applier.is_long)
            assert lives(again) == 0
            assert again.member.store.range(b"k", b"l", revision=KEYS + 1).count == KEYS
            assert again.member.store.current_revision == KEYS + 2
            assert (again.member.lessor.lookup(LEASE) is None) == (request_ == REVOKE)
            assert not again.member.lessor.lease_by_key

    in_loop(scenario())


def test_a_membership_change_finishes_a_long_write_immediately(tmp_path: Path) -> None:
    """Raft takes for applied what waits: of a change of members it must be so."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await fill(harness)
            harness.member.driver.steps.pause_s = 3600.0
            results = propose(harness, *delete())
            await harness.until(lambda: harness.member.applier.is_long)
            added: list[Any] = []
            harness.member.service.member_changes.add(
                Member(id=7, peer_urls=("http://127.0.0.1:2",), is_learner=True), added.append
            )
            await harness.until(lambda: added)
            assert added == [None] and results and not harness.member.applier.is_long

    in_loop(scenario())


def test_raft_continues_during_a_long_write_and_stop_fails_waiting_requests(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await fill(harness)
            harness.member.driver.steps.pause_s = 3600.0
            results = propose(harness, *delete())
            await harness.until(lambda: harness.member.applier.is_long)
            behind = propose(harness, "put", rpc.PutRequest(key=b"x"))
            committed = harness.member.driver.committed_index
            await harness.until(lambda: harness.member.driver.committed_index > committed)
            assert lives(harness) == KEYS
        assert [type(result).__name__ for result in results + behind] == ["StoppedError"] * 2

    in_loop(scenario())


def test_a_long_range_during_a_long_write_is_consistent(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            await fill(harness)
            api = KvApi(harness.member.service, Interceptor(harness.member.service))
            api._long.keys_min = 100
            harness.member.driver.steps.pause_s = 0.05
            propose(harness, *delete())
            await harness.until(lambda: harness.member.store.is_apart)
            calls: list[tuple[Any, int]] = []
            for limit in (0, 250):
                request = rpc.RangeRequest(key=b"k", range_end=b"l", limit=limit, serializable=True)
                assert api._long.is_long(request)
                call = new_call()
                api.range(call.given, request.SerializeToString())
                calls.append((call, limit or KEYS))
            await harness.until(lambda: not harness.member.applier.is_long)
            for call, number in calls:
                await harness.answer(call)
                response = rpc.RangeResponse.FromString(call.messages[0])
                assert (response.count, len(response.kvs), response.header.revision) == (KEYS, number, KEYS + 1)

    in_loop(scenario())


def test_many_v2_keys_expire_in_slices_and_later_entries_wait(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            member = harness.member
            tree = member.v2.tree
            member.applier.cluster.expired_at_once = 50
            for number in range(220):
                tree.set(f"/1/k{number:03d}", value="x", expires_ns=2_000_000_000_000_000_000 + number // 2)
            before = tree.current_index
            index = member.applier.applied_index
            sync = Request(id=member.proposals.next_id(), method="SYNC", time=2_000_000_000_000_000_000 + 100)
            member.proposals.propose_raw(encode_request(sync), sync.id, lambda _: None)
            behind = propose(harness, "put", rpc.PutRequest(key=b"x"))
            while not member.applier.is_long:
                await asyncio.sleep(0)
            gone: list[int] = []
            while member.applier.is_long:
                assert (member.applier.applied_index, behind) == (index, [])
                gone.append(tree.current_index - before)
                await asyncio.sleep(0)
            assert sorted(set(gone)) == [50, 100, 150, 200]
            await harness.until(lambda: behind)
            assert tree.current_index - before == 202 and member.applier.applied_index == index + 2
            assert tree.get("/1").node.nodes is not None and len(tree.get("/1").node.nodes or ()) == 18

    in_loop(scenario())
