"""`balsadm` on running clusters: backups of every release are verified and restored, including a whole cluster."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from balsad.balsadm.history.opening.v2_keys import read_v2
from balsad.testing import Member as UnderTest
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.v2_kit import hide_files
from tests.kit.clusters.settling import wait_until_settled
from tests.kit.hosts.recover_hosts import operated
from tests.kit.judges import judge
from tests.kit.processes.servers import HeldPort, Program, balsad, fetch, finish, start
from tests.kit.processes.variants import long_except, soak
from tests.kit.real import etcd_34

RELEASES = ("3.4", "3.5", "3.6", "3.7", "balsad")


def program(release: str) -> Program:
    if release == "balsad":
        return balsad()
    return Program(f"etcd {release}", (etcd_34() if release == "3.4" else judge(release),))


@pytest.fixture(autouse=True)
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def ask(*args: object) -> Any:
    """Run a command that must succeed, and return its JSON result."""
    result = balsadm("-w", "json", *args)
    assert result.code == 0, result.error + result.out
    return result.json["result"]


@pytest.mark.real
@pytest.mark.parametrize("release", long_except("balsad", RELEASES))
def test_a_backup_of_each_release_is_verified_and_restores(release: str, tmp_path: Path) -> None:
    server = program(release)
    with start(server, tmp_path / "data") as member:
        for number in range(20):
            member.etcdctl("put", f"/registry/pods/{number}", f"value {number}")
        member.etcdctl("del", "/registry/pods/3")
        member.etcdctl("compact", "9")
        ask("cluster", "add", "prod", "--endpoints", member.client_url)
        backup = ask("backup", "run")
        assert (backup["proven"], backup["keys"], backup["stores"]) == (True, 19, ["v3"])
        verified = ask("backup", "verify", "--read-all")
        assert verified["keys"] == 19
    ask("restore", "latest", "--to-dir", tmp_path / "restored", "--members", f"default={member.peer_url}")
    with start(server, tmp_path / "restored", like=member) as restored:
        assert restored.etcdctl("get", "/registry/pods/7", "--print-value-only") == "value 7\n"
        assert restored.etcdctl("get", "/registry/pods/3") == ""


@pytest.mark.real
def test_a_backup_that_may_not_read_the_v2_keys_is_not_complete(tmp_path: Path) -> None:
    with start(program("3.5"), tmp_path / "data", "--enable-v2") as member:
        assert fetch(f"{member.client_url}/v2/keys/old", "PUT", b"value=1")[0] == 201
        for path, body in (
            ("roles/guest", b'{"role": "guest"}'),
            ("users/root", b'{"user": "root", "password": "secret"}'),
            ("enable", b""),
        ):
            assert fetch(f"{member.client_url}/v2/auth/{path}", "PUT", body)[0] in (200, 201)
        hide_files(tmp_path, member.client_url)
        result = balsadm("-w", "json", "backup", "run")
        logged_in = balsadm("-w", "json", "--user=root:secret", "backup", "run")

    assert (result.code, logged_in.json["result"]["stores"]) == (1, ["v3", "v2"])
    assert (result.json["result"]["stores"], result.json["result"]["left_out"]) == (["v3"], ["v2"])
    assert logged_in.json["result"]["v2_lacks"] == ["hidden-keys", "users"]
    assert "v2-listed" in [finding["id"] for finding in logged_in.json["findings"]]
    assert "v2-unread" in [finding["id"] for finding in result.json["findings"]]


@pytest.mark.real
def test_a_cluster_that_has_lost_its_v2_keys_does_not_displace_their_backup(tmp_path: Path) -> None:
    with start(program("3.5"), tmp_path / "data", "--enable-v2") as member:
        for key in "abc":
            assert fetch(f"{member.client_url}/v2/keys/{key}", "PUT", b"value=1")[0] == 201
        ask("cluster", "add", "prod", "--endpoints", member.client_url)
        good = ask("backup", "run")["name"]
        ask("status")
    with start(program("3.5"), tmp_path / "empty", "--enable-v2", like=member) as emptied:
        for _ in range(20):  # its raft log overtakes the lost one
            emptied.etcdctl("alarm", "list")
        assert balsadm("status").code == 1
        ask("backup", "run", "--keep-daily", "1")
        assert balsadm("status").code == 1
        assert ask("restore", "latest", "--to-dir", tmp_path / "restored")["backup"] == good

        assert fetch(f"{emptied.client_url}/v2/keys/new", "PUT", b"value=1")[0] == 201
        ask("backup", "run", "--keep-daily", "1")
        refused = balsadm("-w", "json", "restore", "latest", "--to-dir", tmp_path / "ambiguous")
        assert (refused.code, refused.json["findings"][0]["id"]) == (3, "timeline-reset")


@pytest.mark.real
def test_the_printed_data_has_no_v2_keys_for_a_release_that_does_not_start_with_them(tmp_path: Path) -> None:
    def printed_v2_keys(directory: Path) -> dict[bytes, bytes]:
        ask("restore", backup, "--print", directory)
        (archive,) = directory.glob("*.tar.gz")
        (directory / "member").mkdir()
        subprocess.run(["tar", "-xf", archive, "-C", directory / "member"], check=True)
        return read_v2(str(directory)).client_values()

    with start(program("3.5"), tmp_path / "data", "--enable-v2") as member:
        assert fetch(f"{member.client_url}/v2/keys/a", "PUT", b"value=1")[0] == 201
        ask("cluster", "add", "prod", "--endpoints", member.client_url)
        backup = ask("backup", "run")["name"]
        assert fetch(f"{member.client_url}/v2/keys/a", "DELETE")[0] == 200
        ask("backup", "run", "--keep-daily", "1")  # it retains the last backup with v2 keys
        assert printed_v2_keys(tmp_path / "same") == {b"/a": b"1"}
    with start(program("3.6"), tmp_path / "newer", like=member):
        assert printed_v2_keys(tmp_path / "later") == {}


@pytest.mark.real
@pytest.mark.parametrize("release", ["3.5", *soak("balsad")])
@pytest.mark.long
def test_the_printed_scripts_restore_a_whole_cluster(
    release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with operated(tmp_path, release, monkeypatch) as cluster:
        names = [host.name for host in cluster.hosts]
        cluster.note_id()
        cluster.put("before", "1")
        revision = ask("backup", "run")["revision"]
        cluster.put("after", "1")

        ask("restore", "latest", "--print", tmp_path / "hosts")
        for step in ("stop", "start"):
            for name in names:
                status, output = finish("sh", str(tmp_path / "hosts" / f"{name}.sh"), step)
                assert status == 0, output
        wait_until_settled([host.client_url for host in cluster.hosts], logs=cluster.logs)

        state = ask("--endpoints", cluster[1].client_url, "status")
        assert state["revision"] >= revision + 1_000_000_000
        assert [member["name"] for member in sorted(state["members"], key=lambda listed: listed["name"])] == names
        assert len(list((tmp_path / "m1").glob("member.*"))) == 1, "the old data is kept"
        # The endpoints now serve another cluster ID: restoring is refused until the cluster file records it.
        refused = balsadm("-w", "json", "restore", "latest", "--prefix", "", "--yes")
        assert (refused.code, refused.json["findings"][0]["id"]) == (3, "other-cluster")
        facts = refused.json["findings"][0]["facts"]
        path = tmp_path / "clusters.toml"
        path.write_text(path.read_text().replace(facts["noted"], facts["found"]))
        compared = ask("restore", "latest", "--prefix", "", "--yes")
        assert (compared["missing"], compared["changed"], compared["added"]) == (0, 0, 0)


def test_a_full_disk_gives_one_error_and_leaves_no_backup(tmp_path: Path) -> None:
    """The disk is a small one of memory, seen by the command alone."""
    (tmp_path / "small").mkdir()
    run = (
        f'mount -t tmpfs -o size=2m none {tmp_path}/small && "$@" backup run --target {tmp_path}/small; '
        f'echo "exit code $?"; "$@" -w json backup list --target {tmp_path}/small'
    )
    code = "import sys; sys.argv[0] = 'balsadm'; from balsad.balsadm.cli import main; main()"
    if finish("unshare", "-m", "mount", "-t", "tmpfs", "none", str(tmp_path / "small"))[0]:
        pytest.skip("may not mount anything here")
    with UnderTest() as etcd:
        for number in range(4):
            etcd.put(f"key {number}", os.urandom(1 << 20))
        command = ["unshare", "-m", "sh", "-c", run, "sh", sys.executable, "-c", code, "--endpoints", etcd.url]
        done = subprocess.run(command, capture_output=True, text=True)

    assert f"{tmp_path}/small is full: no space left on device" in done.stderr
    assert done.stderr.count("\n") == 1, done.stderr
    first, _, listed = done.stdout.partition("\n")
    assert (first, json.loads(listed)["result"]["backups"]) == ("exit code 1", [])


def test_unreachable_and_refusing_members_are_reported(tmp_path: Path) -> None:
    port = HeldPort()
    result = balsadm("--endpoints", f"http://127.0.0.1:{port.number}", "backup", "run")

    assert result.code == 1
    assert f"Cannot connect to http://127.0.0.1:{port.number}: connection refused" in result.error
    assert not list(tmp_path.glob("state/backups/*/2*"))


@pytest.mark.slow
def test_the_next_step_after_a_first_backup_names_the_selected_cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    with start(balsad(), tmp_path / "data") as member:
        assert balsadm("cluster", "add", "staging", "--endpoints", member.client_url).code == 0

        done = balsadm("-C", "staging", "backup", "run", "--target", tmp_path / "backups")

    assert "balsadm -C staging protect" in done.out, done.error
