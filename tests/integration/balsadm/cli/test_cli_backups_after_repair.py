"""The last line of a repair confirms the backups only if they are those of the repaired cluster."""

import socket
import time

import pytest

from balsad.balsadm.backup.formats.guard_records import GuardRecord, RecordWriter, Role
from balsad.balsadm.cli.repair.reporting import say_backups
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import guard_context


@pytest.mark.slow
def test_a_guard_without_a_cluster_id_counts_once_the_target_has_this_cluster(tmp_path, monkeypatch, capfd):
    config, target = tmp_path / "clusters.toml", tmp_path / "target"
    target.mkdir()
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))

    def last_line(role=Role.ACTIVE):
        context = guard_context()
        record = GuardRecord(id="a1", host=socket.gethostname(), role=role, time=time.time(), interval_s=60)
        try:
            RecordWriter("prod", record.id).write(context.backups.recent_archive(patient=False).target, record)
            say_backups(context, time.time())
            context.output.finish()
            context.output.console.flush()
        finally:
            context.session.close()
        return capfd.readouterr().out

    with Member() as etcd:
        config.write_text(f'[clusters.prod]\nendpoints = ["{etcd.url}"]\n[clusters.prod.backup]\ntarget = "{target}"\n')
        assert "Backups are not confirmed" in last_line()
        assert balsadm("backup", "run", "--no-restore-test").code == 0
        assert "Backups continue" in last_line()
        assert "has not resumed" in last_line(Role.FAILING)
