"""Simulated clusters under faults: no seed violates an invariant, and each seed is deterministic.

Four seeds of sixty virtual seconds each. BALSAD_SOAK=1 runs two thousand, and the seeds that once found a bug.
"""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.errors import PermissionDeniedError
from sim.history import DONE
from sim.plan import Plan, plan_of
from sim.report import report
from sim.world import World
from tests.kit.processes.variants import long, soak
from tests.kit.tiers import sized

SEEDS = sized(range(2, 5), full=range(1, 2001))
"""The world of seed 1 is the busy place of another test."""


def replay_line(seed: int, plan: Plan) -> str:
    """The command that repeats the run."""
    line = f"python -m sim --seed {seed}"
    usual = plan_of(seed)
    if plan.members != usual.members:
        line += f" --members {plan.members}"
    if plan.seconds != usual.seconds:
        line += f" --seconds {plan.seconds:g}"
    return line


@pytest.mark.parametrize("seed", [*long(SEEDS[0]), *soak(*SEEDS[1:])])
def test_all_invariants_hold(seed: int) -> None:
    check(World(seed))


def check(world: World) -> None:
    world.run()
    assert not world.violations, f"{replay_line(world.seed, world.plan)}\n{report(world)}"


@pytest.mark.parametrize("seed", [391, *soak(158, 257, 1536, 1779)])
@pytest.mark.long
def test_regression_seeds(seed: int) -> None:
    """Seed 391: a caller was not notified that its token had expired. The others: checker and simulator bugs."""
    # Repairs would make other worlds of them.
    check(World(seed, replace(plan_of(seed), is_seeded=False, is_rebuilt=False)))


def test_seeds_cover_many_configurations() -> None:
    """What the first thirty worlds are like, so that they cannot become harmless unnoticed."""
    plans = [plan_of(seed) for seed in range(1, 31)]
    assert all(plan.seconds >= 60.0 for plan in plans)
    assert {1, 3, 5} <= {plan.members for plan in plans}
    assert sum(plan.members >= 3 for plan in plans) >= 15
    assert sum(plan.change_every_s > 0 for plan in plans) >= 10
    assert {1, 3, 6} == {plan.keys for plan in plans}
    assert sum(plan.guests > 0 for plan in plans) >= 8


@pytest.mark.long
def test_a_simulation_generates_enough_activity() -> None:
    """Counts for one seed, to show that there is enough activity to check."""
    world = next(world for seed in range(1, 31) if (world := _changing(seed)) is not None).run()
    assert not world.violations, report(world)
    assert len(world.history.operations) > 500
    assert world.changes.get("MemberAdd done", 0) >= 2
    assert world.changes.get("MemberRemove done", 0) >= 1
    assert sum(world.faults.values()) >= 10
    assert len(world.witness.leaders) >= 3
    assert sum(len(watch.messages) for watch in world.history.watches) > 200


@pytest.mark.long
def test_users_are_both_allowed_and_denied() -> None:
    world = World(20, plan_of(20, seconds=20.0)).run()
    assert not world.violations, report(world)
    guests = [operation for operation in world.history.operations if operation.client.startswith("g")]
    assert {step.kind for step in world.history.permissions} >= {"enable", "grant", "revoke"}
    assert sum(operation.outcome == DONE for operation in guests) > 10
    assert sum(operation.error == PermissionDeniedError.message for operation in guests) > 2


def _changing(seed: int) -> World | None:
    plan = plan_of(seed)
    return World(seed) if plan.change_every_s == 2.0 and plan.members >= 3 and plan.clients == 8 else None


SECONDS = sized(20.0, full=60.0)


def _run_in_subprocess(seed: int, hash_seed: str) -> str:
    environ = {**os.environ, "PYTHONHASHSEED": hash_seed}
    command = [sys.executable, "-m", "sim", "--seed", str(seed), "--seconds", str(SECONDS)]
    root = Path(__file__).parents[3]
    return subprocess.check_output(command, env=environ, cwd=root, text=True, timeout=300)


@pytest.mark.parametrize("seed", [3, *soak(1)])
@pytest.mark.long
def test_a_seed_is_deterministic(seed: int) -> None:
    """A run in another process, with a different hash seed, produces an identical report."""
    output = _run_in_subprocess(seed, "1")
    assert "trace" in output
    assert output.rstrip("\n") == report(World(seed, plan_of(seed, seconds=SECONDS)).run())


@pytest.mark.long
def test_seeds_differ() -> None:
    plan = plan_of(1, members=3, seconds=3.0)
    assert World(1, plan).run().trace != World(2, plan).run().trace


@pytest.mark.long
def test_a_violation_says_how_to_replay_it(capsys: pytest.CaptureFixture[str]) -> None:
    """The command line replays the same seed, and its exit code says whether the invariants held."""
    from sim.__main__ import main

    assert main(["--seed", "1", "--plant", "apply-twice-after-restart"]) == 1
    assert "violations:" in capsys.readouterr().out
    assert main(["--seed", "1", "--members", "3", "--seconds", "5"]) == 0
    plan = plan_of(1, members=3, seconds=5.0)
    assert capsys.readouterr().out.rstrip("\n") == report(World(1, plan).run())
    members = "" if plan_of(1).members == 3 else " --members 3"
    assert replay_line(1, plan) == f"python -m sim --seed 1{members} --seconds 5"
