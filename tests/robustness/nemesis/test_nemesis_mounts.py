"""A member whose disk becomes full or read-only exits as etcd does, names the file and cause, and loses no data."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.processes.sandbox import run
from tests.robustness.nemesis.scenario_mounts import PLACES

pytestmark = [pytest.mark.real]


@pytest.mark.parametrize("name", PLACES)
@pytest.mark.long
def test_a_member_on_a_full_or_read_only_mount(name: str, tmp_path: Path) -> None:
    run(name, tmp_path, 150.0, body="tests.robustness.nemesis.scenario_mounts")
