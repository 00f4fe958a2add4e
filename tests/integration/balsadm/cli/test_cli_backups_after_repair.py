"""The last line of a repair confirms the backups only if they are those of the repaired cluster."""

import os
import socket
import time
from types import SimpleNamespace

import pytest

from balsad.balsadm.backup.formats.guard_records import GuardRecord, RecordWriter, Role
from balsad.balsadm.cli.repair.rebuild import advise_protection
from balsad.balsadm.cli.repair.reporting import say_backups
from balsad.balsadm.guard import state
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


def test_a_restore_advises_protect_only_if_no_guard_runs_on_this_machine(tmp_path, monkeypatch, capfd):
    (tmp_path / "clusters.toml").write_text('[clusters.prod]\nendpoints = ["http://127.0.0.1:1"]\n')
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))

    def advice():
        context = guard_context()
        advise_protection(context, SimpleNamespace(backup="latest"))
        context.output.finish()
        context.output.console.flush()
        context.session.close()
        return capfd.readouterr().out

    assert "balsadm protect" in advice()
    lock = state.lock(state.path_of(state.AlertState, "prod"))
    try:
        assert advice() == ""
    finally:
        os.close(lock)
