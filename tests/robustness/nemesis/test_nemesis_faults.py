"""Three members under load on a network that can be partitioned, with faults injected and healed.

The cluster serves while it has a quorum, all members serve soon after a fault, the history is linearizable, and the
members converge. BALSAD_SOAK=1 adds ten minutes of random faults (NEMESIS_SECONDS, NEMESIS_SEED).
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.processes.sandbox import run
from tests.kit.processes.variants import long, soak
from tests.robustness.nemesis.scenario_faults import FAULTS

# One cluster meets those of a line one after the other.
TOGETHER = (
    "leader_killed_and_back_at_once,all_killed",
    "disk_full",
)
LONG = (
    "leader_killed,follower_killed",
    "leader_paused,follower_paused,leader_paused_in_short",
    "leader_isolated,follower_isolated,leader_rejected",
    "leader_deaf,leader_mute,follower_deaf",
    "one_link_cut,all_apart,lossy",
    "slow,too_slow",
    "replaced,leader_replaced",
    "left_behind,left_behind_and_killed",
)


ONLY_SOAK = ("next_leader_killed,restless",)


@pytest.mark.parametrize("faults", [TOGETHER[0], *long(*TOGETHER[1:], *LONG), *soak(*ONLY_SOAK)])
def test_faults(faults: str, tmp_path: Path) -> None:
    run(faults, tmp_path, 150.0)


def test_all_faults_are_covered() -> None:
    assert sorted(",".join(TOGETHER + LONG + ONLY_SOAK).split(",")) == sorted(FAULTS)


@pytest.mark.timeout(3600)
@pytest.mark.soak(release=False)
def test_faults_at_random(tmp_path: Path) -> None:
    run("random", tmp_path, 3500.0)
