"""Recovery of members in podman containers, without a systemd unit or any configuration for them."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.running_server import wait_for
from tests.kit.processes.servers import HeldPort
from tests.kit.real import real_etcd

pytestmark = [
    pytest.mark.soak,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root"),
    pytest.mark.skipif(not (shutil.which("podman") and shutil.which("runc")), reason="needs podman and runc"),
]
NAMES = ("m1", "m2", "m3")


def podman(*args: object) -> str:
    return subprocess.run(["podman", *map(str, args)], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def file_system(directory: Path) -> Path:
    """A root with etcd and its libraries."""
    etcd = real_etcd()
    needed = re.findall(r"/\S+", subprocess.run(["ldd", etcd], capture_output=True, text=True).stdout)
    for source, target in [(etcd, "/bin/etcd"), *((path, path) for path in needed)]:
        path = directory / target[1:]
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, path)
    return directory


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Three running members in containers, each with its data in a directory of the host."""
    storage, engine, config = (tmp_path / name for name in ("storage.conf", "containers.conf", "clusters.toml"))
    storage.write_text(f'[storage]\ndriver="vfs"\nrunroot="{tmp_path}/run"\ngraphroot="{tmp_path}/graph"\n')
    engine.write_text(
        '[engine]\nruntime="runc"\ncgroup_manager="cgroupfs"\nevents_logger="file"\n'
        '[containers]\nnetns="host"\ndefault_ulimits=["nofile=1024:1024","nproc=4096:4096"]\n'
    )
    monkeypatch.setenv("CONTAINERS_STORAGE_CONF", str(storage))
    monkeypatch.setenv("CONTAINERS_CONF", str(engine))
    monkeypatch.setenv("BALSAD_CONFIG", str(config))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    root = file_system(tmp_path / "root")
    ports = [(HeldPort(), HeldPort()) for _ in NAMES]
    clients, peers = ([f"http://127.0.0.1:{pair[at].number}" for pair in ports] for at in (0, 1))
    config.write_text(f"[clusters.prod]\nendpoints = {json.dumps(clients)}\n")
    initial = ",".join(f"{name}={url}" for name, url in zip(NAMES, peers, strict=True))
    try:
        for name, client, peer in zip(NAMES, clients, peers, strict=True):
            (tmp_path / "data" / name).mkdir(parents=True)
            flags = [f"--name={name}", "--data-dir=/etcd/data", f"--initial-cluster={initial}"]
            flags += [f"--{flag}-client-urls={client}" for flag in ("listen", "advertise")]
            flags += [f"--{flag}-peer-urls={peer}" for flag in ("listen", "initial-advertise")]
            volume = f"{tmp_path}/data/{name}:/etcd"
            podman("run", "-d", f"--name=etcd-{name}", "-v", volume, "--rootfs", root, "/bin/etcd", *flags)
        wait_for(lambda: balsadm("status").code == 0)
        yield tmp_path / "data"
    finally:
        podman("rm", "-af")
        for port in (held for pair in ports for held in pair):
            port.release()


def started() -> dict[str, str]:
    return {name: podman("inspect", "--format", "{{.State.StartedAt}}", f"etcd-{name}") for name in NAMES}


def test_a_member_and_then_the_majority_are_recovered(hosts: Path) -> None:
    before = started()
    podman("kill", "etcd-m2")
    shutil.rmtree(hosts / "m2" / "data" / "member" / "wal")

    replaced = balsadm("recover", "member", "m2", "--yes", "-w", "json")

    assert replaced.code == 0, replaced.error
    assert Path(replaced.json["result"]["aside"], "snap").is_dir()
    assert {name for name, at in started().items() if at != before[name]} == {"m2"}

    podman("kill", "etcd-m1", "etcd-m2")
    rebuilt = balsadm("recover", "quorum", "--yes")

    assert rebuilt.code == 0, rebuilt.error
    assert balsadm("status", "-w", "json").json["result"]["may_fail"] == 1


def test_a_printed_script_finds_the_container(hosts: Path, tmp_path: Path) -> None:
    before = started()
    podman("kill", "etcd-m2")
    shutil.rmtree(hosts / "m2" / "data")

    printed = balsadm("recover", "member", "m2", "--print", tmp_path / "carried", "--yes")
    assert printed.code == 0, printed.error
    for verb in ("stop", "start"):
        subprocess.run(["sh", tmp_path / "carried" / "m2.sh", verb], check=True)

    wait_for(lambda: balsadm("status", "-w", "json").json["result"]["may_fail"] == 1)
    assert {name for name, at in started().items() if at != before[name]} == {"m2"}
