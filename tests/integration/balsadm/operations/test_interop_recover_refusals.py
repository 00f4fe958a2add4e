"""Cases that `balsadm recover` and `restore` refuse regardless of flags, with exit code 3 and no changes."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.certificate_kinds import authority, issue
from tests.kit.hosts.recover_hosts import Hosts, operated
from tests.kit.processes.servers import Ports, balsad, newest, start
from tests.kit.waiting import wait_until


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hosts]:
    """A single member, which is enough to test refusals."""
    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        cluster.put("key", "value")
        # A member that is killed at once may not have its name in its db file yet: balsadm must have recorded it.
        members_file = cluster.config.with_suffix(".members.json")
        wait_until(
            lambda: members_file.exists() or (balsadm("status") and members_file.exists()), "status records the members"
        )
        yield cluster


def refused(cluster: Hosts, *args: object) -> str:
    """Assert that a command is refused without touching the data dir or starting a repair. Return its error."""
    result = balsadm(*args, "--yes")
    assert result.code == 3, f"{args}: {result.code}\n{result.out}{result.error}"
    assert [path.name for path in cluster[0].data_dir.iterdir()] == ["member"]
    assert not list(cluster.state.glob("repairs/*/"))
    return result.error


def test_recovery_of_a_serving_cluster_is_refused(cluster: Hosts) -> None:
    assert "has a quorum" in refused(cluster, "recover", "quorum")
    assert "the only member" in refused(cluster, "recover", "member", "m1")
    cluster.wait()


@pytest.mark.long
@pytest.mark.parametrize("repair", ["quorum", "data"])
def test_latest_is_refused_once_a_recovery_has_saved_newer_writes(cluster: Hosts, repair: str) -> None:
    def restore_after_recovery():
        cluster[0].stop()
        recovered = balsadm("recover", repair, "--yes")
        assert recovered.code == 0, recovered.error
        return balsadm("restore", "latest", "--dry-run")

    assert balsadm("backup", "run", "--no-restore-test").code == 0
    assert restore_after_recovery().code == 0
    cluster.put("newer", "value")
    result = restore_after_recovery()

    assert result.code == 3
    assert "has no full backup" in result.error


def test_a_responding_member_is_not_treated_as_lost(cluster: Hosts) -> None:
    """It may be the only one with the last writes."""
    assert "m1 is not gone" in refused(cluster, "recover", "reset", "--gone", "m1")


@pytest.mark.long
def test_etcd_that_has_started_without_its_log_is_not_healthy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It serves reads, and skips each new entry. balsad refuses such a start."""
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        for number in range(100):
            cluster.put("key", str(number))
        cluster[0].stop()
        shutil.rmtree(cluster[0].data_dir / "member/wal")
        cluster[0].start()
        cluster.leader()
        result = balsadm("recover", "--yes", "-w", "json")

    assert (result.code, result.json["result"]["situation"]) == (3, "skips-writes")


def test_a_member_that_only_needs_starting_is_reported(cluster: Hosts) -> None:
    cluster[0].kill()
    result = balsadm("recover", "quorum", "--dry-run")

    assert result.code == 0, result.error
    assert "majority still has its logs: m1." in result.out


@pytest.mark.long
def test_a_host_under_another_repair_is_refused(cluster: Hosts) -> None:
    """From another machine: the lock is on the host, and this machine knows of no repair."""
    cluster[0].kill()
    lock = cluster[0].data_dir / "repair.lock"
    lock.symlink_to("alice@ops1 2026-12-18 15:12:00 UTC")

    second = balsadm("recover", "quorum", "--yes")

    assert (second.code, "alice@ops1 has been repairing m1 since 2026-12-18" in second.error) == (3, True)
    assert not list(cluster.state.glob("repairs/*/"))
    lock.unlink()
    done = balsadm("recover", "quorum", "--yes")
    assert (done.code, lock.is_symlink()) == (0, False), done.error + cluster.logs()


@pytest.mark.soak
def test_a_cluster_with_auth_enabled_requires_credentials(cluster: Hosts, tmp_path: Path) -> None:
    """A cluster whose health cannot be checked without credentials is not rebuilt."""

    async def enable() -> None:
        client = cluster.client()
        await client.auth.user_add("root", "secret")
        await client.auth.user_grant_role("root", "root")
        await client.auth.enable()
        await client.close()

    cluster.loop.run(enable())
    anonymous = balsadm("recover", "quorum", "--yes")
    root = "--user", "root", "--password", "secret"

    assert (anonymous.code, "--user" in anonymous.error) == (2, True), anonymous.error
    assert "has a quorum" in refused(cluster, "recover", "quorum", *root)
    cluster[0].kill()
    done = balsadm("recover", "quorum", "--yes", *root)
    assert done.code == 0, done.error + cluster.logs()


def test_a_cluster_other_than_the_selected_one_is_refused(cluster: Hosts) -> None:
    text = cluster.config.read_text()
    cluster.config.write_text(text.replace("[clusters.prod]\n", '[clusters.prod]\nid = "abc123"\n'))
    snapshot = cluster[0].data_dir / "member" / "snap" / "db"

    assert "abc123" in refused(cluster, "recover", "member", "m1")
    assert "abc123" in refused(cluster, "recover", "space")
    assert "abc123" in refused(cluster, "restore", snapshot)
    cluster[0].stop()  # This commits the member's name to its db file; the recorded members have another cluster ID.
    assert "abc123" in refused(cluster, "recover", "quorum")


def test_an_unrestorable_backup_is_refused(cluster: Hosts, tmp_path: Path) -> None:
    """It is restored before anything is stopped."""
    saved = tmp_path / "saved.db"
    assert balsadm("recover", "space", "--yes").code == 0
    (journal,) = cluster.state.glob("repairs/*/")
    data = bytearray((journal / "before.db").read_bytes())
    data[len(data) // 2] ^= 1
    saved.write_bytes(data)
    journal.rename(tmp_path / "done")

    assert str(saved) in refused(cluster, "restore", saved)
    cluster.wait()


@pytest.mark.soak
def test_a_second_repair_is_refused_until_the_first_has_ended(cluster: Hosts) -> None:
    """A failed step exits with code 4; `recover resume` continues from there."""
    host = cluster[0]
    host.kill()
    script = host.script.read_text()
    host.script.write_text("echo no such unit >&2; exit 1")

    broken = balsadm("recover", "quorum", "--yes")
    second = balsadm("recover", "reset", "--yes")
    again = balsadm("recover", "resume")
    host.script.write_text(script)
    resumed = balsadm("recover", "resume", "-w", "json")
    nothing = balsadm("recover", "resume")

    assert (broken.code, second.code, again.code, resumed.code, nothing.code) == (4, 3, 4, 0, 0), resumed.error
    assert "no such unit" in broken.error and "recover resume" in broken.error
    assert "recover resume" in second.error
    assert resumed.json["result"]["members"] == ["m1"]
    cluster.wait()


@pytest.mark.soak
def test_a_misspelled_argument_is_a_usage_error(cluster: Hosts, tmp_path: Path) -> None:
    cluster[0].kill()

    for flags in (
        ("--only", "m7"),
        ("--gone", "m7"),
        ("--print", tmp_path / "out"),
        ("--members", "m1"),
        ("--from", "m7"),
    ):
        result = balsadm("recover", "quorum", "--yes", *flags)
        assert result.code == 2, f"{flags}: {result.error}"


@pytest.mark.parametrize("program", ["balsad", "3.5"])
def test_data_is_not_replaced_if_a_certificate_has_expired(
    program: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Members with expired certificates wait for each other forever, and serve no clients."""
    signer = authority("authority", days=(-30, 1000))
    ended = issue("etcd", signer, names=["127.0.0.1"], days=(-20, -10))
    for name, data in (("ca", signer.pem), ("etcd", ended.pem), ("etcd-key", ended.key_pem)):
        (tmp_path / f"{name}.pem").write_bytes(data)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    ports, other = Ports(), Ports()
    client, peer, missing = (
        f"https://127.0.0.1:{port.number}" for port in (ports.client_port, ports.peer_port, other.peer_port)
    )
    flags = ["--name=m1", f"--initial-cluster=m1={peer},m2={missing}"]
    flags += [f"--listen-client-urls={client}", f"--advertise-client-urls={client}"]
    flags += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
    for kind in ("", "peer-"):
        flags += [f"--{kind}cert-file={tmp_path}/etcd.pem", f"--{kind}key-file={tmp_path}/etcd-key.pem"]
        flags += [f"--{kind}trusted-ca-file={tmp_path}/ca.pem"]
    known = [f"--endpoints={client}", f"--cacert={tmp_path}/ca.pem", f"--members=m1={peer},m2={missing}"]
    server = balsad() if program == "balsad" else newest(program)
    with start(server, tmp_path / "m1.etcd", *flags, like=ports, healthy=False) as member:

        def refusal() -> Any:
            result = balsadm(*known, "recover", "quorum", "--yes", "--dial-timeout=1s", "-w", "json")
            return result if result.json["findings"][-1]["id"] == "certificate-ended" else None

        result = wait_until(refusal, member.logs)

        assert result.code == 3
    assert not list((tmp_path / "state").glob("repairs/*/"))
