"""A cluster with authentication keeps it if it is restored from earlier data."""

import shutil

import pytest

from balsad.client.sync import Client
from balsad.errors import UserEmptyError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.clients.patroni import ROOT_LOGIN, enable_passwords
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.long]


def test_the_users_come_from_the_cluster_its_files_or_its_backups(tmp_path, monkeypatch):
    snapshot, target, login = tmp_path / "snapshot.db", f"--target={tmp_path / 'backups'}", f"--user={ROOT_LOGIN}"
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        (host,) = cluster.hosts

        def restore(*flags):
            done = balsadm("restore", snapshot, "--yes", *flags)
            assert done.code == 0, done.out + done.error
            assert "Authentication stays enabled" in done.out and "Newer users" not in done.out
            with Client([host.client_url]) as guest, pytest.raises(UserEmptyError):
                guest.kv.get("/secret")
            assert balsadm("get", "/secret", login).out == "old\n"

        with Client([host.client_url]) as client:
            client.kv.put("/secret", "old")
        save_snapshot(host.client_url, snapshot)
        enable_passwords(host.client_url)
        assert balsadm("backup", "run", target, login).code == 0

        restore(login)
        host.kill()
        restore()
        host.kill()
        shutil.rmtree(host.data_dir / "member")
        restore(login, target)
