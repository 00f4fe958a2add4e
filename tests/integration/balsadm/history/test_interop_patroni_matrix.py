"""etcd goes back to before a failover, under real Patroni with three nodes. No committed row may be lost.

The old state names `former` as the leader. It has since become a standby that lacks the last rows, which the `primary`
and its `standby` have.
"""

import json
import shutil
import time
import urllib.request

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clients.patroni import LEADER_KEY, PREFIX, patroni
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.soak]
ROWS = 30_000
"""Their WAL exceeds Patroni's `maximum_lag_on_failover`."""
ROUNDS_S = 6
"""Three rounds of Patroni, each of which could promote a node."""
MODES = {"plain": {}, "synchronous": {"synchronous_mode": True}, "failsafe": {"failsafe_mode": True}}
STARTED = "select pg_postmaster_start_time()"


class Scene:
    def __init__(self, cluster, service, api, target):
        self.cluster, self.service, self.api, self.target = cluster, service, api, target
        self.url = cluster.hosts[-1].client_url

    def value(self, name):
        """The JSON value of one of Patroni's keys; empty if it is absent."""
        if self.api == "v3":
            with Client([self.url]) as client:
                return next((json.loads(kv.value) for kv in client.kv.get(PREFIX + name).kvs), {})
        try:
            with urllib.request.urlopen(f"{self.url}/v2/keys{PREFIX}{name}") as response:
                return json.loads(json.load(response)["node"]["value"])
        except urllib.error.HTTPError:
            return {}

    def expire_leader_key(self):
        """Do what its TTL would, without the wait."""
        if self.api == "v3":
            with Client([self.url]) as client:
                client.kv.delete(LEADER_KEY)
        else:
            urllib.request.urlopen(urllib.request.Request(f"{self.url}/v2/keys{LEADER_KEY}", method="DELETE")).close()

    def await_synchronous(self, primary):
        def is_named():
            sync = self.value("sync")
            return sync.get("leader") == primary.name and sync.get("sync_standby")

        self.service.until(is_named, "a standby is synchronous")

    def await_report(self, node):
        self.service.until(lambda: self.value(f"members/{node.name}").get("xlog_location"), f"{node.name} reports")

    def run(self, *arguments):
        """Repeat a repair that is refused because Patroni has changed its keys since the plan, as it advises."""
        for _ in range(3):
            done = balsadm(*arguments, "--target", self.target, "--yes", "-w", "json")
            found = {finding["id"]: finding for finding in done.json["findings"]}
            if "holders-outdated" in found:
                assert balsadm("recover", "abandon", "--yes").code == 0
            elif "lock-changed-hands" not in found:
                break
        self.output = done.out + done.error + self.service.logs()
        return done.code, found

    def assert_no_promotion(self):
        until = time.monotonic() + ROUNDS_S
        while time.monotonic() < until:
            assert not any(node.is_primary for node in self.service.nodes), self.service.logs()
            time.sleep(0.5)


@pytest.mark.parametrize("api", ["v3", "v2"])
@pytest.mark.parametrize("dead_count", [0, 1, 2], ids=["all-alive", "primary-dead", "primary-and-standby-dead"])
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("is_lost", [False, True], ids=["readable", "lost"])
@pytest.mark.parametrize("way", ["restore", "rebuild"])
def test_no_node_is_promoted_that_lacks_rows(tmp_path, monkeypatch, way, is_lost, mode, dead_count, api):
    with (
        operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=1 if way == "restore" else 3) as cluster,
        patroni([host.client_url for host in cluster.hosts], size=3, api=api, **MODES[mode]) as service,
    ):
        scene, former = Scene(cluster, service, api, tmp_path / "backups"), service.nodes[0]
        if mode == "synchronous":
            scene.await_synchronous(former)
        for node in service.nodes:
            scene.await_report(node)
        if way == "restore":
            assert balsadm("backup", "run", "--no-restore-test", "--target", scene.target).code == 0
            repair = ("restore", "latest")
        else:
            scene.target.mkdir()
            cluster[0].kill()
            repair = ("recover", "quorum" if is_lost else "reset", "--from", cluster[0].name)
            monkeypatch.setattr(TIMING, "small_data_mib", 8 if dead_count == 1 else 0)  # both routes

        former.stop()
        primary = service.primary()
        (standby,) = (node for node in service.nodes if node not in (former, primary))
        service.lock_out(former)
        former.start()
        if mode == "synchronous":
            scene.await_synchronous(primary)
        assert primary.query(f"insert into rows select generate_series(1, {ROWS})") == []
        [(position,)] = primary.query("select pg_current_wal_lsn() - '0/0'")
        service.until(lambda: standby.query("select count(*) from rows") == [(ROWS,)], "the standby has the rows")
        service.until(lambda: scene.value("status")["optime"] >= position, "Patroni has recorded the position")
        service.until(lambda: former.query("select count(*) from rows") == [(0,)], "the former primary runs")
        started, dead = primary.query(STARTED), [primary, standby][:dead_count]
        for node in dead:
            node.kill()

        if is_lost:
            for host in cluster.hosts[way == "rebuild" :]:
                host.kill()
                shutil.rmtree(host.data_dir / "member")
            if mode != "failsafe":
                service.until(lambda: not primary.is_primary, "the primary is demoted")
        elif dead:
            scene.expire_leader_key()
            if dead == [primary]:
                assert service.primary() is standby

        if is_lost and dead:
            with monkeypatch.context() as patch:
                patch.setattr(TIMING, "election_ttls", 0.1)
                code, found = scene.run(*repair)
            assert (code, found["election-closed"]["about"]) == (1, PREFIX), scene.output
            for node in set(service.nodes) - set(dead):
                scene.await_report(node)
            scene.assert_no_promotion()
            monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "another-host"))
            (closed,) = (
                item for item in balsadm("status", "-w", "json").json["findings"] if item["id"] == "election-closed"
            )
            assert closed["facts"]["nodes"] == ", ".join(sorted(node.name for node in dead))
            if dead == [primary]:
                code, _ = scene.run("recover", "--open-election", PREFIX)
            else:
                for node in dead:
                    node.start()
                code, _ = scene.run("recover")
            assert code == 0, scene.output
        else:
            assert scene.run(*repair)[0] == 0, scene.output
            if len(dead) == 2:
                scene.assert_no_promotion()
                for node in dead:
                    node.start()

        service.until(lambda: service.primary().query("insert into rows values (0)") == [], "a row is written")
        assert service.primary().query("select count(*) from rows") == [(ROWS + 1,)], service.logs()
        assert sum(node.is_primary for node in service.nodes) == 1, service.logs()
        if mode == "failsafe" and not dead:
            assert primary.query(STARTED) == started, service.logs()
