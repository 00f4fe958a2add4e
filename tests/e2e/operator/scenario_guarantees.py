"""The guarantees of operations that need real systemd hosts. Run by test_operator_guarantees.py."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from contextlib import closing

from cryptography.hazmat.primitives.serialization import load_pem_private_key

from balsad.balsadm.base.journal import unfinished
from tests.e2e.operator.scenario_lifecycle import finding_ids
from tests.kit.hosts.tls_cluster import DATA_DIR, UNIT, TlsCluster, run_scenarios
from tests.kit.hosts.upgrades import scripted_release
from tests.kit.processes.balsadm_runs import kill_in_step
from tests.kit.waiting import TIMEOUT_S

HOSTS = {
    "quota_is_raised_when_full": (1, 0),
    "closed_peer_port": (1, 1),
    "v2_keys_are_deleted": (1, 0),
    "self_signed": (2, 0),
    "trial_is_not_copied": (2, 1),
}
"""By the first scenario: the numbers of members and of empty hosts."""


def follow(cluster: TlsCluster, command: str) -> dict:
    return cluster.balsadm(*shlex.split(command)[1:], "--yes")


def kill_before(cluster: TlsCluster, step: str, *words: str) -> None:
    """`step` is the beginning of a line of the plan; the last such step counts."""
    plan = cluster.balsadm(*words, "--dry-run")["result"]["plan"]
    number = max(number for number, line in enumerate(plan, 1) if line.startswith(step))
    kill_in_step(number, "before", *words, "--yes")


def exceed_quota(cluster: TlsCluster) -> None:
    """balsadm refuses a quota below the size of the database, so it is set by hand."""
    flag = "quota-backend-bytes=1000000"
    assert "quota-below-size" in finding_ids(cluster.balsadm("restart", f"--set={flag}", "--yes", code=3))
    host = cluster.hosts[0]
    host.run("rm -f /etc/systemd/system/etcd.service.d/zz-balsadm.conf")
    host.run(f"sed -i -e 's/--quota-backend-bytes=[0-9]*//' -e '$ s/$/ --{flag}/' {UNIT}; systemctl daemon-reload")
    assert "quota-below-size" in finding_ids(cluster.balsadm("restart", "--yes", code=3))
    host.run("systemctl stop etcd")
    assert "still-full" in finding_ids(cluster.balsadm("restart", cluster.name(host), "--yes", code=1))


def quota_is_raised_when_full(cluster: TlsCluster) -> None:
    for number in range(20):
        cluster.request(lambda client, number=number: client.kv.put(f"big/{number}", "x" * 100_000, timeout=TIMEOUT_S))
    exceed_quota(cluster)
    follow(cluster, cluster.balsadm("recover", "space", "--yes", code=1)["next"][0])
    cluster.request(lambda client: client.kv.put("big/new", "x" * 100_000, timeout=TIMEOUT_S))


def stopped_and_full(cluster: TlsCluster) -> None:
    """Follows `quota_is_raised_when_full`."""
    exceed_quota(cluster)
    cluster.hosts[0].run("systemctl stop etcd")
    follow(cluster, cluster.balsadm("recover", "space", "--yes", code=1)["next"][0])
    cluster.request(lambda client: client.kv.put("big/new", "x" * 100_000, timeout=TIMEOUT_S))


def late_crash(cluster: TlsCluster) -> None:
    """Members die some seconds after they have started with the setting."""
    script = 'if grep -q max-txn-ops /proc/$1/cmdline; then systemd-run sh -c "sleep 15; kill $1"; fi'
    for host in cluster.hosts:
        host.write("/etc/crash", script)
        host.write(
            "/etc/systemd/system/etcd.service.d/crash.conf", "[Service]\nExecStartPost=/bin/sh /etc/crash $MAINPID\n"
        )
        host.run("systemctl daemon-reload")
    command = ("restart", "--set=max-txn-ops=256", "--yes")
    assert "member-crashed" in finding_ids(cluster.balsadm(*command, "--observe=2m", code=1))
    cluster.wait_until_serving()
    for host in cluster.hosts:
        assert "max-txn-ops" not in host.run(f"cat {UNIT}")
        host.run(f"sed -i '$ s/$/ --max-txn-ops=256/' {UNIT}; systemctl daemon-reload; systemctl stop etcd")
    cluster.balsadm("restart", "--unset=max-txn-ops", "--yes")
    cluster.wait_until_serving()


def pending_ca_restart(cluster: TlsCluster) -> None:
    # balsadm assumes that a member has loaded a CA file that was replaced up to 4 s after the member's start.
    for host, pid in zip(cluster.hosts, cluster.pids(), strict=True):
        host.wait(f"test $(ps -o etimes= -p {pid}) -ge 5")
    kill_before(cluster, "Restart", "certs", "renew", "--ca")
    cluster.balsadm("recover", "abandon", "--yes")
    (finding,) = cluster.balsadm("certs", code=1)["findings"]
    assert follow(cluster, finding["remedy"])["result"]["restarted"] == [finding["about"]]
    assert cluster.balsadm("certs")["findings"] == []


def rejected_certificates_are_undone(cluster: TlsCluster) -> None:
    """The journal gets an expired certificate in place of the one that was signed."""
    host = cluster.hosts[0]
    path = cluster.leaf_paths(host)[0]
    before = [other.run(f"cat {path}") for other in cluster.hosts]
    kill_before(cluster, f"Replace on {host.address}", "certs", "renew")
    with closing(unfinished(str(cluster.directory / "state/repairs"))[0]) as journal:
        journal.resume()
        key = load_pem_private_key(host.run(f"cat {cluster.key_path(path)}").encode(), None)
        first, *rest = journal.facts["replacements"]
        expired = first | {"new": cluster.pki.leaf("etcd", key, [host.address], days=-1)}
        journal.write("certs-sign", "done", replacements=[expired, *rest])
    cluster.balsadm("recover", "resume", code=1)
    assert [other.run(f"cat {path}") for other in cluster.hosts] == before
    cluster.wait_until_serving()


def missing_address_is_added(cluster: TlsCluster) -> None:
    """From a machine without client certificates."""
    host = cluster.hosts[0]
    path = cluster.leaf_paths(host)[0]
    key = load_pem_private_key(host.run(f"cat {cluster.key_path(path)}").encode(), None)
    host.write(path, cluster.pki.leaf("etcd", key, ["127.0.0.1"]))
    config = cluster.directory / "clusters.toml"
    settings = config.read_text()
    config.write_text(re.sub(r"(?m)^(cacert|cert|key) = .*\n", "", settings))
    (defect,) = (item for item in cluster.balsadm("certs", code=1)["findings"] if item["id"] == "cert-missing-name")
    renewed = follow(cluster, defect["remedy"])
    config.write_text(settings)
    assert host.address in renewed["result"]["plan"][0].partition("missing")[2]
    assert renewed["findings"] == [], "with the member's own TLS files, it has verified a write as well"
    cluster.wait_until_serving()
    assert cluster.balsadm("certs")["findings"] == []


def self_signed(cluster: TlsCluster) -> None:
    names = ",".join(f"IP:{host.address}" for host in cluster.hosts)
    cert, key = cluster.local["cert"], cluster.local["key"]
    request = f"openssl req -x509 -newkey rsa:2048 -nodes -days 20 -subj /CN=etcd -addext subjectAltName={names}"
    subprocess.run([*request.split(), "-keyout", key, "-out", cert], check=True, capture_output=True)
    cluster.local["cacert"].write_text(cert.read_text())
    for host in cluster.hosts:
        path = cluster.leaf_paths(host)[0]
        for target, source in ((path, cert), (cluster.ca_path, cert), (cluster.key_path(path), key)):
            host.write(target, source.read_text())
    cluster.restart_all()
    cluster.wait_until_serving()
    follow(cluster, cluster.balsadm("certs", "renew", "--yes", code=3)["next"][0])
    cluster.wait_until_serving()
    assert cluster.balsadm("certs")["findings"] == []


def closed_peer_port(cluster: TlsCluster) -> None:
    (new,) = cluster.spares
    rule = f"INPUT -s {cluster.hosts[0].address} -p tcp --dport 2380 -j REJECT --reject-with tcp-reset"
    new.run(f"iptables -w -A {rule}")
    failed = cluster.balsadm("member", "add", "etcd02", "--host", new.address, "--yes", code=1)
    assert "peer-port-closed" in finding_ids(failed)
    assert len(cluster.request(lambda client: client.cluster.members(timeout=TIMEOUT_S)).members) == 1
    new.run(f"iptables -w -D {rule}")
    follow(cluster, failed["next"][0])


def member_does_not_come_back(cluster: TlsCluster) -> None:
    """A bad setting, then a closed peer port: `restart`, `doctor` and a repair show the state and the log line."""
    host = cluster.hosts[2]
    name, unit = cluster.name(host), host.run(f"cat {UNIT}")

    def cause(diagnoses: list[dict]) -> str:
        (diagnosis,) = diagnoses
        assert diagnosis["member"] == name and diagnosis["state"] and diagnosis["log_line"], diagnosis
        return diagnosis["message_id"]

    def cause_of_failure(*words: str, code: int) -> str:
        return cause(cluster.balsadm(*words, "--yes", code=code)["findings"][-1]["facts"]["diagnoses"])

    def cause_by_doctor() -> str:
        return cause(cluster.balsadm("doctor", code=1)["result"]["diagnoses"])

    setting = f"--set=listen-metrics-urls=http://{host.address}:2380"
    assert cause_of_failure("restart", name, setting, "--timeout=15s", code=1) == "address-in-use"

    os.environ["BALSAD_TIMING"] += ",wait_s=20"
    host.run(f"sed -i '$ s/$/ --snapshot-count=many/' {UNIT}; systemctl daemon-reload; systemctl restart etcd || :")
    assert cause_by_doctor() == "flag-invalid"

    host.write(UNIT, unit)
    host.run("systemctl daemon-reload; systemctl stop etcd")
    host.run("for chain in INPUT OUTPUT; do iptables -w -A $chain -p tcp --dport 2380 -j REJECT; done")
    assert cause_of_failure("recover", "member", name, code=4)
    assert cause_by_doctor()
    host.run("iptables -w -F")
    cluster.balsadm("recover", "resume", "--yes")


def v2_keys_are_deleted(cluster: TlsCluster) -> None:
    """The commands of `upgrade --check` work although the v2 API is off."""
    tls = [word for name in ("cacert", "cert", "key") for word in (f"--{name}", f"{cluster.directory}/{name}.pem")]
    cluster.balsadm("restart", "--set=enable-v2=true", "--yes")
    for path in ("keys/a%20dir/key?value=1", "keys/flat?value=1"):
        subprocess.run(
            ["curl", "-fsS", "--noproxy", "*", "-X", "PUT", *tls, f"{cluster.urls[0]}/v2/{path}"], check=True
        )
    cluster.balsadm("restart", "--unset=enable-v2", "--yes")

    (finding,) = cluster.balsadm("upgrade", "--check", "--to", "3.6.18", code=1)["findings"]
    assert finding["facts"]["keys"] == "/a dir, /flat"
    for command in finding["remedy"].split(" && "):
        if command.startswith("curl "):
            subprocess.run([*shlex.split(command), "--noproxy", "*"], check=True)
        else:
            follow(cluster, command)
    assert cluster.balsadm("upgrade", "--check", "--to", "3.6.18")["findings"] == []


def masked_unit(cluster: TlsCluster) -> None:
    """Follows `closed_peer_port`. The unit is masked while it runs, and then while it is stopped."""
    (host,) = cluster.spares
    host.run(f"mv /etc/systemd/system/etcd.service {UNIT}")
    for command in ("systemctl mask etcd", "systemctl stop etcd"):
        host.run(command)
        refused = cluster.balsadm("restart", "etcd02", "--yes", code=3)
        assert "unit-masked" in finding_ids(refused)
    host.run(refused["next"][0].removeprefix(f"ssh {host.address} "))
    cluster.balsadm("restart", "etcd02", "--yes")


def former_member_is_cleared(cluster: TlsCluster) -> None:
    """Follows `closed_peer_port`. The host of a removed member still has data, as after `--gone`."""
    (host,) = cluster.spares
    cluster.balsadm("member", "remove", "etcd02", "--yes")
    host.run(f"cd {DATA_DIR} && rm member && mv $(ls -d member.2* | tail -n 1) member")
    command = ("member", "add", "etcd02", "--host", host.address, "--dry-run")
    refused = cluster.balsadm(*command, code=3)
    assert "host-has-data" in finding_ids(refused)
    host.run(refused["next"][0].removeprefix(f"ssh {host.address} "))
    cluster.balsadm(*command)


def trial_is_not_copied(cluster: TlsCluster) -> None:
    (new,) = cluster.spares
    cluster.balsadm("upgrade", "--to", scripted_release(cluster.directory, "trial", "balsad"), "--only=etcd01", "--yes")
    cluster.balsadm("member", "add", "etcd03", "--host", new.address, "--yes")
    assert new.run("readlink /proc/$(systemctl show -p MainPID --value etcd)/exe").strip().endswith("/etcd")


def releases_must_fit(cluster: TlsCluster) -> None:
    def refused(*words: str) -> set[str]:
        return finding_ids(cluster.balsadm(*words, "--yes", code=3))

    host = cluster.hosts[1]
    old_unit = host.run(f"cat {UNIT}")
    held = cluster.balsadm("upgrade", "--to", scripted_release(cluster.directory, "new", "3.6"), "--yes")["result"][
        "held"
    ]
    assert "member-held-back" in refused("member", "remove", held)
    cluster.balsadm("upgrade", "--finalize", "--yes")
    cluster.balsadm("backup", "run")
    new_unit = host.run(f"cat {UNIT}")
    host.write(UNIT, old_unit)
    host.run("mv /etc/systemd/system/etcd.service.d /etc/upgrade-drop-ins")
    host.run(f"systemctl stop etcd; systemctl daemon-reload; rm -r {DATA_DIR}/member")
    for command in (("recover", "member", "etcd02"), ("restore", "latest"), ("recover", "reset")):
        assert "program-too-old" in refused(*command)
    host.write(UNIT, new_unit)
    host.run("mv /etc/upgrade-drop-ins /etc/systemd/system/etcd.service.d")
    host.run("systemctl daemon-reload")
    cluster.balsadm("recover", "member", "etcd02", "--yes")


def held_member_loses_its_data(cluster: TlsCluster) -> None:
    held = cluster.balsadm("upgrade", "--to", scripted_release(cluster.directory, "new", "3.6"), "--yes")["result"][
        "held"
    ]
    (host,) = (host for host in cluster.hosts if cluster.name(host) == held)
    host.run(f"systemctl stop etcd; rm -r {DATA_DIR}/member")
    follow(cluster, cluster.balsadm("recover", "member", held, "--yes", code=3)["next"][0])
    cluster.balsadm("member", "add", held, "--host", host.address, "--yes")


def abandoned_upgrade_is_rolled_back(cluster: TlsCluster) -> None:
    units = [host.run(f"cat {UNIT}") for host in cluster.hosts]
    kill_before(cluster, "Change the files", "upgrade", "--to", scripted_release(cluster.directory, "new", "3.6"))
    follow(cluster, cluster.balsadm("recover", "abandon", "--yes")["next"][0])
    assert [host.run(f"cat {UNIT}") for host in cluster.hosts] == units


if __name__ == "__main__":
    members, spares = HOSTS.get(sys.argv[1].split(",")[0].split("+")[0], (3, 0))
    sys.exit(run_scenarios(globals(), members=members, spares=spares))
