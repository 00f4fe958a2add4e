"""`status` after members have left the cluster, on purpose or through --force-new-cluster."""

from __future__ import annotations

import json

import pytest

from balsad.client.sync import Client
from balsad.errors import MemberNotFoundError, RequestError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import ATTEMPT_S, wait_for_success

pytestmark = [pytest.mark.slow, pytest.mark.long]


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as hosts:
        yield hosts


def status():
    output = balsadm("status", "--command-timeout=60s", "-w", "json").json
    missing = [finding for finding in output["findings"] if finding["id"] == "members-missing"]
    return output["result"]["state"], missing


def date_record(cluster, time):
    """The test's members are started within seconds of each record, which is too close for a comparison."""
    path = cluster.config.with_suffix(".members.json")
    records = json.loads(path.read_text())
    records["clusters"]["prod"][0]["at"] = time
    path.write_text(json.dumps(records))
    return path


def test_members_that_force_new_cluster_has_removed_are_reported(cluster):
    survivor = cluster[0]
    assert status() == ("well", [])
    for host in cluster.hosts:
        host.kill()
    survivor.flags = ["--force-new-cluster"]
    survivor.write_script(cluster.initial)
    survivor.start()
    cluster.wait(survivor)
    record = date_record(cluster, "2020-01-01T00:00:00Z")

    for _ in range(2):  # the first run records the single member
        state, (finding,) = status()
        assert (state, finding["severity"], finding["facts"]["members"]) == ("edge", "error", "m2, m3")
    assert finding["remedy"] == "balsadm recover"

    survivor.stop()
    survivor.flags = []
    survivor.write_script(cluster.initial)
    survivor.start()
    cluster.wait(survivor)
    planned = balsadm("recover", "--dry-run", "--command-timeout=60s", "-w", "json")
    assert (planned.code, planned.json["result"]["situation"]) == (1, "removed")

    settings = cluster.config.read_text()  # without metrics, a deliberate removal looks the same
    cluster.config.write_text(settings.replace("m1 = { ", f'm1 = {{ metrics-url = "{cluster[1].client_url}", '))
    assert status() == ("alone", [])
    cluster.config.write_text(settings)

    date_record(cluster, "2999-01-01T00:00:00Z")  # as if the survivor had not been restarted since
    assert status() == ("alone", [])

    date_record(cluster, "2020-01-01T00:00:00Z")
    listing, alias = cluster.config.read_text(), f"http://localhost:{survivor.client.number}"
    cluster.config.write_text(f"[clusters.prod]\nendpoints = {json.dumps([alias, survivor.client_url])}\n")
    assert status() == ("alone", [])

    cluster.config.write_text(listing)
    record.unlink()
    assert status()[0] == "edge"


def test_a_deliberate_removal_is_no_fault_and_can_be_repeated(cluster):
    assert status() == ("well", [])
    date_record(cluster, "2020-01-01T00:00:00Z")
    cluster[2].kill()
    cluster.wait(cluster[0], cluster[1])
    with Client([cluster[0].client_url], timeout=60) as client:
        (member_id,) = (member.ID for member in client.cluster.members().members if member.name == "m3")

        def remove():
            with pytest.raises(MemberNotFoundError):
                while True:
                    client.cluster.remove(member_id, timeout=ATTEMPT_S)

        wait_for_success(remove, RequestError, "m3 is removed")

    assert status()[1] == []
    assert balsadm("member", "remove", "m3", "--yes", "--command-timeout=60s").code == 0
    assert balsadm("member", "remove", "m33", "--yes", "--command-timeout=60s").code == 2


def test_a_write_that_force_new_cluster_discards_on_the_only_member_is_announced(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=1) as cluster:
        (host,) = cluster.hosts

        def crash_and_start(flag):
            host.kill()
            host.flags = [flag]
            host.write_script(cluster.initial)
            host.start()
            cluster.wait()

        cluster.put("first", "kept")
        crash_and_start("--backend-batch-interval=1h")
        cluster.put("last", "kept")  # only a later entry would store that it is committed
        crash_and_start("--force-new-cluster")

        is_lost = balsadm("get", "last").out != "kept\n"
        assert ("has discarded 1 write" in balsadm("recover", "--dry-run").error) == is_lost
