"""A directory target refuses large files before its disk is completely full."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.disk_space import RESERVE_BYTES
from balsad.balsadm.base.problem import Problem


def test_part_that_would_use_the_reserve_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = SimpleNamespace(total=100 << 30, free=RESERVE_BYTES + (3 << 20))
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    target = DirectoryTarget(str(tmp_path))

    assert target.put_new("backup/part-1", bytes(2 << 20))
    with pytest.raises(Problem) as refusal:
        target.put_new("backup/part-2", bytes(4 << 20))

    assert refusal.value.id == "target-full"
    assert [item.name for item in target.list()] == ["backup/part-1"]
