"""Simulated clusters with very small memory budgets, so that back-pressure and log retention run constantly."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from balsad.server.storage.wal.reader import EntryReader
from sim.plan import plan_of
from sim.report import report
from sim.world import World
from tests.kit.processes.variants import soak_except
from tests.kit.tiers import sized

SMALL = (
    ("raft_log_budget_bytes", 3_000),
    ("backend_budget_bytes", 300),
    ("client_budget_bytes", 30_000),
    ("value_cache_bytes", 500),
    ("snapshot_count", 100_000),
    ("snapshot_catchup_entries", 5_000),
)
SEEDS = range(1, sized(5, full=201))


@pytest.mark.parametrize("seed", soak_except(1, SEEDS))
def test_all_invariants_hold(seed: int) -> None:
    world = World(seed, replace(plan_of(seed, members=3, seconds=15.0), settings=SMALL)).run()

    assert not world.violations, report(world)


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_except(1, range(1, sized(4, full=1001))))
def test_all_invariants_hold_with_stalled_disks(seed: int) -> None:
    plan = replace(plan_of(seed, seconds=20.0), think_s=0.4, has_small_budgets=True, has_disk_stalls=True)

    world = World(seed, plan).run()

    assert not world.violations, report(world)


@pytest.mark.long
def test_followers_catch_up_from_the_wal(monkeypatch: pytest.MonkeyPatch) -> None:
    read = EntryReader.read
    counts: list[int] = []

    def counting_read(*arguments: Any) -> Any:
        entries = read(*arguments)
        counts.append(len(entries))
        return entries

    monkeypatch.setattr(EntryReader, "read", counting_read)

    world = World(2, replace(plan_of(2, members=3, seconds=20.0), settings=SMALL)).run()

    assert not world.violations, report(world)
    assert sum(counts) > 0
