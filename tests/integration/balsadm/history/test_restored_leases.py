"""Keys with leases in a restore of the whole cluster."""

import json
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts import staging
from balsad.balsadm.invocation.context import Context
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.long]
HOUR_S = 3600
EVENT = "/registry/events/shop/db.1"


def test_a_restore_leaves_out_locks_that_have_changed_hands_or_run_out(tmp_path, monkeypatch):
    snapshot, confirm = tmp_path / "snapshot.db", Context.confirm
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:

        def hold(key, ttl_s):
            lease = client.lease.grant(ttl_s).ID
            client.kv.put(key, str(lease), lease=lease)
            return lease

        def restored(*flags):
            done = balsadm("restore", snapshot, "--yes", *flags)
            assert done.code == 0, done.out + done.error
            keys = {kv.key.decode(): kv.lease for kv in client.kv.get("/", prefix=True).kvs}
            assert {lease.ID for lease in client.lease.list().leases} == set(keys.values())
            return keys, done.out

        ttls = {"/same/lock": 600, "/cache/entry": 2 * HOUR_S, "/gone/lock": 600, "/moved/lock": 2 * HOUR_S}
        leases = {key: hold(key, ttl_s) for key, ttl_s in ttls.items()}
        save_snapshot(cluster[0].client_url, snapshot)
        os.utime(snapshot, (time.time() - HOUR_S,) * 2)
        for key in ("/cache/entry", "/gone/lock"):
            client.lease.revoke(leases[key])
        present = {"/moved/lock": hold("/moved/lock", 600)}

        keys, plan = restored()
        assert keys == {key: leases[key] for key in ("/same/lock", "/cache/entry")} | present
        assert "keeps its present holder: /moved/lock" in plan and "without renewal: /gone/lock" in plan
        assert "returns with its lease: /cache/entry." in plan
        assert "Stop the applications first" in plan and "Restart the applications" in plan

        with monkeypatch.context() as patch:
            patch.setattr(Context, "confirm", lambda *arguments: (confirm(*arguments), hold("/same/lock", 600)))
            refused = balsadm("restore", snapshot, "--yes", "-w", "json").json
        assert (refused["code"], refused["findings"][-1]["id"]) == (3, "lock-changed-hands")

        assert restored("--restore-leases")[0] == leases


def test_a_key_that_a_restore_leaves_out_is_no_sign_of_another_history(tmp_path, monkeypatch):
    def claims_other_history():
        plan = balsadm("restore", snapshot, "--dry-run", "-v")
        assert plan.code == 0 and "without renewal: /lock" in plan.out, plan
        return "another history" in plan.out

    snapshot = tmp_path / "snapshot.db"
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        with Client([cluster[0].client_url]) as client:
            client.kv.put("/data", "1")
            client.kv.put("/lock", "1", lease=client.lease.grant(600).ID)
        save_snapshot(cluster[0].client_url, snapshot)
        os.utime(snapshot, (time.time() - HOUR_S,) * 2)
        cluster[0].stop()
        at_same_revision = claims_other_history()
        cluster[0].start()
        cluster.put("/later", "1", cluster[0])
        cluster[0].stop()

        assert (at_same_revision, claims_other_history()) == (False, False)


def test_a_restore_keeps_the_order_of_an_election_and_undoes_a_deleted_registry(tmp_path, monkeypatch):
    snapshot = tmp_path / "snapshot.db"
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:
        leases = {name: client.lease.grant(60).ID for name in "abc"}
        for name, lease in leases.items():
            client.kv.put(f"/services/{name}", "up", lease=lease)
            client.kv.put(f"/election/{name}", name, lease=lease)
        client.kv.put(EVENT, "1", lease=leases["b"])  # events share leases, and have no holder
        released, locking = (client.lease.grant(HOUR_S).ID for _ in range(2))
        client.kv.put(f"/mutex/{released:x}", "", lease=released)
        save_snapshot(cluster[0].client_url, snapshot)
        client.kv.delete(f"/mutex/{released:x}")
        client.kv.put(f"/mutex/{locking:x}", "", lease=locking)
        client.kv.put(EVENT, "2", lease=leases["c"])
        client.kv.delete("/election/a")
        campaigned_at = client.kv.put("/election/a", "a", lease=leases["a"]).header.revision
        client.kv.delete("/election/c")
        client.kv.delete("/services/", prefix=True)

        done = balsadm("restore", snapshot, "--yes")

        keys = [kv.key.decode() for kv in client.kv.get("/", prefix=True).kvs]
        assert (done.code, keys) == (0, ["/election/a", "/election/b", "/services/a", "/services/b", "/services/c"])
        assert client.kv.get("/election/a").kvs[0].create_revision == campaigned_at
        assert {lease.ID for lease in client.lease.list().leases} == set(leases.values())
        assert "The lease of /election/c has not expired" in done.out


def test_a_lock_that_changes_hands_during_the_transfer_stops_the_restore_and_its_resume(tmp_path, monkeypatch):
    snapshot, send = tmp_path / "snapshot.db", staging.ensure_staged
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:

        def lead(name):
            client.kv.put("/leader", name, lease=client.lease.grant(60).ID)

        lead("former")
        save_snapshot(cluster[0].client_url, snapshot)
        with monkeypatch.context() as patch:
            patch.setattr(staging, "ensure_staged", lambda *arguments: (send(*arguments), lead("present")))
            runs = [balsadm("restore", snapshot, "--yes", "-w", "json").json]
        runs.append(balsadm("recover", "resume", "--yes", "-w", "json").json)

        assert [(run["code"], run["findings"][-1]["id"]) for run in runs] == [(3, "holders-outdated")] * 2
        assert client.kv.get("/leader").kvs[0].value == b"present"
        assert balsadm("recover", "abandon", "--yes").code == 0
        assert balsadm("restore", snapshot, "--yes", "-w", "json").json["result"]["leased"] == 1


def test_patroni_keeps_its_present_state_or_waits_for_all_nodes(tmp_path, monkeypatch):
    snapshot, confirm, send, scope = tmp_path / "snapshot.db", Context.confirm, staging.ensure_staged, "/service/pg/"
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:

        def lead(name, config):
            lease = client.lease.grant(600).ID
            client.kv.put(f"{scope}members/{name}", '{"api_url": "http://127.0.0.1:8008"}', lease=lease)
            client.kv.put(f"{scope}leader", name, lease=lease)
            for key, value in {"sync": name, "status": name, "config": config}.items():
                client.kv.put(scope + key, value)

        def restored(code):
            done = balsadm("restore", snapshot, "--yes")
            assert done.code == code, done.out + done.error
            return {kv.key.decode().removeprefix(scope): kv for kv in client.kv.get(scope, prefix=True).kvs}

        def run(*arguments):
            done = balsadm(*arguments, "-w", "json").json
            return done["code"], [
                item["facts"]["state"] for item in done["findings"] if item["id"] == "election-closed"
            ]

        def report(name, position):
            fields = {"api_url": "-", "state": "running", "role": "replica", "xlog_location": position}
            client.kv.put(f"{scope}members/{name}", json.dumps(fields))

        def elect_once_open():
            wait_until(lambda: b"balsadm" not in client.kv.get(f"{scope}status").kvs[0].value, "it is opened")
            client.kv.put(f"{scope}leader", "db3")

        old_config = b'{"ttl": 100}'
        lead("db1", old_config)
        save_snapshot(cluster[0].client_url, snapshot)
        lead("db2", "{}")

        with monkeypatch.context() as patch:
            patch.setattr(Context, "confirm", lambda *given: (confirm(*given), client.kv.put(f"{scope}sync", "db2")))
            refused = balsadm("restore", snapshot, "--yes", "-w", "json").json
        assert (refused["code"], refused["findings"][-1]["id"]) == (3, "lock-changed-hands")

        with monkeypatch.context() as patch:
            moved = '{"optime": 70}'
            patch.setattr(staging, "ensure_staged", lambda *given: (send(*given), moves and moves.pop()()))
            moves = [lambda: client.kv.put(f"{scope}status", moved)]
            kvs = restored(0)
        assert [kvs[name].value for name in ("leader", "sync", "config")] == [b"db2", b"db2", b"{}"]
        assert kvs["status"].value == moved.encode()
        assert client.lease.time_to_live(kvs["leader"].lease).grantedTTL == 600
        assert kvs["members/db2"].lease == kvs["leader"].lease

        with monkeypatch.context() as patch:
            patch.setattr(staging, "ensure_staged", lambda *given: (send(*given), cluster[0].kill()))
            refused = balsadm("restore", snapshot, "--yes", "-w", "json").json
        assert (refused["code"], refused["findings"][-1]["id"]) == (3, "holders-unread")
        assert balsadm("recover", "abandon", "--yes").code == 0

        shutil.rmtree(cluster[0].data_dir / "member")
        with monkeypatch.context() as patch:
            patch.setattr(TIMING, "election_ttls", 0)
            kvs = restored(1)
            assert (kvs.keys(), kvs["status"].lease) == ({"status", "config"}, 0)

            monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "another-host"))
            report("db3", 50)
            for command in (["status"], ["doctor", "--skip-hosts"], ["recover", "--yes", "--accept-risk"]):
                assert run(*command) == (1, ["absent"]), command
        assert run("recover", "--open-election", "/other/", "--yes")[0] == 2
        assert run("recover", "--open-election", scope)[0] == 3

        report("db1", 40)
        assert run("status") == (1, ["ready"])
        with ThreadPoolExecutor(1) as pool:
            elected = pool.submit(elect_once_open)
            assert run("recover", "--yes") == (0, [])
            elected.result()
        assert not client.kv.get("/balsad/", prefix=True).kvs


def test_a_mutex_does_not_return_after_a_total_loss_and_its_holder_loses_its_lease(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:
        locking, caching = (client.lease.grant(HOUR_S).ID for _ in range(2))
        for key, lease in {f"/mutex/{locking:x}": locking, "/worker": locking, "/cache": caching}.items():
            client.kv.put(key, "", lease=lease)
        save_snapshot(cluster[0].client_url, tmp_path / "snapshot.db")
        cluster[0].kill()
        shutil.rmtree(cluster[0].data_dir / "member")

        assert balsadm("restore", tmp_path / "snapshot.db", "--yes").code == 0

        assert [kv.key for kv in client.kv.get("/", prefix=True).kvs] == [b"/cache"]
        assert [lease.ID for lease in client.lease.list().leases] == [caching]
