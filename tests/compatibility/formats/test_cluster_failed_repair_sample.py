"""The record of a failed repair stays readable. Its time is that of the file, so the sample is copied."""

import shutil
from pathlib import Path

from balsad.balsadm.cluster.failed_repairs import read_failures

SAMPLE = Path(__file__).parents[1] / "samples/cluster/failed"


def test_the_sample_is_read(tmp_path, monkeypatch):
    shutil.copytree(SAMPLE, tmp_path / "failed", copy_function=shutil.copy)
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))

    assert list(read_failures()) == ["3f1c9a0e5b7d42c68e90a1b2c3d4e5f6"]
