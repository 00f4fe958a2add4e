"""A cluster that has lost its data is not called healthy while balsadm has evidence of that."""

from __future__ import annotations

import json
import socket
from dataclasses import replace

import pytest

from balsad.balsadm.survey.member_search.callers import find_open_peer_urls
from balsad.balsadm.survey.situations import situations
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.surveys import survey
from tests.kit.hosts.recover_hosts import operated
from tests.kit.waiting import TIMEOUT_S


def errors(*command):
    output = balsadm(*command, "--command-timeout=60s", "-w", "json").json
    return [finding["id"] for finding in output["findings"] if finding["severity"] == "error"], output


@pytest.mark.slow
@pytest.mark.long
def test_an_emptied_cluster_is_reported_until_the_operator_keeps_it(tmp_path, monkeypatch):
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        for number in range(20):
            cluster.put(f"orders/{number}", "paid")
        assert errors("status")[0] == []
        cluster.recreate()
        cluster.put("heartbeat", "1")
        assert errors("status")[0] == ["went-back"]

        record = cluster.config.with_suffix(".members.json")
        whole = json.loads(record.read_text())
        record.write_text(json.dumps({"format": 1, "clusters": whole["clusters"]}))  # as an earlier release wrote it
        _, refused = errors("recover", "--yes")
        assert (refused["code"], refused["result"]["situation"]) == (1, "went-back")

        keep = refused["next"][-1].split()[1:]
        assert errors(*keep, "--yes")[1]["code"] == 0
        assert errors("status")[0] == []


@pytest.mark.slow
@pytest.mark.long
def test_heartbeats_and_compaction_do_not_hide_an_emptied_cluster(tmp_path, monkeypatch):
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        for number in range(20):
            cluster.put(f"orders/{number}", "paid")
        assert errors("status")[0] == []
        cluster.recreate()
        for number in range(30):
            cluster.put("pulse", str(number))
        assert errors("status")[0] == ["went-back"]
        client = cluster.client()
        cluster.loop.run(client.kv.compact(30, timeout=TIMEOUT_S))
        cluster.loop.run(client.close())
        assert errors("status")[0] == ["went-back"]

        assert errors("recover", "--from", "m1", "--yes")[1]["code"] == 0
        assert errors("status")[0] == []


def test_only_a_caller_with_an_open_peer_port_counts_as_a_server():
    with socket.create_server(("127.0.0.2", 0)) as frozen:
        port = frozen.getsockname()[1]
        found = find_open_peer_urls(["127.0.0.2", "127.0.0.3"], f"https://127.0.0.1:{port}")

    assert found == {"127.0.0.2": f"https://127.0.0.2:{port}"}
    assert situations(survey("up"))[0].id == "healthy"
    assert situations(replace(survey("up"), silent_callers=tuple(found.values())))[0].id == "unexplained"
