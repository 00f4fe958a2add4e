"""`balsadm top` with missing data, the charts of the guard's samples, and the guard's move of a slow leader."""

import time

import pytest

from balsad.balsadm.performance.sampler import WINDOW_S
from balsad.balsadm.performance.store import open_store, store_path
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guarded import guarded
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.balsadm.sample_builder import latency, sample
from tests.kit.clients.recover_load import Load
from tests.kit.hosts.recover_hosts import operated
from tests.kit.processes.servers import HeldPort, newest, start
from tests.kit.processes.slow_disk import delayed_syncs
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_a_mixed_cluster_is_measured_and_a_stopped_member_fails_the_command(tmp_path, monkeypatch):
    with operated(tmp_path, "mixed", monkeypatch) as cluster:
        output = balsadm("top", "--window=1s", "-w", "json").json
        assert output["code"] == 0
        assert {member["counts_load"] for member in output["result"]["members"]} == {True, False}

        cluster[2].kill()
        output = balsadm("top", "--window=1s", "-w", "json").json
        assert output["code"] == 1
        assert [finding["id"] for finding in output["findings"] if finding["about"] == "m3"] == ["member-unavailable"]


def test_metrics_on_a_port_of_their_own_are_found_or_read_from_the_configured_url(tmp_path, monkeypatch):
    config, port = tmp_path / "clusters.toml", HeldPort()
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    url = f"http://127.0.0.1:{port.number}"
    with start(newest("3.6"), tmp_path / "data", f"--listen-client-http-urls={url}", healthy=False) as member:
        config.write_text(f'[clusters.prod]\nendpoints = ["{member.client_url}"]\n')
        wait_until(lambda: balsadm("du").code == 0)
        assert balsadm("top", "--window=1s").code == 0
        config.write_text(f'{config.read_text()}hosts.default.ssh = "localhost"\n')
        output = balsadm("top", "--window=1s", "--skip-hosts", "-w", "json").json
        assert (output["code"], [gap["source"] for gap in output["result"]["unread"]]) == (1, ["metrics"])

        config.write_text(f'{config.read_text()}hosts.default.metrics-url = "{url}"\n')

        assert balsadm("top", "--window=1s", "--skip-hosts").code == 0
        config.write_text(config.read_text().replace('hosts.default.ssh = "localhost"', ""))
        started = time.monotonic()
        assert balsadm("doctor", "heavy-reader", "-w", "json").json["findings"] == []
        assert time.monotonic() - started >= WINDOW_S, "a named check must not fall between two heavy requests"


def test_each_period_of_the_charts_shows_its_stored_peak(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    peaks = {"week": (3 * 86400, 3.5), "day": (7200, 2.5), "hour": (600, 1.5)}
    with open_store(store_path("prod")) as store:
        for age_s, sync_s in peaks.values():
            store.add(sample(end=time.time() - age_s, sync=latency(sync_s)))
    with Member() as member:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{member.url}"]\n')
        with balsadm_ui(tmp_path) as pages:
            cookie = pages.log_in()
            for period, (_, sync_s) in peaks.items():
                wait_until(lambda: f"peak {sync_s} s" in pages.request(f"/charts?period={period}", Cookie=cookie).text)


def test_the_guard_moves_the_leadership_away_from_a_slow_disk(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster, guarded(cluster, leader="always") as guards:
        load, slow = Load(cluster, writers=2, pause_s=0.1), cluster.leader()
        try:
            with delayed_syncs(int(slow.pid_path.read_text()), 0.15):
                guards.wait_for(f"leader {slow.name} done")
                assert cluster.leader() is not slow
        finally:
            load.end()


def test_recover_leader_moves_the_leadership_once(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        former = cluster.leader()
        assert balsadm("recover", "leader", "m4", "--yes").code == 2

        assert balsadm("recover", "leader", former.name, "--yes", "-w", "json").json["code"] == 0

        assert cluster.leader() is not former
        assert balsadm("recover", "leader", former.name).code == 0, "nothing to do, so nothing to confirm"
