"""An operator's guide run on three TLS hosts with balsad's etcdctl, and with the real ones if BALSAD_SOAK=1."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.hosts.operator_guide import tool
from tests.kit.processes.sandbox import run
from tests.kit.processes.variants import soak


@pytest.mark.real
@pytest.mark.parametrize("ctl", ["ours", *soak("3.5", "3.4")])
@pytest.mark.long
def test_the_operator_guide_works_as_written(ctl: str, tmp_path: Path) -> None:
    tool(ctl)  # skips where it is not installed
    run(ctl, tmp_path, 1100.0, body="tests.e2e.operator.scenario_flows")
