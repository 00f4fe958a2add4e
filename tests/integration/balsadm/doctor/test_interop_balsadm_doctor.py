"""`balsadm doctor` on real members: no findings on a healthy cluster, and findings for injected faults."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from balsad.errors import NoSpaceError, RequestError
from tests.integration.server.core.test_interop_corruption import tamper
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.certificate_kinds import authority, issue
from tests.kit.clusters.clusters import cluster
from tests.kit.fakes.clock_skew import wrong_clock
from tests.kit.hosts.recover_hosts import KINDS, Hosts, operated
from tests.kit.processes.servers import HeldPort, Ports, balsad, newest, start
from tests.kit.processes.variants import soak
from tests.kit.real import real_etcdctl
from tests.kit.waiting import wait_for_success, wait_until

pytestmark = pytest.mark.real


def machine(directory: Path) -> Path:
    """The root of a machine with nothing on it."""
    root = directory / "machine"
    (root / "etc").mkdir(parents=True)
    return root


def found(root: Path, *ids: str) -> dict[str, dict[str, str]]:
    """Run `doctor` and return its findings by ID."""
    result = balsadm("doctor", *ids, f"--root={root}", "-w=json")
    whole = result.json
    has_problem = any(finding["severity"] != "info" for finding in whole["findings"])
    assert result.code == int(bool(has_problem or (ids and whole["result"]["not_checked"]))), result.error
    assert all(finding["remedy"] for finding in whole["findings"]), whole["findings"]
    return {finding["id"]: finding for finding in whole["findings"]}


def wait_found(root: Path, id: str) -> dict[str, str]:
    return wait_until(lambda: found(root, id).get(id), f"doctor reports {id}", interval_s=0.2)


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_only_the_injected_faults_are_reported(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = machine(tmp_path)
    with operated(tmp_path, kind, monkeypatch, "--quota-backend-bytes=4000000") as cluster:
        cluster.put("key", "honest")
        assert found(root).keys() == {"no-backup"}
        assert balsadm("backup", "run").code == 0
        assert found(root) == {}, cluster.logs()

        (root / "etc" / "crontab").write_text("* 0 * * * root etcdctl snapshot save /backup/etcd.db\n")
        assert found(root).keys() == {"cron-every-minute"}
        (root / "etc" / "crontab").unlink()

        with pytest.raises(NoSpaceError):
            for number in range(200):
                cluster.put(f"k{number % 5}", "x" * 100_000)
        assert found(root).keys() == {"alarm-space"}

        change_data(cluster)
        assert wait_found(root, "hash-differs")["about"] == "m3"

        cluster[2].kill()
        cluster.leader(cluster[0], cluster[1])  # during an election, all members are reported
        down = wait_found(root, "member-down")
        assert (down["about"], down["remedy"]) == ("m3", "balsadm recover")
        cluster[1].kill()
        assert wait_found(root, "no-leader")["remedy"] == "balsadm recover"


def change_data(cluster: Hosts) -> None:
    """Stop the third member and change its file, as a broken disk might."""
    cluster[2].kill()
    tamper(cluster[2].data_dir)
    cluster[2].start()
    wait_for_success(
        lambda: cluster.loop.run(cluster.client(cluster[2]).kv.get("key", timeout=2)), RequestError, cluster.logs
    )


@pytest.mark.long
def test_an_endpoint_of_another_cluster_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = machine(tmp_path)
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
    with (
        operated(tmp_path / "a", "3.7", monkeypatch) as first,
        operated(tmp_path / "b", "3.7", monkeypatch) as second,
    ):
        urls = [first[0].client_url, second[0].client_url]
        config = tmp_path / "both.toml"
        config.write_text(f"[clusters.prod]\nendpoints = {json.dumps(urls)}\n")
        monkeypatch.setenv("BALSAD_CONFIG", str(config))

        mismatch = found(root, "cluster-mismatch")["cluster-mismatch"]

        assert mismatch["about"] in urls
        assert mismatch["remedy"].startswith("endpoints = ") and mismatch["about"] not in mismatch["remedy"]
        assert balsadm("cluster", "add", "both", "--endpoints", ",".join(urls)).code == 3


def openssl(directory: Path, command: str) -> None:
    """Run a remedy as it was printed."""
    subprocess.run(["sh", "-ec", command], cwd=directory, check=True, capture_output=True)


@pytest.mark.long
@pytest.mark.parametrize("program", ["balsad", *soak("3.7")])
def test_certificate_problems_are_found_and_their_remedies_fix_them(
    program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One expires soon and one lacks the address: clients cannot connect, and `doctor` says why."""
    root = machine(tmp_path)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    signer = authority("authority", days=(-1, 1000))
    files = {"ca.pem": signer.pem, "ca-key.pem": signer.key_pem}
    for name, names, days in (("soon", ["127.0.0.1"], 12), ("elsewhere", ["10.0.0.31"], 100)):
        issued = issue("etcd", signer, names=names, days=(-1, days))
        files |= {f"{name}.pem": issued.pem, f"{name}-key.pem": issued.key_pem}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)

    def ask(name: str, *wanted: str) -> dict[str, dict[str, str]]:
        """The findings for a member with this certificate, once it is serving."""
        ports = Ports()
        url = f"https://127.0.0.1:{ports.client_port.number}"
        flags = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        flags += [f"--cert-file={tmp_path}/{name}.pem", f"--key-file={tmp_path}/{name}-key.pem"]
        kind = balsad() if program == "balsad" else newest(program)
        with start(kind, tmp_path / f"{name}.etcd", *flags, like=ports, healthy=False) as member:

            def complete_findings() -> Any:
                checks = ("cert-expiry", "cert-names")
                result = balsadm(
                    f"--endpoints={url}", f"--cacert={tmp_path}/ca.pem", "doctor", *checks, f"--root={root}", "-w=json"
                )
                findings = {finding["id"]: finding for finding in result.json["findings"]}
                is_complete = findings.keys() == set(wanted) and not any(
                    unread["source"] == "certificates" for unread in result.json["result"]["unread"]
                )
                return [findings] if is_complete else None

            return wait_until(complete_findings, member.logs, interval_s=0.2)[0]

    soon = ask("soon", "cert-expiry")
    elsewhere = ask("elsewhere", "cert-names", "unreachable")

    assert soon["cert-expiry"]["remedy"].endswith(" certs renew")
    shutil.copyfile(tmp_path / "elsewhere-key.pem", tmp_path / "etcd-key.pem")
    openssl(tmp_path, elsewhere["cert-names"]["otherwise"])
    (tmp_path / "etcd-key.pem").rename(tmp_path / "mended-key.pem")
    (tmp_path / "new.pem").rename(tmp_path / "mended.pem")
    ask("mended")


@pytest.mark.long
def test_the_local_machine_and_a_learner_are_checked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The local member is found by its process; a directory stands in for the machine."""
    root = machine(tmp_path)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    with cluster(tmp_path, {"m1": balsad(), "m2": balsad()}) as members:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", members.seat("m1").client_url)
        here, other = members.seats
        flags = [
            "--data-dir=/data/etcd",
            f"--advertise-client-urls={here.client_url}",
            f"--initial-cluster=m1={here.peer_url},etcd-m2={other.peer_url.replace('http:', 'https:')}",
        ]
        process = root / "proc" / "17"
        process.mkdir(parents=True)
        (process / "cmdline").write_text("\0".join(["/usr/bin/etcd", *flags, ""]))
        for name in ("etcd", "etcd.20200101-0000"):
            (root / "data" / name / "member").mkdir(parents=True)
        members.add("m3", balsad(), learner=True)

        learner = wait_found(root, "learner-stuck")
        findings = found(root)

        assert findings.keys() == {"learner-stuck", "name-mismatch", "url-scheme", "stale-dirs"}
        assert learner["remedy"].endswith(f" etcdctl member promote {members.id_of('m3')}")
        assert f"m2={other.peer_url}" in findings["name-mismatch"]["remedy"]
        assert findings["stale-dirs"]["remedy"] == f"rm -r {root}/data/etcd.20200101-0000"

        # The shell into which the command is pasted may point at another cluster.
        other_cluster = HeldPort()
        environ = {"PATH": os.path.dirname(real_etcdctl()), "ETCDCTL_ENDPOINTS": f"127.0.0.1:{other_cluster.number}"}
        wait_until(lambda: subprocess.run(["/bin/sh", "-c", learner["remedy"]], env=environ).returncode == 0)
        wait_until(lambda: not found(root, "learner-stuck"))


@pytest.mark.long
def test_wrong_urls_are_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    root = machine(tmp_path)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    etcd, closed = newest("3.5"), HeldPort()
    with cluster(tmp_path, dict.fromkeys(("m1", "m2", "m3"), etcd)) as members:
        shared = members.seat("m1").client_url
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", shared)
        assert found(root, "peer-url", "client-url-shared") == {}

        update = ("member", "update", members.id_of("m2"), "--peer-urls")
        members.ctl(*update, f"http://127.0.0.1:{closed.number}")
        assert wait_found(root, "peer-url")["about"] == "m2"
        members.ctl(*update, members.seat("m2").peer_url)

        members.members["m3"].stop()
        members.start("m3", etcd, f"--advertise-client-urls={shared}")
        assert wait_found(root, "client-url-shared")["about"] == shared


def status_findings() -> dict[str, Any]:
    return {finding["id"]: finding for finding in balsadm("status", "-w=json").json["findings"]}


def test_status_sees_an_exceeded_quota_before_3_6(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    with start(newest("3.5"), tmp_path / "data", "--quota-backend-bytes=4096") as member:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", member.client_url)

        full = wait_until(lambda: status_findings().get("space-forecast"), member.logs)

        assert (full["severity"], full["facts"]["state"]) == ("error", "full")


@pytest.mark.long
def test_status_does_not_advise_starting_a_member_without_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with operated(tmp_path, "3.5", monkeypatch) as members:
        members[2].kill()
        shutil.rmtree(members[2].data_dir)

        wait_until(lambda: status_findings().get("member-down", {}).get("remedy") == "balsadm recover member m3")


@pytest.mark.long
def test_clock_skew_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd and balsad both send their time with each HTTP response."""
    root = machine(tmp_path)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    programs = {"m1": balsad(), "m2": newest("3.7"), "m3": balsad()}
    with cluster(tmp_path, programs) as members:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", members.seat("m1").client_url)
        members.until("all are well", lambda: odd_clocks(root) == [])
        for name in ("m2", "m3"):
            with wrong_clock(members.seat(name).client.number, ahead_s=-60) as url:
                members.members[name].stop()
                members.start(name, programs[name], f"--advertise-client-urls={url}")
                # Of two clocks nobody knows which one is right: all three have to answer.
                members.until(f"{name} is found", lambda name=name: odd_clocks(root) == [name])
                members.members[name].stop()
                members.start(name, programs[name])
                members.until("all are well again", lambda: odd_clocks(root) == [])


def odd_clocks(root: Path) -> list[str]:
    """The subjects of the clock and member-down findings. Asserts that no check was skipped."""
    report = balsadm("doctor", "clock-differs", "member-down", f"--root={root}", "-w=json").json
    assert not report["result"]["unread"], report
    return [finding["about"] for finding in report["findings"]]


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
def test_a_leader_without_a_quorum_does_not_count_as_leader(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It takes itself for the leader for a second or two longer."""
    with operated(tmp_path, kind, monkeypatch) as cluster:
        leader = cluster.leader()
        for host in cluster.hosts:
            if host is not leader:
                host.kill()

        status = balsadm("status", "-w", "json")

        assert (status.code, status.json["result"]["leader"]) == (1, ""), status.out + status.error
        assert "no-leader" in [finding["id"] for finding in status.json["findings"]]


@pytest.mark.soak
@pytest.mark.parametrize("kind", ["balsad", "3.5", "3.7"])
def test_authentication_fails_without_a_quorum(kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Members reveal nothing without authentication: report that, not a missing user name."""
    with operated(tmp_path, kind, monkeypatch) as cluster:

        async def enable() -> None:
            client = cluster.client()
            await client.auth.user_add("root", "secret")
            await client.auth.user_grant_role("root", "root")
            await client.auth.enable()
            await client.close()

        leader = cluster.leader()
        cluster.loop.run(enable())
        for host in cluster.hosts:
            if host is not leader:
                host.kill()

        status = balsadm("status", "--user=root:secret", "-w", "json")

        assert (status.code, status.json["findings"][-1]["id"]) == (1, "no-login"), status.out + status.error
