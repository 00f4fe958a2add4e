"""A member serves from its open files, while its next start would use others."""

import shutil
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated


@pytest.mark.long
def test_data_that_was_replaced_under_a_running_member_is_not_healthy(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        member = Path(cluster.hosts[0].data_dir, "member")
        cluster.put("key", "value")
        assert balsadm("recover").code == 0

        shutil.copytree(member.rename(tmp_path / "moved"), member, ignore=shutil.ignore_patterns("*.tmp"))
        result = balsadm("recover", "-w", "json")

    assert (result.code, result.json["result"]["situation"]) == (3, "only-log-deleted")
