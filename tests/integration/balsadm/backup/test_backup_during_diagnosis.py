"""A cluster that is written to and backed up while a command examines it has lost nothing."""

from __future__ import annotations

import pytest

from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm

pytestmark = pytest.mark.long


@pytest.fixture
def member(tmp_path, monkeypatch):
    config = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Member() as member:
        config.write_text(f'[clusters.prod]\nendpoints = ["{member.url}"]\n')
        member.put("key", "old")
        assert balsadm("backup", "run").code == 0
        yield member


@pytest.mark.parametrize("command", ["status", "backup list", "recover --dry-run"])
def test_a_backup_taken_after_the_revision_was_read_is_no_loss(member, monkeypatch, command):
    list_items, backups = DirectoryTarget.list, []

    def list_after_backup(target, prefix=""):
        member.put("key", "new")
        monkeypatch.setattr(DirectoryTarget, "list", list_items)
        backups.append(balsadm("backup", "run"))
        return list_items(target, prefix)

    monkeypatch.setattr(DirectoryTarget, "list", list_after_backup)

    result = balsadm(*command.split(), "-w", "json")

    assert [backup.code for backup in backups] == [0]
    assert "data-lost" not in [finding["id"] for finding in result.json["findings"]]
    assert result.code == 0
