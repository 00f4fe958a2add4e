"""Repairs in the simulator: a cluster rebuilt from one machine, and members that join with a finished data dir."""

from __future__ import annotations

from dataclasses import replace

import pytest

from balsad.balsadm.history.wal_replay.salvage import salvage
from balsad.balsadm.survey.member_files.local_positions import read_copy
from sim import rebuild
from sim.plan import plan_of
from sim.report import report
from sim.world import World


def lost_majority(seed: int) -> World:
    plan = plan_of(seed, members=3, seconds=10.0)
    return World(seed, replace(plan, change_every_s=0.0, is_rebuilt=True)).run()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 9))
def test_all_invariants_hold_after_a_rebuild(seed: int) -> None:
    world = lost_majority(seed)
    assert not world.violations, report(world)


def test_truncating_the_log_at_the_known_commit_violates_the_invariants(monkeypatch: pytest.MonkeyPatch) -> None:
    """What `etcd --force-new-cluster` does loses acknowledged writes."""

    def apply_until_commit(old, target, scratch):
        salvage(old.path, f"{scratch}/work", target, last_index=read_copy("", old.path).commit)
        return 0

    monkeypatch.setattr(rebuild, "apply_log", apply_until_commit)

    # About one schedule in four has such a write, and each change of the member's timers makes other schedules.
    assert any("linearizable" in violation for seed in range(18, 48) for violation in lost_majority(seed).violations)


@pytest.mark.long
def test_members_join_with_a_finished_data_dir() -> None:
    seeded = 0
    for seed in (1, 4, 36):
        plan = replace(plan_of(seed, members=3, seconds=15.0), change_every_s=2.0, is_seeded=True)
        world = World(seed, plan).run()
        assert not world.violations, report(world)
        seeded += world.changes.get("seeded", 0)
    assert seeded >= 2
