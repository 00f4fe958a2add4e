"""Each cause of slowness is planted in real members; `top`, `doctor` and the guard's history must name it alone."""

import os

import pytest

from tests.e2e.balsadm.scenario_slow_cluster import CAUSES
from tests.kit.judges import judge
from tests.kit.processes import sandbox
from tests.kit.processes.slow_disk import delaying_command
from tests.kit.processes.variants import soak

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1500)]
ALL = ",".join((*CAUSES, "none"))
PLANTED = [
    ("3.7", "disk-slow,heavy-writer"),
    ("balsad", "disk-stalled"),
    *soak(("3.5", ALL)),
    *soak(("3.7", ALL), ("balsad", ALL), release=False),
]


@pytest.mark.parametrize(("release", "causes"), PLANTED)
def test_each_planted_cause_is_named_now_and_afterwards(release, causes, tmp_path):
    delaying_command(0)  # skips without strace
    if release != "balsad":
        judge(release)
    seed = os.environ.get("BALSAD_SEED", "1")
    sandbox.run(
        f"{release}:{seed}:{causes}",
        tmp_path,
        1400,
        "tests.e2e.balsadm.scenario_slow_cluster",
    )
