"""Keys with leases in a restore of the whole cluster."""

import os
import time

import pytest

from balsad.balsadm.invocation.context import Context
from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.forks import save_snapshot
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.real, pytest.mark.slow, pytest.mark.long]
HOUR_S = 3600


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
        hold("/moved/lock", 600)

        keys, plan = restored()
        assert keys == {key: leases[key] for key in ("/same/lock", "/cache/entry")}
        assert "another holder now: /moved/lock" in plan and "without renewal: /gone/lock" in plan
        assert "earlier holder: /cache/entry." in plan

        with monkeypatch.context() as patch:
            patch.setattr(Context, "confirm", lambda *arguments: (confirm(*arguments), hold("/same/lock", 600)))
            refused = balsadm("restore", snapshot, "--yes", "-w", "json").json
        assert (refused["code"], refused["findings"][-1]["id"]) == (3, "lock-changed-hands")

        assert restored("--restore-leases")[0] == leases
