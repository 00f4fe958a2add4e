"""Certificate renewal and rolling restarts on real systemd hosts. Run by test_operator_lifecycle.py."""

from __future__ import annotations

import json
import re
import subprocess
import sys

from tests.kit.certs.pki import days_left
from tests.kit.hosts.tls_cluster import UNIT, TlsCluster, run_scenarios
from tests.kit.processes.sandbox import ROOT


def finding_ids(answer: dict) -> set[str]:
    return {finding["id"] for finding in answer["findings"]}


def assert_only_certificates_changed(cluster: TlsCluster, changed: list[set[str]], *, with_ca: bool = False) -> None:
    for host, paths in zip(cluster.hosts, changed, strict=True):
        expected = {*cluster.leaf_paths(host), *([cluster.ca_path] if with_ca else [])}
        kept = {path for path in paths if ".before-" in path}
        assert paths - kept == expected
        assert {path.partition(".before-")[0] for path in kept} == expected
        assert all(days_left(host.run(f"cat {path}")) >= 364 for path in expected)
    assert cluster.balsadm("certs")["findings"] == []


def renewal_under_load(cluster: TlsCluster) -> None:
    pids = cluster.pids()
    with cluster.changed_files() as untouched:
        cluster.balsadm("certs", "renew", "--dry-run")
    assert not any(untouched)
    with cluster.load() as failures, cluster.changed_files() as changed:
        result = cluster.balsadm("certs", "renew", "--yes")["result"]
    assert failures == []
    assert cluster.pids() == pids
    assert all(file["handshakes"] for file in result["files"])
    assert_only_certificates_changed(cluster, changed)
    assert cluster.balsadm("certs", "renew", "--within=30d", "--yes")["result"]["files"] == []


def all_expired(cluster: TlsCluster) -> None:
    with cluster.load():
        pass
    cluster.write_certificates(days=-1)
    cluster.restart_all()
    (cluster.directory / "clusters.members.json").unlink(missing_ok=True)
    assert finding_ids(cluster.balsadm("certs", code=1)) == {"cert-expired"}
    with cluster.changed_files() as changed:
        cluster.balsadm("certs", "renew", "--yes")
    assert_only_certificates_changed(cluster, changed)


def unrecorded_member_is_renewed(cluster: TlsCluster) -> None:
    """Another machine has added the last member, so neither the cluster file nor the record has it."""
    config, record = cluster.directory / "clusters.toml", cluster.directory / "clusters.members.json"
    cluster.balsadm("status")
    original, recorded = config.read_text(), json.loads(record.read_text())
    for entry in recorded["clusters"]["prod"]:
        entry |= {"members": entry["members"][:-1], "index": 1}
    record.write_text(json.dumps(recorded))
    config.write_text(original.replace(f', "{cluster.urls[-1]}"', ""))
    assert config.read_text() != original
    cluster.write_certificates(days=-1)
    with cluster.changed_files() as changed:
        cluster.balsadm("certs", "renew", "--yes")
    config.write_text(original)
    assert_only_certificates_changed(cluster, changed)


def ca_expired(cluster: TlsCluster) -> None:
    cluster.write_certificates(days=-1, ca_days=-1)
    cluster.restart_all()
    assert "renew-ca-first" in finding_ids(cluster.balsadm("certs", "renew", "--yes", code=3))
    with cluster.changed_files() as changed:
        cluster.balsadm("certs", "renew", "--ca", "--yes")
    assert_only_certificates_changed(cluster, changed, with_ca=True)


def ca_expires_tomorrow(cluster: TlsCluster, *, killed: bool = False) -> None:
    cluster.write_certificates(ca_days=1)
    cluster.restart_all()
    cluster.wait_until_serving()
    assert finding_ids(cluster.balsadm("certs")) == {"ca-expiry"}
    pids, command = cluster.pids(), ("certs", "renew", "--ca")
    with cluster.load(), cluster.changed_files() as changed:
        if killed:
            cluster.kill_at_each_step(*command, last=["--timeout=6m"])  # another timeout is still the same command
        else:
            cluster.balsadm(*command, "--yes")
    restarted = [old != new for old, new in zip(pids, cluster.pids(), strict=True)]
    assert restarted == [cluster.server != "balsad"] * 3
    assert_only_certificates_changed(cluster, changed, with_ca=True)
    secret = cluster.hosts[0].run(f"sed -n 2p {cluster.key_path(cluster.ca_path)}").strip().encode()
    assert not [
        path for path in (cluster.directory / "state").rglob("*") if path.is_file() and secret in path.read_bytes()
    ]


def ca_renewal_killed(cluster: TlsCluster) -> None:
    ca_expires_tomorrow(cluster, killed=True)


def restart_with_setting(cluster: TlsCluster, *, killed: bool = False) -> None:
    pids, command = cluster.pids(), ("restart", "--set", "quota-backend-bytes=3000000000")
    with cluster.load(), cluster.changed_files() as changed:
        output = cluster.kill_at_each_step(*command) if killed else cluster.balsadm(*command, "--yes")
    assert sorted(output["result"]["restarted"]) == ["etcd01", "etcd02", "etcd03"]
    for host, old, new, paths in zip(cluster.hosts, pids, cluster.pids(), changed, strict=True):
        assert old != new
        assert "3000000000" in host.run(f"cat /proc/{new}/cmdline /proc/{new}/environ")
        assert len([path for path in paths if ".before-" not in path]) == 1, paths


def restart_killed(cluster: TlsCluster) -> None:
    restart_with_setting(cluster, killed=True)


def failed_member_is_undone(cluster: TlsCluster) -> None:
    pids = cluster.pids()
    with cluster.load(), cluster.changed_files() as changed:
        output = cluster.balsadm("restart", "--set=max-txn-ops=many", "--timeout=15s", "--yes", code=1)
    assert "roll-timeout" in finding_ids(output)
    assert "roll-undo-failed" not in finding_ids(output)
    assert sum(old != new for old, new in zip(pids, cluster.pids(), strict=True)) == 1
    for host, paths in zip(cluster.hosts, changed, strict=True):
        print(paths)
        assert not [path for path in paths if host.run(f"grep -l max-txn-ops=many {path}", check=False)]
    cluster.balsadm("restart", "--dry-run")


def broken_edit_is_refused(cluster: TlsCluster) -> None:
    """Needs the layout "guide"."""
    host, pids = cluster.hosts[1], cluster.pids()
    host.write(UNIT, host.run(f"cat {UNIT}").rstrip() + " --snapshot-cuont=5\n")
    assert "unit-not-reloaded" in finding_ids(cluster.balsadm("restart", "--yes", code=3))
    host.run("systemctl daemon-reload")
    assert "restart-settings-invalid" in finding_ids(cluster.balsadm("restart", "--yes", code=3))
    assert cluster.pids() == pids
    cluster.balsadm("restart", "etcd02", "--unset=snapshot-cuont", "--yes")


def restart_refused_while_degraded(cluster: TlsCluster) -> None:
    cluster.hosts[2].run("systemctl stop etcd")
    pids = cluster.pids()
    assert "roll-unhealthy" in finding_ids(cluster.balsadm("restart", "--yes", code=3))
    assert cluster.pids() == pids
    cluster.hosts[2].run("systemctl start etcd")
    cluster.wait_until_serving()


def ca_key_replaced(cluster: TlsCluster) -> None:
    """The procedure of docs/guides/certificates.md, with its openssl commands."""
    guide = (ROOT / "docs/guides/certificates.md").read_text()
    create, sign = (block for block in re.findall(r"```sh\n(.*?)```", guide, re.DOTALL) if "new-ca-key.pem" in block)

    def trust(text: str) -> None:
        (cluster.directory / "cacert.new").write_text(text)
        (cluster.directory / "cacert.new").replace(cluster.local["cacert"])  # the load reads it meanwhile
        for host in cluster.hosts:
            host.write(cluster.ca_path, text)

    with cluster.load():
        subprocess.run(["sh", "-ec", create], cwd=cluster.directory, check=True, capture_output=True)
        old, new = cluster.local["cacert"].read_text(), (cluster.directory / "new-ca.pem").read_text()
        cluster.balsadm("certs", "renew", "--csr", f"{cluster.directory}/requests")
        subprocess.run(["sh", "-ec", sign], cwd=cluster.directory, check=True, capture_output=True)
        install = ("certs", "install", f"{cluster.directory}/requests", "--yes")
        assert "cert-untrusted" in finding_ids(cluster.balsadm(*install, code=3))
        trust(old + new)
        if cluster.server != "balsad":
            assert "ca-not-loaded" in finding_ids(cluster.balsadm(*install, code=3))
            cluster.balsadm("restart", "--yes")
        cluster.kill_at_each_step(*install[:-1])
        trust(new)
        cluster.balsadm("restart", "--yes")
    listed = cluster.balsadm("certs")
    assert listed["findings"] == []
    assert {entry["issuer"] for entry in listed["result"]["certificates"]} == {"CN=etcd-ca-2"}


if __name__ == "__main__":
    sys.exit(run_scenarios(globals()))
