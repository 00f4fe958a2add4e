"""Each cause of slowness is planted in real members; `top`, `doctor` and the guard's history must name it alone."""

import os

import pytest

from tests.interop.balsadm.performance.scenario_slow_cluster import CAUSES
from tests.judges import judge
from tests.kit.processes import sandbox
from tests.kit.processes.slow_disk import delaying_command

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1500)]
PLANTED = {"3.7": ("disk-slow", "heavy-writer"), "balsad": ("disk-stalled",)}
if os.environ.get("BALSAD_SOAK"):
    PLANTED = dict.fromkeys(("3.5", "3.7", "balsad"), (*CAUSES, "none"))


@pytest.mark.parametrize("release", PLANTED)
def test_each_planted_cause_is_named_now_and_afterwards(release, tmp_path):
    delaying_command(0)  # skips without strace
    if release != "balsad":
        judge(release)
    seed = os.environ.get("BALSAD_SEED", "1")
    sandbox.run(
        f"{release}:{seed}:{','.join(PLANTED[release])}",
        tmp_path,
        1400,
        "tests.interop.balsadm.performance.scenario_slow_cluster",
    )
