"""A restore states the same losses whether it reads all keys, or only those that have changed since its source."""

import os
import shutil
import time

import pytest

from balsad.balsadm.history.comparing import changed_keys
from balsad.balsadm.history.comparing.comparison import compare
from balsad.balsadm.operations.engine import displaced_keys
from balsad.balsadm.operations.rebuild.sources import ancestry
from balsad.client import delete_request, put_request
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.long]
LONG_KEY = "/long/" + "k" * 200


class Scene:
    """One member, and a snapshot of it that has history, deletions, leases and Kubernetes' namespace."""

    def __init__(self, cluster, client, directory, monkeypatch):
        self.cluster, self.client, self.monkeypatch = cluster, client, monkeypatch
        self.snapshot = directory / "snapshot.db"
        for start in range(0, 600, 100):
            client.kv.txn([], [put_request(f"/app/{number:03}", "first") for number in range(start, start + 100)])
        for key in ("/registry/namespaces/kube-system", LONG_KEY, "/app/000", "/app/001", "/app/001"):
            client.kv.put(key, "second")
        self.early_revision = client.kv.delete("/app/002").header.revision
        self.leases = {key: self.hold(key) for key in ("/same/lock", "/gone/lock", "/moved/lock")}
        client.kv.put("/moved/with-it", "1", lease=self.leases["/moved/lock"])
        client.kv.txn([], [put_request("/app/003", "second"), delete_request("/app/004")])
        self.save()

    def hold(self, key):
        lease = self.client.lease.grant(600).ID
        self.client.kv.put(key, "held", lease=lease)
        return lease

    def save(self):
        save_snapshot(self.cluster[0].client_url, self.snapshot)
        os.utime(self.snapshot, (time.time() - 3600,) * 2)

    def start_from(self, data_dir):
        host = self.cluster[0]
        host.stop()
        shutil.rmtree(host.data_dir)
        shutil.copytree(data_dir, host.data_dir)
        host.start()
        self.cluster.wait()

    def plan(self, keys_min):
        """Return the statement, the comparison behind it, and whether that has omitted any keys."""
        found = []

        def record(ours, theirs):
            found.append((compare(ours, theirs), bool(ours.omitted.key_count)))
            return found[-1][0]

        self.monkeypatch.setattr(displaced_keys, "compare", record)
        self.monkeypatch.setattr(ancestry, "KEYS_MIN", keys_min)
        done = balsadm("restore", self.snapshot, "--dry-run", "-w", "json")
        assert done.code == 0, done
        ((comparison, omits_keys),) = found
        return done.json["result"]["lost_writes"], comparison, omits_keys

    def check(self, *, omits_keys):
        """Return the member's side of the comparison, which both methods must agree on."""
        statement, comparison, full_omits_keys = self.plan(keys_min=1_000_000)
        assert not full_omits_keys
        assert self.plan(keys_min=0) == (statement, comparison, omits_keys)
        return comparison.theirs


@pytest.fixture
def scene(request, tmp_path, monkeypatch):
    kind = getattr(request, "param", "3.5")
    with operated(tmp_path, kind, monkeypatch, size=1) as cluster, Client([cluster[0].client_url]) as client:
        yield Scene(cluster, client, tmp_path, monkeypatch)


@pytest.mark.parametrize("scene", ["3.5", "3.7", "balsad"], indirect=True)
def test_only_the_changes_are_read_until_a_compaction_passes_the_source(scene):
    client = scene.client
    assert not scene.check(omits_keys=True).own

    for key in ("/new", "/transient", "/app/005", LONG_KEY, "/app/002"):
        client.kv.put(key, "third")
    client.kv.txn([], [delete_request("/transient"), delete_request("/app/006"), delete_request("/app/007")])
    client.kv.put("/app/007", "first")
    client.lease.revoke(scene.leases["/gone/lock"])
    scene.hold("/moved/lock")  # the new db lacks the former holder's other key, which the member has not changed
    scene.hold("/new/lock")
    client.auth.user_add("app", "password")
    theirs = scene.check(omits_keys=True)
    assert {b"/new", b"/app/005", LONG_KEY.encode()} <= set(theirs.own) and b"/app/006" in theirs.deleted
    assert (theirs.users, theirs.kubernetes_roots) == ({"app"}, ("/registry",))

    client.kv.compact(scene.early_revision, physical=True)
    assert scene.check(omits_keys=True) == theirs

    client.kv.compact(client.kv.get("/new").header.revision, physical=True)
    assert scene.check(omits_keys=False) == theirs


def test_all_keys_are_read_if_the_source_is_ahead_or_of_another_history(scene, tmp_path):
    scene.cluster[0].stop()
    shutil.copytree(scene.cluster[0].data_dir, tmp_path / "fork")
    scene.start_from(tmp_path / "fork")
    scene.cluster.put("/app/100", "ours", scene.cluster[0])
    scene.save()
    scene.start_from(tmp_path / "fork")
    assert scene.check(omits_keys=False).may_be_earlier_state

    scene.cluster.put("/app/100", "mine", scene.cluster[0])  # the revisions and the numbers of keys are equal now
    assert scene.check(omits_keys=False).rewritten == [b"/app/100"]
    scene.cluster.put("/later", "1", scene.cluster[0])
    assert scene.check(omits_keys=False).rewritten == [b"/app/100"]


def test_all_keys_are_read_if_the_history_is_compacted_during_the_plan(scene, monkeypatch):
    read = changed_keys.read_changed_keys

    async def compact_first(client, *arguments):
        await client.kv.compact(revision, physical=True)
        return await read(client, *arguments)

    scene.client.kv.delete("/app/100")
    revision = scene.client.kv.put("/new", "1").header.revision
    monkeypatch.setattr(ancestry, "read_changed_keys", compact_first)

    assert scene.check(omits_keys=False).deleted == [b"/app/100"]
