"""A host that has lost its data, and whose settings name no other member, must not become a second cluster."""

import json
import subprocess

import pytest

from balsad.balsadm.cluster.members import without_foreign_endpoints
from balsad.balsadm.texts import Texts
from tests.kit import judges
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import wait_until


@pytest.mark.slow
def test_a_restore_asks_the_members_that_only_its_snapshot_lists(tmp_path, monkeypatch):
    snapshot = tmp_path / "nightly.db"

    def restore():
        result = balsadm("restore", snapshot, "--dry-run", "-w", "json")
        return result.code, json.loads(result.out)

    def refused_endpoint():
        code, output = restore()
        assert (code, output["findings"][-1]["id"]) == (3, "old-member-serves"), output
        return output["next"][0].rpartition("=")[2]

    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        first, second, third = cluster.hosts
        save = [judges.judge("3.6", "etcdctl"), f"--endpoints={first.client_url}", "snapshot", "save", snapshot]
        subprocess.run(save, check=True, capture_output=True)
        cluster.initial = f"{first.name}={first.peer_url}"
        cluster.recreate("--initial-cluster-token=empty", hosts=[first])
        cluster.wait(second, third)
        cluster.config.with_suffix(".members.json").unlink(missing_ok=True)
        cluster.hosts = [first]
        cluster.write_config({first.name: ""})
        cluster.hosts = [first, second, third]

        assert refused_endpoint() in (second.client_url, third.client_url)

        third.kill()  # the second has no quorum now, but the newest data
        assert refused_endpoint() == second.client_url

        second.kill()
        code, output = restore()
        assert (code, output["result"]["lost_writes"]["state"]) == (0, "unknown"), output


@pytest.mark.slow
@pytest.mark.long
def test_the_repair_of_a_split_member_names_its_clients(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        first, second, third = cluster.hosts
        cluster.initial = f"{third.name}={third.peer_url}"
        cluster.recreate("--initial-cluster-token=empty", hosts=[third])
        cluster.wait(first, second)

        with third.ended():
            result = balsadm("recover", "member", third.name, "--yes")

        assert result.code == 0, result.error
        assert Texts("en")("clients.restart", member=third.name) in result.out


@pytest.mark.slow
@pytest.mark.long
def test_a_survivor_prevails_over_the_emptied_founder_that_has_its_cluster_id(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch, size=2) as cluster:
        first, second = cluster.hosts
        both, alone = cluster.initial, f"{first.name}={first.peer_url}"
        second.kill()
        cluster.initial = alone
        cluster.recreate(hosts=[first])
        add = ["member", "add", second.name, f"--peer-urls={second.peer_url}", f"--endpoints={first.client_url}"]
        subprocess.run([judges.judge("3.6", "etcdctl"), *add, "--command-timeout=60s"], check=True, capture_output=True)
        cluster.initial = both
        cluster.recreate("--initial-cluster-state=existing", hosts=[second])
        for number in range(20):
            cluster.put("key", str(number), second)
        cluster.initial = alone
        cluster.recreate(hosts=[first])

        async def selected():
            client = cluster.client(first, second)
            client = await without_foreign_endpoints(client, client.endpoints, "", needs_one_cluster=True)
            await client.close()
            return client.endpoints

        wait_until(lambda: cluster.loop.run(selected()) == [second.client_url], "only the survivor is asked")
        status = balsadm("status", f"--endpoints={second.client_url}", "-w", "json").json
        assert [member["name"] for member in status["result"]["members"]] == [first.name, second.name]
        assert "no-leader" in {finding["id"] for finding in status["findings"]}
