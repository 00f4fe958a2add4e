"""`balsadm` on running clusters: backups of every release are verified and restored, including a whole cluster."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from balsad.testing import Member as UnderTest
from tests.judges import judge
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.servers import HeldPort, Program, balsad, fetch, finish, start
from tests.kit.processes.variants import long_except
from tests.kit.waiting import wait_until
from tests.real import etcd_34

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
def test_omitted_v2_keys_are_reported(tmp_path: Path) -> None:
    with start(program("3.5"), tmp_path / "data", "--enable-v2") as member:
        assert fetch(f"{member.client_url}/v2/keys/old", "PUT", b"value=1")[0] == 201
        result = balsadm("-w", "json", "--endpoints", member.client_url, "backup", "run")

    assert result.code == 0
    assert (result.json["result"]["stores"], result.json["result"]["left_out"]) == (["v3"], ["v2"])
    assert "v2-keys" in [finding["id"] for finding in result.json["findings"]]


SERVE = """
import os, subprocess, sys
log = open(sys.argv[2], "ab")
process = subprocess.Popen(sys.argv[3:], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
open(sys.argv[1], "w").write(str(process.pid))
"""


class Trio:
    """Three members, each of which its host starts and stops by a command, as a unit would."""

    def __init__(self, server: Program, folder: Path) -> None:
        # A port is reserved only while it is referenced.
        self._ports = ports = [(HeldPort(), HeldPort()) for _ in range(3)]
        self.endpoints = [f"http://127.0.0.1:{client.number}" for client, _ in ports]
        peers = [f"http://127.0.0.1:{peer.number}" for _, peer in ports]
        self.names = ["m1", "m2", "m3"]
        cluster = ",".join(f"{name}={url}" for name, url in zip(self.names, peers, strict=True))
        self.hosts: dict[str, dict[str, str]] = {}
        for name, client, peer in zip(self.names, self.endpoints, peers, strict=True):
            pid, data = folder / f"{name}.pid", folder / name
            flags = [
                *(f"--name={name}", f"--data-dir={data}", f"--listen-client-urls={client}"),
                *(f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"),
                *(f"--initial-advertise-peer-urls={peer}", f"--initial-cluster={cluster}"),
            ]
            serve = [sys.executable, "-c", SERVE, str(pid), str(folder / f"{name}.log"), *server.command, *flags]
            self.hosts[name] = {"data-dir": str(data), "start": shlex.join(serve), "stop": f"kill -9 $(cat {pid})"}

    def run(self, name: str, what: str) -> None:
        subprocess.run(["sh", "-c", self.hosts[name][what]], check=True)

    def wait(self) -> None:
        wait_until(
            lambda: balsadm("--endpoints", self.endpoints[0], "-w", "json", "status").code == 0,
            "the cluster is healthy",
            interval_s=0.1,
        )


@pytest.mark.real
@pytest.mark.parametrize("release", ["3.5", "balsad"])
@pytest.mark.long
def test_the_printed_scripts_restore_a_whole_cluster(release: str, tmp_path: Path) -> None:
    trio = Trio(program(release), tmp_path)
    try:
        for name in trio.names:
            trio.run(name, "start")
        trio.wait()
        ask("cluster", "add", "prod", "--endpoints", trio.endpoints[0])
        with open(tmp_path / "clusters.toml", "a") as file:
            for name, host in trio.hosts.items():
                file.write(f"\n[clusters.prod.hosts.{name}]\n")
                file.writelines(f"{key} = '''{value}'''\n" for key, value in host.items())
        put(trio, "before", "1")
        revision = ask("backup", "run")["revision"]
        put(trio, "after", "1")

        ask("restore", "latest", "--print", tmp_path / "hosts")
        for step in ("stop", "start"):
            for name in trio.names:
                status, output = finish("sh", str(tmp_path / "hosts" / f"{name}.sh"), step)
                assert status == 0, output
        trio.wait()

        state = ask("--endpoints", trio.endpoints[1], "status")
        assert state["revision"] >= revision + 1_000_000_000
        assert [member["name"] for member in sorted(state["members"], key=lambda listed: listed["name"])] == trio.names
        assert len(list((tmp_path / "m1").glob("member.*"))) == 1, "the old data is kept"
        # The endpoints now serve another cluster ID: restoring is refused until the cluster file records it.
        refused = balsadm("-w", "json", "restore", "latest", "--prefix", "", "--yes")
        assert (refused.code, refused.json["findings"][0]["id"]) == (3, "other-cluster")
        facts = refused.json["findings"][0]["facts"]
        path = tmp_path / "clusters.toml"
        path.write_text(path.read_text().replace(facts["noted"], facts["found"]))
        compared = ask("restore", "latest", "--prefix", "", "--yes")
        assert (compared["missing"], compared["changed"], compared["added"]) == (0, 0, 0)
    finally:
        for name in trio.names:
            subprocess.run(["sh", "-c", trio.hosts[name]["stop"]], stderr=subprocess.DEVNULL, check=False)


def put(trio: Trio, key: str, value: str) -> None:
    from balsad.client import Client
    from balsad.client.loops import SmallLoop

    loop = SmallLoop()
    client = Client(trio.endpoints, loop=loop)
    loop.run(client.kv.put(key, value, timeout=30))
    loop.run(client.close())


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
