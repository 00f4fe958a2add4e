"""`balsadm backup schedule` under a real systemd: timers and services run as they were written."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.processes.sandbox import run


@pytest.mark.soak
@pytest.mark.skipif(not Path("/lib/systemd/systemd").exists(), reason="systemd is not installed")
def test_systemd_runs_the_scheduled_backups(tmp_path: Path) -> None:
    pytest.importorskip("obstore")
    run("schedules", tmp_path, 600.0, body="tests.e2e.operator.scenario_schedule_host")
