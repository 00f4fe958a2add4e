"""Guards under faults in random order. The invariants are in `tests.kit.balsadm.guard_world`."""

from __future__ import annotations

import pytest

from tests.kit.balsadm.guard_world import World
from tests.kit.processes.variants import long_except
from tests.kit.tiers import sized

SEEDS = sized(200, full=20_000)
PARTS = 4


@pytest.mark.parametrize("part", long_except(0, range(PARTS)))
def test_one_guard_acts_at_a_time_and_never_below_a_majority(part: int) -> None:
    acted: set[str] = set()
    for seed in range(part, SEEDS, PARTS):
        world = World(seed)
        try:
            world.run()
        except AssertionError as error:
            raise AssertionError(f"World({seed}).run(): {error}") from error
        acted.update(world.acted)
    assert acted == {"member", "space", "compaction", "defragmentation"}, "each of them was tried"
