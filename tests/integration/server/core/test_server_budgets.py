"""Memory budgets of a running member: the raft log and the backend."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

VALUE = bytes(10_000)


def begin_put(harness: Running, number: int, value: bytes = VALUE) -> Any:
    call = new_call()
    server_kit.put(harness.member, call, rpc.PutRequest(key=b"k%04d" % number, value=value))
    return call


def log_bytes(harness: Running) -> int:
    storage = harness.member.booted.log_storage
    return storage.bytes_between(0, storage.last_index())


def test_the_log_in_memory_and_its_replay_stay_within_the_budget(tmp_path: Path) -> None:
    budget = 100_000

    async def scenario() -> None:
        async with running(tmp_path, raft_log_budget_bytes=budget) as harness:
            for number in range(40):
                await harness.answer(begin_put(harness, number))
            await harness.until(lambda: log_bytes(harness) <= budget, "the compaction of the log")
        async with running(tmp_path, raft_log_budget_bytes=budget) as harness:
            assert log_bytes(harness) <= budget
            assert harness.member.store.key_count == 40

    in_loop(scenario())


def test_writes_wait_while_the_backend_budget_is_full(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, backend_budget_bytes=50_000) as harness:
            commits = harness.member.commits
            commits.hold(lambda: None)
            calls = [begin_put(harness, number) for number in range(30)]
            await harness.until(lambda: commits.stalls, "a full budget")
            for _ in range(20):
                await asyncio.sleep(0)
            assert commits.pending_bytes <= 2 * 50_000
            assert calls[-1].status is None

            commits.release()

            await harness.answer(calls[-1])
            assert {call.status for call in calls} == {(0, "")}

    in_loop(scenario())
