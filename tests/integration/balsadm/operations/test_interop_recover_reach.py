"""Recovery of clusters that are only partly reachable through the given or the recorded endpoints."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from balsad.errors import NoSpaceError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.running_server import wait_for
from tests.kit.processes.servers import HeldPort


def test_a_cluster_works_through_its_endpoints_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As behind a load balancer: the members' advertised client URLs are unreachable from here."""
    closed_port = HeldPort()
    hidden = f"--advertise-client-urls=http://127.0.0.1:{closed_port.number}"
    with operated(tmp_path, "mixed", monkeypatch, hidden) as cluster:
        whole = cluster.config.read_text()
        urls = json.dumps([host.client_url for host in cluster.hosts])
        cluster.config.write_text(whole.replace(urls, json.dumps([cluster[0].client_url])))

        status = balsadm("status", "-w", "json")
        saved = balsadm("backup", "run")

        assert (status.code, saved.code) == (0, 0), status.out + saved.error
        assert [finding["id"] for finding in status.json["findings"]] == ["no-backup"]
        assert status.json["result"]["leader"]
        cluster.config.write_text(whole)  # forwarded ports, one for each member
        assert balsadm("status", "-w", "json").json["result"]["may_fail"] == 1
    closed_port.release()


@pytest.mark.long
def test_a_member_that_its_peers_reach_is_not_considered_dead(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    closed_port = HeldPort()
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        hidden = cluster[2]
        cluster.config.write_text(cluster.config.read_text().replace(f', "{hidden.client_url}"', ""))
        hidden.stop()
        hidden.flags = (f"--advertise-client-urls=http://127.0.0.1:{closed_port.number}",)
        hidden.write_script(cluster.initial)
        hidden.start()
        cluster.wait(hidden)

        def findings() -> list[tuple[str, str]]:
            result = balsadm("doctor", "member-down", "member-hidden", "-w", "json")
            return [(finding["id"], finding["about"]) for finding in result.json["findings"]]

        wait_for(lambda: findings() == [("member-hidden", "m3")])  # once its new address is known to all
        warned = balsadm("recover", "member", "m3", "--dry-run", "-w", "json")

        assert warned.code == 0, warned.error
        assert ("member-hidden", "m3") in [(finding["id"], finding["about"]) for finding in warned.json["findings"]]
    closed_port.release()


def test_members_without_an_endpoint_are_discovered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "balsad", monkeypatch, "--quota-backend-bytes=4000000") as cluster:
        assert balsadm("status").code == 0
        urls = json.dumps([host.client_url for host in cluster.hosts])
        text = cluster.config.read_text().replace(urls, json.dumps([cluster[0].client_url]))
        cluster.config.write_text(text)
        cluster.note_id()
        cluster[0].kill()
        cluster.wait(cluster[1], cluster[2])  # m1 may have been their leader

        refused = balsadm("recover", "quorum", "--dry-run")
        status = balsadm("status", "-w", "json").json

        assert (refused.code, "has a quorum" in refused.error) == (3, True), refused.out + refused.error
        assert [finding["about"] for finding in status["findings"] if finding["id"] == "member-down"] == ["m1"]

        cluster.hosts = cluster.hosts[1:]
        with pytest.raises(NoSpaceError):
            for number in range(200):
                cluster.put(f"k{number % 5}", "x" * 100_000)
        done = balsadm("recover", "space", "--yes")

        assert done.code == 0, done.out + done.error + cluster.logs()
        assert "balsadm recover member m1" in done.out
        cluster.put("key", "taken")


@pytest.mark.long
def test_a_running_member_is_replaced_although_it_is_the_only_endpoint(tmp_path, monkeypatch):
    with operated(tmp_path, "3.6", monkeypatch) as cluster:
        urls = json.dumps([host.client_url for host in cluster.hosts])
        cluster.config.write_text(cluster.config.read_text().replace(urls, json.dumps([cluster[0].client_url])))
        cluster.put("key", "value")

        done = balsadm("recover", "member", "m1", "--yes")

        assert done.code == 0, done.out + done.error
        assert balsadm("get", "key").out == "value\n"
