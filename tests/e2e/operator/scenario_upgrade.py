"""Upgrades and rollbacks on real systemd hosts. Run by test_operator_upgrade.py; most clusters start with etcd 3.5."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
import urllib.request
from datetime import UTC, datetime

import yaml

from balsad.server.offline.db_store import open_store
from balsad.server.proto.kv_pb2 import KeyValue
from tests.kit.balsadm.guard_process import running_guard
from tests.kit.fakes.webhook import Webhook
from tests.kit.hosts.systemd_hosts import SystemdHost
from tests.kit.hosts.tls_cluster import DATA_DIR, MANIFEST, UNIT, TlsCluster, run_scenarios, server_command
from tests.kit.hosts.upgrades import (
    application,
    assert_state,
    configuration,
    enable_users,
    release_dir,
    runs_balsad,
    scripted_release,
    tls_context,
)
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.waiting import TIMEOUT_S, wait_until

OLD, HELD, NEW = ["3.5"] * 3, ["3.5", "3.6", "3.6"], ["3.6"] * 3
_PLANT_ZOMBIE = f"""
from balsad.server.env.real import real_env
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
backend = Backend.open(real_env().disk, "{DATA_DIR}/member/snap/db")
backend.put(schema.MEMBERS, b"dead", b'{{"id":57005,"peerURLs":["https://127.0.0.1:1"],"name":"zombie"}}')
index, term = schema.read_consistent_index(backend)
schema.write_consistent_index(backend, index + 10, term)
backend.close()
"""


def findings(answer: dict) -> set[tuple[str, str]]:
    return {(finding["id"], finding["about"]) for finding in answer["findings"]}


def ids(answer: dict) -> set[str]:
    return {finding_id for finding_id, _ in findings(answer)}


def upgrade(cluster: TlsCluster, *words: str, code: int = 0) -> dict:
    return cluster.balsadm("upgrade", *words, "--yes", code=code)


def release(cluster: TlsCluster, series: str) -> str:
    """A small archive that starts the real etcd. `up_and_down` covers copying a whole release."""
    return scripted_release(cluster.directory, f"etcd-{series}", series)


def follower_hosts(cluster: TlsCluster) -> list[SystemdHost]:
    """In the order in which they are upgraded."""
    statuses = [
        cluster.request(lambda client: client.maintenance.status(timeout=TIMEOUT_S), [url]) for url in cluster.urls
    ]
    return [
        host for host, status in zip(cluster.hosts, statuses, strict=True) if status.leader != status.header.member_id
    ]


def reconfigure(cluster: TlsCluster, host: SystemdHost, flags: str = "", config: dict | None = None) -> None:
    """Restart a member of the guide layout with more flags, or with its settings in a YAML file."""
    if config is None:
        host.run(f"sed -i '$ s/$/ {flags}/' {UNIT}")
    else:
        settings = {name: yaml.safe_load(value) for name, value in cluster.settings(host).items()}
        for side, prefix in (("client", ""), ("peer", "peer-")):
            keys = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
            settings[f"{side}-transport-security"] = {key: settings.pop(prefix + key) for key in keys}
        host.write("/etc/etcd.yaml", yaml.safe_dump(settings | config))
        command = f"{server_command(cluster.server)[0]} --config-file /etc/etcd.yaml"
        host.write("/etc/systemd/system/etcd.service", f"[Service]\nRestart=on-failure\nExecStart={command}\n")
    host.run("systemctl daemon-reload; systemctl restart etcd")
    cluster.wait_until_serving()


def up_and_down(cluster: TlsCluster) -> None:
    before = configuration(cluster)
    with application(cluster):
        held = upgrade(cluster, "--to", release_dir("3.6"))["result"]["held"]
        assert_state(cluster, HELD, "3.5")
        assert cluster.balsadm("upgrade")["result"]["held"] == held != ""
        assert "version-mixed" in ids(cluster.balsadm("doctor", "version-mixed")), "a notice, with exit code 0"
        upgrade(cluster, "--finalize")
        assert_state(cluster, NEW, "3.6")
        assert upgrade(cluster, "--rollback")["result"]["downgraded_to"] == "3.5"
        assert_state(cluster, OLD, "3.5")
    assert configuration(cluster) == before


def round_trip(cluster: TlsCluster) -> None:
    """3.5, 3.6, 3.7 and back, with settings that 3.7 has renamed, and a restore of the moment after each step."""
    reconfigure(
        cluster, cluster.hosts[0], "--experimental-initial-corrupt-check --experimental-compaction-batch-limit 500"
    )
    reconfigure(cluster, cluster.hosts[1], config={"experimental-corrupt-check-time": 600_000_000_000})
    enable_users(cluster)
    before, target = configuration(cluster), f"--target={cluster.directory}/backups"
    (cluster.directory / "backups").mkdir()
    follower = subprocess.Popen([f"{sys.prefix}/bin/balsadm", "backup", "follow", target], stdout=sys.stderr)
    wait_until(lambda: any((cluster.directory / "backups").glob("*/manifest.json")), "the first backup", timeout_s=120)
    steps = [
        (("--to", release(cluster, "3.6")), HELD, "3.5"),
        (("--finalize",), NEW, "3.6"),
        (("--to", release(cluster, "3.7")), ["3.6", "3.7", "3.7"], "3.6"),
        (("--finalize",), ["3.7"] * 3, "3.7"),
        (("--rollback",), NEW, "3.6"),
        (("--rollback",), OLD, "3.5"),
    ]
    moments = []
    with application(cluster):
        for number, (args, servers, cluster_version) in enumerate(steps):
            upgrade(cluster, *args)
            revision = assert_state(cluster, servers, cluster_version)
            if cluster_version == "3.7":
                first, second, _ = configuration(cluster)
                assert "--feature-gates=InitialCorruptCheck=true" in first and "--compaction-batch-limit=500" in first
                assert "\ncorrupt-check-time: 600000000000" in second
            keys = cluster.request(lambda client, at=revision: client.kv.get("load/", prefix=True, revision=at)).kvs
            cluster.request(lambda client, value=str(number): client.kv.put("step", value, timeout=TIMEOUT_S))
            time.sleep(3)  # a time resolves to the changes that were archived by then
            moments.append((revision, {kv.key for kv in keys}, f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"))
    assert configuration(cluster) == before
    for number, (revision, keys, moment) in enumerate(moments):
        at = moment if number % 2 else str(revision)
        cluster.balsadm("restore", target, "--at", at, "--to-dir", f"{cluster.directory}/at-{number}", "--yes")
        with open_store(f"{cluster.directory}/at-{number}/member/snap/db") as store:
            restored = {key for key in cluster.acknowledged if store.get(key)}
            if at == moment:
                assert KeyValue.FromString(store.get(b"step")).value == str(number).encode()
                assert restored >= keys
            else:
                assert restored == keys
    follower.terminate()
    follower.wait()


def balsad_and_back(cluster: TlsCluster) -> None:
    """BALSAD_ARCHIVE names a real archive; without it, a script starts this checkout."""
    archive = os.environ.get("BALSAD_ARCHIVE") or scripted_release(cluster.directory, "balsad", "balsad")
    before = configuration(cluster)
    with application(cluster):
        assert cluster.balsadm("upgrade", "--check", "--to", "balsad")["result"]["ready"]
        upgrade(cluster, "--to", archive, "--only", "etcd03")
        assert runs_balsad(cluster) == [False, False, True]
        assert_state(cluster, OLD, "3.5")
        upgrade(cluster, "--rollback")
        assert (runs_balsad(cluster), configuration(cluster)) == ([False] * 3, before)
        upgrade(cluster, "--to", archive, "--only", "etcd03")
        assert len(upgrade(cluster, "--to", archive)["result"]["switched"]) == 2
        assert runs_balsad(cluster) == [True] * 3
        assert_state(cluster, OLD, "3.5")
        upgrade(cluster, "--rollback")
        assert_state(cluster, OLD, "3.5")
    assert (runs_balsad(cluster), configuration(cluster)) == ([False] * 3, before)


def balsad_levels(cluster: TlsCluster) -> None:
    """To balsad and 3.6 at once, then to etcd 3.5 without the journal."""
    with application(cluster):
        upgrade(cluster, "--to", scripted_release(cluster.directory, "balsad", "balsad"), "--level", "3.6")
        assert_state(cluster, HELD, "3.5")
        upgrade(cluster, "--finalize")
        assert_state(cluster, NEW, "3.6")
        os.rename(cluster.directory / "state", cluster.directory / "state-of-another-machine")
        assert ids(upgrade(cluster, "--rollback", code=3)) == {"upgrade-no-record"}
        assert upgrade(cluster, "--to", release(cluster, "3.5"))["result"]["downgraded_to"] == "3.5"
        assert_state(cluster, OLD, "3.5")
    assert runs_balsad(cluster) == [False] * 3


def check_findings(cluster: TlsCluster) -> None:
    first, second, third = cluster.hosts
    assert cluster.balsadm("upgrade", "--check", "--to", "3.6.18")["findings"] == []
    reconfigure(cluster, first, "--enable-v2")
    reconfigure(cluster, second, config={"experimental-initial-corrupt-check": True})
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls_context(cluster))
    )
    for method in ("PUT", "DELETE"):
        opener.open(urllib.request.Request(f"{cluster.urls[0]}/v2/keys/old?value=1", method=method)).close()
    # etcd 3.5.36 removes zombies when it applies its own first entry, so that entry is made to look applied.
    third.run("systemctl stop etcd")
    third.write("/run/plant.py", _PLANT_ZOMBIE)
    third.run(f"{sys.executable} /run/plant.py && systemctl start etcd")
    for _ in range(12):
        cluster.request(lambda client: client.maintenance.alarms(timeout=TIMEOUT_S), cluster.urls[:1])
    cluster.wait_until_serving()

    pids = cluster.pids()
    with cluster.changed_files() as changed:
        output = cluster.balsadm("upgrade", "--check", "--to", "3.6.18", code=1)
        refusal = upgrade(cluster, "--to", release(cluster, "3.6"), code=3)
        skipping = cluster.balsadm("upgrade", "--check", "--to", "3.7.5", code=1)
    assert (changed, cluster.pids()) == ([set()] * 3, pids)
    errors = {("upgrade-zombie", "etcd03"), ("upgrade-feature-removed", "etcd01")}
    errors |= {("upgrade-v2-content", cluster.name(host)) for host in cluster.hosts}
    assert findings(output) == errors | {("upgrade-setting-deprecated", "etcd02")}
    assert {finding["facts"]["state"] for finding in output["findings"] if finding["id"] == "upgrade-v2-content"} == {
        "wal"
    }
    assert findings(refusal) == errors | {("upgrade-blocked", "")}
    assert findings(skipping) == errors | {("upgrade-skips", ""), ("upgrade-setting-removed", "etcd02")}


def check_remedies(cluster: TlsCluster) -> None:
    """After `check_findings`: the printed commands fix the findings."""
    output = cluster.balsadm("upgrade", "--check", "--to", "3.6.18", code=1)
    for remedy in dict.fromkeys(finding["remedy"] for finding in output["findings"] if finding["remedy"]):
        for command in remedy.split(" && "):
            cluster.balsadm(*command.split()[1:], "--yes")
    assert ids(cluster.balsadm("upgrade", "--check", "--to", "3.6.18")) == {"upgrade-setting-deprecated"}
    upgrade(cluster, "--to", release(cluster, "3.6"))
    upgrade(cluster, "--finalize")
    (finding,) = cluster.balsadm("upgrade", "--check", "--to", "3.7.5", code=1)["findings"]
    assert (finding["id"], finding["facts"]["state"]) == ("upgrade-setting-removed", "yaml")


def crashing_program(cluster: TlsCluster) -> None:
    before, pids = configuration(cluster), cluster.pids()
    with application(cluster):
        always = scripted_release(cluster.directory, "always", "3.6", "echo 'panic: broken' >&2; exit 2")
        assert ids(upgrade(cluster, "--to", always, code=1)) == {"upgrade-rehearsal"}
        assert (configuration(cluster), cluster.pids()) == (before, pids)

        victim = follower_hosts(cluster)[1]
        victim.write("/etc/crash", "")
        sometimes = scripted_release(cluster.directory, "sometimes", "3.6", "test ! -e /etc/crash || exit 2")
        assert ids(upgrade(cluster, "--to", sometimes, "--timeout=45s", code=1)) - {"installer-reverts"} == {
            "roll-timeout"
        }
        assert_state(cluster, ["3.5", "3.5", "3.6"], "3.5")
        assert ids(upgrade(cluster, "--finalize", code=3)) == {"upgrade-not-pending"}
        victim.run("rm /etc/crash")
        assert len(upgrade(cluster, "--to", sometimes)["result"]["switched"]) == 1

        # Later, both upgraded members crash, which costs the quorum.
        upgraded = [host for host, text in zip(cluster.hosts, configuration(cluster), strict=True) if "/opt/" in text]
        for host in upgraded:
            host.run("touch /etc/crash; systemctl kill -s KILL etcd")
        for host in upgraded:
            host.wait("systemctl is-failed etcd")
        assert len(upgrade(cluster, "--rollback")["result"]["switched"]) == 2
        assert_state(cluster, OLD, "3.5")
    assert configuration(cluster) == before


def unreachable_host(cluster: TlsCluster) -> None:
    """A host loses its network when its member starts the new program. The upgrade is rolled back, then resumed."""
    before = configuration(cluster)
    cut = "if [ -e /etc/cut ]; then . /etc/cut; rm /etc/cut; fi"
    command = ("--to", scripted_release(cluster.directory, "cutting", "3.6", cut), "--timeout=45s")
    for then in (("--rollback",), command):
        victim = follower_hosts(cluster)[0]
        ssh_entry, hidden = cluster.directory / f"{victim.address}.pid", cluster.directory / "hidden.pid"
        victim.write("/etc/cut", f"ip link set near-{victim.name} down\n")
        watcher = threading.Thread(
            target=lambda victim=victim, entry=ssh_entry, hidden=hidden: (
                wait_until(
                    lambda: not victim.run("ls /etc/cut", check=False), "the cut", timeout_s=300, interval_s=0.5
                ),
                entry.rename(hidden),
            )
        )
        watcher.start()
        assert "host-unreachable" in ids(upgrade(cluster, *command, code=4))
        watcher.join()
        others = [url for url in cluster.urls if victim.address not in url]
        cluster.request(lambda client: client.kv.put("load/meanwhile", "x", timeout=TIMEOUT_S), others)
        cluster.acknowledged.add(b"load/meanwhile")
        hidden.rename(ssh_entry)
        victim.run(f"ip link set near-{victim.name} up")
        upgrade(cluster, *then)
        if then == command:
            assert_state(cluster, HELD, "3.5")
        else:
            assert_state(cluster, OLD, "3.5")
            assert configuration(cluster) == before


def killed_and_resumed(cluster: TlsCluster) -> None:
    before = configuration(cluster)
    with application(cluster):
        cluster.kill_at_each_step("upgrade", "--to", release(cluster, "3.6"))
        assert_state(cluster, HELD, "3.5")
        cluster.kill_at_each_step("upgrade", "--finalize")
        assert_state(cluster, NEW, "3.6")
        cluster.kill_at_each_step("upgrade", "--rollback")
        assert_state(cluster, OLD, "3.5")
    assert configuration(cluster) == before


def killed_and_rolled_back(cluster: TlsCluster) -> None:
    before, command = configuration(cluster), ("upgrade", "--to", release(cluster, "3.6"))

    def kill(step: int, *args: str) -> None:
        kill_in_step(step, "after", *args, "--yes")
        cluster.wait_until_serving()

    with application(cluster):
        for step in range(1, len(cluster.balsadm(*command, "--dry-run")["result"]["plan"]) + 1):
            kill(step, *command)
            upgrade(cluster, "--rollback")
            assert_state(cluster, OLD, "3.5")
        cluster.balsadm(*command, "--yes")
        kill(2, "upgrade", "--finalize")
        upgrade(cluster, "--rollback")
        assert_state(cluster, OLD, "3.5")
    assert configuration(cluster) == before


def later_edit_survives_rollback(cluster: TlsCluster) -> None:
    upgrade(cluster, "--to", release(cluster, "3.6"), "--only", "etcd01")
    cluster.balsadm(
        "restart", "etcd01", "--set=quota-backend-bytes=3000000000", "--set=compaction-batch-limit=7", "--yes"
    )
    upgrade(cluster, "--rollback")
    assert_state(cluster, OLD, "3.5")
    text = configuration(cluster)[0].lower().replace("_", "-")
    assert "quota-backend-bytes=3000000000" in text and "experimental-compaction-batch-limit=7" in text


def other_installations(cluster: TlsCluster) -> None:
    """One member looks like k3s's, and a script adds a flag to another."""
    first, second, _ = cluster.hosts
    ca_path, program = "/var/lib/rancher/k3s/server/tls/etcd/server-ca.crt", server_command("3.5")[0]
    first.write(ca_path, first.run(f"cat {cluster.ca_path}"))
    first.run(f"cd /var/lib/rancher/k3s/server && mkdir db && ln -s {DATA_DIR} db/etcd")
    reconfigure(cluster, first, f"--trusted-ca-file={ca_path}".replace("/", "\\/"))
    second.write("/usr/local/bin/etcd", f'#!/bin/sh\nexec {program} "$@" --enable-v2\n')
    second.run(f"chmod +x /usr/local/bin/etcd; sed -i 's|{program}|/usr/local/bin/etcd|' {UNIT}")
    reconfigure(cluster, second)

    expected = {("upgrade-by-installer", "etcd01"), ("upgrade-feature-removed", "etcd02")}
    # With --enable-v2, a request for /health puts a v2 request into every member's log.
    expected |= {("upgrade-v2-content", cluster.name(host)) for host in cluster.hosts}
    assert findings(cluster.balsadm("upgrade", "--check", "--to", "3.6", code=1)) == expected
    assert findings(upgrade(cluster, "--to", release(cluster, "3.6"), code=3)) == expected | {("installer-owns", "")}


def from_3_4(cluster: TlsCluster) -> None:
    with cluster.load():
        upgrade(cluster, "--to", release(cluster, "3.5"), "--only", "etcd01")
        upgrade(cluster, "--rollback")
        upgrade(cluster, "--to", release(cluster, "3.5"))
        assert_state(cluster, ["3.4", "3.5", "3.5"], "3.4")
        upgrade(cluster, "--finalize")
        assert ids(upgrade(cluster, "--rollback", code=3)) == {"upgrade-irreversible"}
        assert_state(cluster, OLD, "3.5")


def guard_sends_no_alert(cluster: TlsCluster) -> None:
    """A running guard does not report the planned restarts, but does report a crash afterwards."""
    with Webhook() as webhook:
        with (cluster.directory / "clusters.toml").open("a") as config:
            config.write(f'[clusters.prod.backup]\ntarget = "{cluster.directory}/backups"\n{webhook.toml()}')
        with running_guard(cluster.directory / "guard"):
            wait_until(lambda: any((cluster.directory / "backups").glob("*/manifest.json")), "the guard's first backup")
            upgrade(cluster, "--to", release(cluster, "3.6"))
            upgrade(cluster, "--finalize")
            assert_state(cluster, NEW, "3.6")
            planned = {"member-down", "member-hidden", "no-leader", "unreachable", "leader-changes", "guard-follow"}
            assert not planned & {alert for alert, _, _ in webhook.events()}, webhook.events()
            cluster.hosts[0].run("systemctl stop etcd")
            wait_until(lambda: "member-down" in str(webhook.events()), webhook.events, timeout_s=300)
    cluster.hosts[0].run("systemctl start etcd")
    cluster.wait_until_serving()


def static_pods(cluster: TlsCluster) -> None:
    """The hosts have no container runtime, so the pod's command looks up its image in the manifest."""
    programs = {series: server_command(series)[0] for series in ("3.5", "3.6")}
    images = {series: f"registry.k8s.io/etcd:{path.split('/')[-2]}-0" for series, path in programs.items()}
    cases = "".join(f'*{images[series]}*) exec {path} "$@";; ' for series, path in programs.items())
    for host in cluster.hosts:
        host.write("/usr/local/bin/etcd", f'#!/bin/sh\ncase "$(cat {MANIFEST})" in {cases}esac\nexit 1\n')
        edit = f"s|image: etcd|image: {images['3.5']}|; s|- {programs['3.5']}|- /usr/local/bin/etcd|"
        host.run(f"chmod +x /usr/local/bin/etcd; sed -i '{edit}' {MANIFEST}")
    before = configuration(cluster)
    with application(cluster):
        assert cluster.balsadm("upgrade", "--check", "--to", images["3.6"])["result"]["ready"]
        assert ids(upgrade(cluster, "--to", release(cluster, "3.6"), code=2)) == {"upgrade-needs-image"}
        assert ids(upgrade(cluster, "--to", images["3.6"])) == {"upgrade-not-rehearsed", "installer-reverts"}
        assert_state(cluster, HELD, "3.5")
        upgrade(cluster, "--finalize")
        assert_state(cluster, NEW, "3.6")
        upgrade(cluster, "--rollback")
        assert_state(cluster, OLD, "3.5")
    assert configuration(cluster) == before


if __name__ == "__main__":
    sys.exit(run_scenarios(globals()))
