"""Random backups, restores and faults, checked against a log of acknowledged writes. See tests/kit/balsadm/model.

`BALSAD_SEEDS=17` or `BALSAD_SEEDS=1000-2000` selects other seeds.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.kit.balsadm.model import actions, checks, targets
from tests.kit.balsadm.model.planted import PLANTED, PlantedFault
from tests.kit.balsadm.model.seeds import new_world, run_seed
from tests.kit.balsadm.model.servers import OldRealServer, RealServer
from tests.kit.processes.variants import long, soak
from tests.kit.tiers import sized

pytestmark = pytest.mark.slow
SOAK_SEEDS = 1000


def seeds() -> range:
    if selected := os.environ.get("BALSAD_SEEDS"):
        first, _, last = selected.partition("-")
        return range(int(first), int(last or first) + 1)
    return range(sized(8, full=SOAK_SEEDS))


@pytest.mark.parametrize("seed", [seeds()[0], *long(*seeds()[1:4]), *soak(*seeds()[4:])])
def test_a_restore_returns_the_right_data_or_refuses(seed: int, tmp_path: Path) -> None:
    run_seed(seed, tmp_path)


@pytest.mark.long
def test_retention_keeps_what_a_damaged_backup_needs_when_it_is_put_back(tmp_path: Path) -> None:
    with new_world(2, tmp_path) as world:
        cluster = world.clusters[0]
        for action in (actions.idle, actions.write, actions.idle, actions.write, actions.compact, actions.full_backup):
            actions.perform(world, cluster, action)
        assert cluster.log.recorded_times
        for name in ("part-0001", "manifest.json"):
            oldest = next(file for file in world.files.copy() if file.endswith(name))
            targets.check_file_put_back(world, cluster, 100, oldest)


@pytest.mark.long
@pytest.mark.parametrize("server", [RealServer, OldRealServer])
@pytest.mark.parametrize("seed", range(1, sized(2, full=11)))
def test_the_invariants_hold_with_real_etcd(seed: int, server: type[RealServer], tmp_path: Path) -> None:
    run_seed(seed, tmp_path, server)


@pytest.mark.soak(release=False)
@pytest.mark.parametrize("fault", PLANTED, ids=lambda fault: fault.plant.__name__)
def test_a_planted_fault_is_found(fault: PlantedFault, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fault.plant(monkeypatch)
    monkeypatch.setattr(checks, "STALLED_S", 15)
    violated = set()
    for seed in fault.seeds(SOAK_SEEDS):
        try:
            run_seed(seed, tmp_path, fault.server)
        except checks.Violation as violation:
            violated.add(violation.invariant)
            if violation.invariant in fault.invariants.split():
                print(f"found by seed {seed}: {violation}")
                return
    pytest.fail(f"the seeds violated only {violated}")
