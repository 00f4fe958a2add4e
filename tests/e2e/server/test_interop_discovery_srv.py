"""Cluster bootstrap through DNS SRV records, in an isolated network, for balsad and real etcd."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.server.scenario_dns import STORIES
from tests.kit.processes import sandbox

pytestmark = pytest.mark.real


@pytest.mark.parametrize("story", STORIES)
@pytest.mark.long
def test_cluster_by_dns(story: str, tmp_path: Path) -> None:
    sandbox.run(story, tmp_path, 600.0, body="tests.e2e.server.scenario_dns")
