"""Incremental compactions: run sequentially, interleaved with requests, and when their callers get a response."""

from __future__ import annotations

import asyncio
import gc
from typing import Any, cast

import pytest

from balsad.server.core.maintenance.backend_commits import BackendCommits
from balsad.server.core.maintenance.compactions import Compactions
from balsad.server.mvcc.compaction import CompactionJob
from tests.kit.clusters.server_kit import in_loop, until


class FakeJob:
    def __init__(self, told: list[Any], name: str, steps: int) -> None:
        self.told, self.name, self.left = told, name, steps
        self.grouped = 0
        self.forgets = 0
        self.is_in_index = False
        self.commits: FakeCommits | None = None  # to which it adds a hundred deletes with every step

    def step(self) -> bool:
        self.told.append(self.name)
        self.left -= 1
        self.grouped += self.forgets
        if self.commits is not None:
            self.commits.pending_ops += 100
        if self.left < 0:
            raise AssertionError("stepped after its end")
        return self.left == 0


class FakeCommits:
    """Commits in the next turn."""

    def __init__(self, told: list[Any]) -> None:
        self.told = told
        self.is_behind = False
        self.early = 0
        self.begun = 0
        self.pending_ops = 0
        self.operations_max = 1000

    def after_batch(self) -> None:
        self.early += 1

    def commit_then(self, done: Any) -> None:
        self.told.append("commit")
        asyncio.get_running_loop().call_soon(done)


class World:
    def __init__(self, pause_s: float = 0.001) -> None:
        self.told: list[Any] = []
        self.failures: list[BaseException] = []
        self.commits = FakeCommits(self.told)
        self.compactions = Compactions(
            cast(BackendCommits, self.commits),
            pause_s=pause_s,
            failed=self.failures.append,
            stepped=lambda job, seconds: None,
            finished=lambda job, seconds: None,
        )

    def start(self, name: str, steps: int, *, deletes: bool = False) -> None:
        job = FakeJob(self.told, name, steps)
        if deletes:
            job.commits = self.commits
        self.compactions.start(cast(CompactionJob, job))

    def tell(self, what: str) -> None:
        self.compactions.when_done(lambda: self.told.append(what))

    async def finish(self) -> None:
        await until(lambda: self.failures or not self.compactions.is_running)
        await asyncio.sleep(0.005)


def test_the_configured_pause_does_not_delay_work_on_the_index() -> None:
    async def scenario() -> None:
        world = World(pause_s=3600)
        job = FakeJob(world.told, "index", 3)
        job.is_in_index = True
        world.compactions.start(cast(CompactionJob, job))
        await world.finish()
        assert world.told == ["index"] * 3

    in_loop(scenario())


def test_compactions_run_in_order_and_each_notifies_its_own_caller() -> None:
    """A physical compaction is answered when its own keys are gone, from the disk too."""

    async def scenario() -> None:
        world = World()
        world.start("a", 2)
        world.tell("a done")
        world.start("b", 2)
        world.tell("b done")
        assert world.told == []
        await world.finish()
        assert world.told[:3] == ["a", "a", "commit"]
        assert world.told.index("a done") < len(world.told) - 1
        assert [name for name in world.told if name in ("a", "b")] == ["a", "a", "b", "b"]
        assert world.told[-2:] == ["commit", "b done"]
        assert world.told.count("a done") == world.told.count("b done") == 1

    in_loop(scenario())


def test_compaction_waits_when_commits_fall_behind_its_deletes() -> None:
    """Else that would pile up without bound, for one long commit; puts alone are no reason to wait."""

    async def scenario() -> None:
        world = World()
        world.commits.is_behind = True
        world.commits.pending_ops = 50_000
        world.start("a", 25, deletes=True)
        await until(lambda: len(world.told) == 10)
        await asyncio.sleep(0.05)
        assert world.told == ["a"] * 10
        assert world.commits.early
        world.commits.begun += 1
        world.commits.pending_ops = 50_000
        await until(lambda: len(world.told) == 20)
        await asyncio.sleep(0.05)
        assert world.told == ["a"] * 20
        world.commits.is_behind = False
        await world.finish()
        assert world.told == ["a"] * 25

    in_loop(scenario())


def test_gc_runs_between_steps_that_free_many_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    """It counts what is freed against what is made: left alone, it would look through all of that at the end."""
    turns: list[int] = []
    monkeypatch.setattr(gc, "collect", turns.append)

    async def scenario() -> None:
        world = World()
        for forgets in (4000, 0):
            job = FakeJob(world.told, "a", 5)
            job.forgets = forgets
            world.compactions.start(cast(CompactionJob, job))
        await world.finish()

    in_loop(scenario())
    assert turns == [1] * 5


def test_requests_are_served_between_compaction_steps() -> None:
    async def scenario() -> None:
        world = World()
        world.start("a", 5)
        turns = 0
        while world.compactions.is_running:
            turns += 1
            await asyncio.sleep(0)
        assert turns > 5

    in_loop(scenario())


def test_an_empty_compaction_waits_only_for_the_commit() -> None:
    async def scenario() -> None:
        world = World()
        world.tell("done")
        await world.finish()
        assert world.told == ["commit", "done"]

    in_loop(scenario())


def test_a_failed_compaction_step_is_reported() -> None:
    async def scenario() -> None:
        world = World()
        world.start("a", 0)
        world.tell("never")
        await world.finish()
        assert isinstance(world.failures[0], AssertionError)
        assert "never" not in world.told

    in_loop(scenario())


def test_waiters_are_notified_when_a_snapshot_replaces_the_store() -> None:
    """Once what that one has to compact is gone. Source: etcd kvstore.go (compactBarrier)."""

    async def scenario() -> None:
        world = World()
        world.start("a", 100)
        world.tell("a done")
        await until(lambda: world.told)
        before = len(world.told)
        world.compactions.replace([cast(CompactionJob, FakeJob(world.told, "b", 3))])
        await world.finish()
        assert world.told[before:] == ["b", "b", "b", "commit", "a done"]
        world.start("c", 100)
        world.tell("c done")
        before = len(world.told)
        world.compactions.replace([])
        await world.finish()
        assert world.told[before:] == ["commit", "c done"]

    in_loop(scenario())


def test_stop_leaves_the_remaining_compaction_to_the_next_start() -> None:
    async def scenario() -> None:
        world = World()
        world.start("a", 100)
        world.tell("never")
        await until(lambda: world.told)
        world.compactions.stop()
        done = len(world.told)
        await asyncio.sleep(0.01)
        assert 0 < done == len(world.told) < 100

    in_loop(scenario())
