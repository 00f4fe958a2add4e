"""Each fault of three real members gives one alert and one resolution per channel, and a healthy cluster gives none."""

import os
import sys
import tempfile
import time
from contextlib import ExitStack

import pytest

from tests.kit.balsadm.guard_process import running_guard
from tests.kit.clients.recover_load import Load
from tests.kit.fakes.webhook import Webhook
from tests.kit.hosts.recover_hosts import operated
from tests.kit.judges import judge
from tests.kit.processes import sandbox
from tests.kit.processes.prometheus import running_prometheus
from tests.kit.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.soak,
]
QUIET_S = float(os.environ.get("BALSAD_QUIET_S", 3600))
WRITE_PAUSE_S = 0.15
GUARD = ("-c", "from balsad.balsadm.cli import main; main()", "guard")


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "faults",
    [
        "webhook-down,quota-full",
        "stopped,frozen,disk-full",
        "partitioned,partitioned-one-way,cut-off",
        "corrupt,certificate-expired,target-down,target-full",
    ],
)
def test_each_fault_gives_one_alert_and_one_resolution_per_channel(faults, tmp_path):
    judge("3.5")  # skips the test if it is missing
    sandbox.run(faults, tmp_path, 850, "tests.e2e.balsadm.scenario_guard_alerts")


@pytest.fixture
def target():
    """A backup directory that is not on the members' disk."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
        yield directory


def assert_rules_are_quiet(prometheus):
    history = f"[{int(QUIET_S) + 600}s]"
    print("pending at some time:", prometheus.series(f"max_over_time(ALERTS{history})"))
    assert prometheus.series(f'max_over_time(ALERTS{{alertstate="firing"}}{history})') == []
    assert len(prometheus.series("up == 1")) == 4
    assert prometheus.series("time() - balsad_guard_last_look_timestamp_seconds < 300"), "the guard still checks"
    assert prometheus.series("time() - balsad_backup_changes_stored_timestamp_seconds < 60")
    for rule in prometheus.rules():
        assert rule["health"] == "ok", rule
        # A rule that waits longer than the test runs must not be about to fire.
        assert rule["state"] == "inactive" or rule["duration"] < QUIET_S, rule


@pytest.mark.soak(release=False)
@pytest.mark.timeout(QUIET_S + 900)
def test_a_healthy_cluster_under_load_gives_no_alert(tmp_path, monkeypatch, target):
    """The guard has its real intervals, and a real Prometheus evaluates the shipped rules."""
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    metrics_file = tmp_path / "textfile" / "balsad.prom"
    metrics_file.parent.mkdir()
    with operated(tmp_path, "mixed", monkeypatch, "--auto-compaction-retention=5m") as cluster, ExitStack() as stack:
        hook = stack.enter_context(Webhook())
        with cluster.config.open("a") as file:
            file.write(f'[clusters.prod.backup]\ntarget = "{target}"\nmetrics-file = "{metrics_file}"\n{hook.toml()}')
        addresses = [host.client_url.removeprefix("http://") for host in cluster.hosts]
        prometheus = stack.enter_context(running_prometheus(tmp_path, addresses, metrics_file, interval_s=15))
        load = Load(cluster, writers=2, pause_s=WRITE_PAUSE_S)
        stack.callback(load.end)
        guard = stack.enter_context(running_guard(tmp_path / "guard", (sys.executable, *GUARD)))

        time.sleep(QUIET_S)  # the absence of alerts is what is measured

        writes = len(load.acknowledged)
        print(f"{writes} writes in {QUIET_S:.0f} s", guard.log(), sep="\n")
        assert hook.events() == []
        assert_rules_are_quiet(prometheus)
        wait_until(lambda: len(load.acknowledged) > writes, "the load is still running")

        # Neither was silent because it had stopped working.
        cluster[2].kill()
        wait_until(lambda: prometheus.series('ALERTS{alertname="EtcdMemberDown"}'), interval_s=1)
        guard.wait(lambda: ("member-down", "m3", "found") in hook.events(), timeout_s=400)
