"""etcd goes back in time under real Patroni, whose standby lags."""

import contextlib
import json
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.clients.patroni import (
    PREFIX,
    ROOT_LOGIN,
    TTL_S,
    Node,
    Patroni,
    RowLoad,
    enable_passwords,
    patroni,
)
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]
ROWS_OF_A_TTL = 5 * TTL_S
"""Patroni has had several rounds in which to act on the old keys, once these rows are written."""


@pytest.mark.parametrize("has_passwords", [False, True], ids=["open", "passwords"])
def test_a_rollback_and_a_restore_to_before_a_failover_lose_no_row(tmp_path, monkeypatch, has_passwords):
    def run(*arguments):
        done = balsadm(*arguments, "-w", "json", *(["--user", ROOT_LOGIN] if has_passwords else []))
        assert done.code == 0, done.out + done.error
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
                run(*arguments, "--yes")
                load.wait_for_rows(ROWS_OF_A_TTL)
                load.assert_intact()
                assert load.writers == [old.name, new.name], service.logs()


class Scene(NamedTuple):
    cluster: object
    service: Patroni
    load: RowLoad
    primary: Node
    client: Client
    snapshot: Path

    def lose_all_data(self):
        for host in self.cluster.hosts:
            host.kill()
            shutil.rmtree(host.data_dir / "member")

    def restore(self):
        done = balsadm("restore", self.snapshot, "--yes")
        assert done.code == 0, done.out + done.error

    def wait_for_rounds(self):
        """Give Patroni several rounds in which to act on the restored keys."""
        lease = self.client.lease.grant(TTL_S // 2).ID
        self.service.until(lambda: self.client.lease.time_to_live(lease).TTL < 0, "half a TTL has passed")


@contextlib.contextmanager
def scene(tmp_path, monkeypatch, *, has_failed_over, lags=True, **settings):
    """A snapshot is saved while the standby streams. Other applications have keys in the cluster too."""
    with (
        operated(tmp_path, "3.5", monkeypatch, size=1) as cluster,
        Client([cluster[0].client_url]) as client,
        patroni([cluster[0].client_url], None, **settings) as service,
        service.load() as load,
    ):

        def wait_for_sync_standby():
            def is_named():
                return any(json.loads(kv.value)["sync_standby"] for kv in client.kv.get(f"{PREFIX}sync").kvs)

            if settings.get("synchronous_mode"):
                service.until(is_named, "the standby is synchronous")

        wait_for_sync_standby()
        others = {key: client.lease.grant(3600).ID for key in ("/services/api/a", "/election/a", "/cache/a")}
        for key, lease in others.items():
            client.kv.put(key, "up", lease=lease)
        save_snapshot(cluster[0].client_url, tmp_path / "snapshot.db")
        if has_failed_over:
            service.fail_over()
            wait_for_sync_standby()
        if lags:
            service.stop_replication()
        load.wait_for_rows()

        yield Scene(cluster, service, load, service.primary(), client, tmp_path / "snapshot.db")

        load.wait_for_rows()
        assert sum(node.is_primary for node in service.nodes) == 1, service.logs()
        load.assert_intact()
        assert {kv.key.decode(): kv.lease for kv in client.kv.get("/", prefix=True).kvs}.items() >= others.items()


@pytest.mark.parametrize("failsafe_mode", [False, True], ids=["plain", "failsafe"])
def test_the_election_waits_for_a_primary_that_is_slow_to_restart(tmp_path, monkeypatch, failsafe_mode):
    with scene(tmp_path, monkeypatch, has_failed_over=True, failsafe_mode=failsafe_mode) as before:
        [standby] = (node for node in before.service.nodes if node is not before.primary)
        with before.primary.slow_shutdown():
            with standby.frozen():  # in failsafe mode, a primary stays while all nodes respond
                before.lose_all_data()
                before.service.until(lambda: not before.primary.is_primary, "the primary shuts down")
            with monkeypatch.context() as patch:
                patch.setattr(TIMING, "wait_s", TTL_S)
                assert balsadm("restore", before.snapshot, "--yes").code == 1
            assert not standby.is_primary
        assert balsadm("recover", "--yes").code == 0
        assert before.service.primary() is before.primary


def test_a_slow_primary_keeps_the_leader_key_of_a_readable_cluster(tmp_path, monkeypatch):
    stop = HostWork.stop
    with scene(tmp_path, monkeypatch, has_failed_over=True, ttl=2 * TTL_S) as before:

        def stop_for_long(work):
            stop(work)
            before.service.until(lambda: not before.primary.is_primary, "the primary shuts down")

        monkeypatch.setattr(HostWork, "stop", stop_for_long)
        with before.primary.slow_shutdown():
            before.restore()
            before.wait_for_rounds()
        assert before.service.primary() is before.primary
