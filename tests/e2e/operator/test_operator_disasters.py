"""Recovery from five disasters on systemd hosts that also run a second cluster, which must not be affected."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.processes.sandbox import run
from tests.kit.processes.servers import newest


@pytest.mark.soak
@pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="systemd is not installed")
@pytest.mark.parametrize("cluster", ["pg", "kube"])
def test_a_repair_touches_nothing_but_its_own_cluster(cluster: str, tmp_path: Path) -> None:
    newest("3.6")  # skips where it is missing
    run(cluster, tmp_path, 1500.0, body="tests.e2e.operator.scenario_disasters")
