"""Clusters found by DNS, in a network of their own where a small server answers for it; the real etcd beside ours."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit import sandbox
from tests.kit.dns_body import STORIES

pytestmark = pytest.mark.real


@pytest.mark.parametrize("story", STORIES)
@pytest.mark.long
def test_cluster_by_dns(story: str, tmp_path: Path) -> None:
    sandbox.run(story, tmp_path, 100.0, body="tests.kit.dns_body")
