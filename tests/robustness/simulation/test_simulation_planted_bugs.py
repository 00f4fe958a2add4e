"""The checkers detect known bugs of other stores, injected in the simulator only.

Each bug must violate its invariant in one of a few seeds. With BALSAD_SOAK=1 the same seed is also shown to pass
without the bug.
"""

from __future__ import annotations

import pytest

from sim.planted_bugs import PLANTED_BUGS
from sim.report import report
from sim.world import World
from tests.kit.processes.variants import soak
from tests.kit.tiers import FULL_SOAK

SEEDS_MAX = 12

LONG = {
    "change-members-twice",
    "commit-old-term-by-counting",
    "forget-vote",
    "read-before-applied",
    "read-by-believed-leadership",
    "stale-lease-read",
}
"""They are found late, so only in the soak."""


@pytest.mark.parametrize("name", [*sorted(PLANTED_BUGS.keys() - LONG), *soak(*sorted(LONG))])
@pytest.mark.long
def test_a_planted_bug_is_found(name: str) -> None:
    planted = PLANTED_BUGS[name]
    for seed in range(1, SEEDS_MAX + 1):
        world = World(seed, planted.plan, plant=planted.plant).run()
        if any(word in violation for violation in world.violations for word in planted.shows_as):
            break
        # It may have shown in some other way, as in a member that gave up.
    else:
        pytest.fail(f"none of {SEEDS_MAX} worlds showed it")
    if FULL_SOAK:
        harmless = World(seed, planted.plan).run()
        assert not harmless.violations, report(harmless)
