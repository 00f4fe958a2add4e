"""Real Patroni fails over, and etcd then goes back to before that, while the old primary lags."""

import contextlib
import shutil

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.clients.patroni import PREFIX, ROOT_LOGIN, TTL_S, enable_passwords, patroni
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]
ROWS_OF_A_TTL = 5 * TTL_S
"""Patroni has had several rounds in which to act on the old keys, once these rows are written."""


@pytest.mark.parametrize("has_passwords", [False, True], ids=["open", "passwords"])
def test_a_rollback_and_a_restore_to_before_a_failover_lose_no_row(tmp_path, monkeypatch, has_passwords):
    def run(*arguments):
        done = balsadm(*arguments, "-w", "json", *(["--user", ROOT_LOGIN] if has_passwords else []))
        # Patroni keeps rewriting its status, and a rollback skips a key that has changed since its plan.
        skipped = done.json["result"].get("changed_meanwhile")
        assert done.code == (4 if skipped else 0), done.out + done.error
        return done.json["result"]

    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        login = enable_passwords(cluster[0].client_url) if has_passwords else None
        with patroni([host.client_url for host in cluster.hosts], login) as service, service.load() as load:
            old = service.primary()
            revision = run("ls", PREFIX)["revision"]
            run("backup", "run", "--target", tmp_path / "backups")
            new = service.fail_over()
            service.stop_replication()
            load.wait_for_rows()

            for arguments in (
                ("rollback", PREFIX, "--to", revision),
                ("restore", "latest", "--target", tmp_path / "backups"),
            ):
                assert run(*arguments, "--yes")["leased"] >= 1
                load.wait_for_rows(ROWS_OF_A_TTL)
                load.assert_intact()
                assert load.writers == [old.name, new.name], service.logs()


@contextlib.contextmanager
def after_a_failover(tmp_path, monkeypatch):
    """`snapshot.db` names the old primary as the leader. It is now a standby, and lags. No row may be lost."""
    with (
        operated(tmp_path, "3.5", monkeypatch) as cluster,
        patroni([host.client_url for host in cluster.hosts], None) as service,
        service.load() as load,
    ):
        old = service.primary()
        save_snapshot(cluster[0].client_url, tmp_path / "snapshot.db")
        new = service.fail_over()
        service.stop_replication()
        load.wait_for_rows()

        yield cluster, service, old, new

        load.wait_for_rows(ROWS_OF_A_TTL)
        load.assert_intact()
        assert load.writers == [old.name, new.name], service.logs()


def lose_all_data(cluster):
    for host in cluster.hosts:
        host.kill()
        shutil.rmtree(host.data_dir / "member")


def test_a_total_loss_does_not_promote_the_leader_of_the_snapshot(tmp_path, monkeypatch):
    with after_a_failover(tmp_path, monkeypatch) as (cluster, service, _, new):
        lose_all_data(cluster)
        # Both nodes take part in the election. The next test has a primary that is still restarting.
        service.until(lambda: new.query("select pg_is_in_recovery()") == [(True,)], "the primary is demoted")

        done = balsadm("restore", tmp_path / "snapshot.db", "--yes", "-w", "json")

        assert (done.code, done.json["result"]["leased"] >= 1) == (0, True), done.out + done.error


def test_the_advice_of_the_plan_saves_the_rows_of_a_primary_that_is_restarting(tmp_path, monkeypatch):
    """Without it, the standby is the only candidate, and its promotion loses rows."""
    with after_a_failover(tmp_path, monkeypatch) as (cluster, service, old, new):
        with new.slow_shutdown():
            lose_all_data(cluster)
            service.until(lambda: not new.is_primary, "the primary shuts down")
            plan = balsadm("restore", tmp_path / "snapshot.db", "--dry-run")
            assert "With Patroni, stop the standbys before the restore" in " ".join(plan.out.split()), plan.error
            old.stop()

            done = balsadm("restore", tmp_path / "snapshot.db", "--yes")

            assert done.code == 0, done.out + done.error
        assert service.primary() is new
        old.start()
