"""Members in containers: the host path of their data, and their stop and start commands."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from balsad.balsadm.hosts.containers import containers_in
from balsad.balsadm.hosts.servers import EtcdServer, find_all

ID = "6f7aaad9a1c1" + "0" * 52
FLAGS = ["--name=m1", "--data-dir=/etcd-data/here", "--initial-advertise-peer-urls=http://10.0.0.31:2380"]
ETCD: dict[str, Any] = {  # as `podman inspect` has it
    "id": ID,
    "name": "etcd-1",
    "path": "/usr/local/bin/etcd",
    "args": FLAGS,
    "mounts": [{"Type": "bind", "Source": "/data/etcd", "Destination": "/etcd-data"}],
    "folder": "/",
    "user": "",
    "labels": None,
    "is_temporary": False,
    "status": "running",
    "code": 0,
    "env": [""],
}
BITNAMI = ETCD | {  # as `docker inspect` has it
    "name": "/etcd",
    "path": "/opt/bitnami/scripts/etcd/entrypoint.sh",
    "args": ["/opt/bitnami/scripts/etcd/run.sh"],
    "mounts": [{"Type": "volume", "Source": "/var/lib/docker/volumes/v/_data", "Destination": "/bitnami/etcd"}],
    "user": "1001",
    "env": ["ETCD_NAME=m1", "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://etcd:2380", ""],
}


def found(root: Path, *containers: dict[str, Any], runtime: str = "podman") -> list[EtcdServer]:
    output = "\n".join([runtime, *map(json.dumps, containers), ""])
    return find_all(str(root), containers=containers_in(output))


def run(root: Path, *words: str) -> None:
    """A process of that container."""
    process = root / "proc" / "4711"
    process.mkdir(parents=True)
    (process / "cmdline").write_bytes("\0".join(words).encode() + b"\0")
    (process / "cgroup").write_text(f"0::/machine.slice/libpod-{ID}.scope/container\n")


def test_a_container_is_stopped_by_its_runtime_and_its_data_dir_is_a_host_path(tmp_path: Path) -> None:
    run(tmp_path, "etcd", *FLAGS)

    running, stopped = found(tmp_path, ETCD)

    assert (running.pid, stopped.pid, stopped.source) == ("4711", "", "container etcd-1")
    for server in (running, stopped):
        assert (server.data_dir, server.stop, server.start) == (
            "/data/etcd/here",
            "podman stop etcd-1",
            "podman start etcd-1",
        )


def test_a_container_started_by_a_script_is_identified_by_its_environment(tmp_path: Path) -> None:
    ended = BITNAMI | {"status": "exited"}
    (server,) = found(tmp_path, ended, runtime="docker")

    assert (server.name, server.data_dir) == ("m1", "/var/lib/docker/volumes/v/_data/data")
    assert (server.stop, server.user, server.is_stopped) == ("docker stop etcd", "1001:0", True)
    (failed,) = found(tmp_path, ended | {"code": 137}, runtime="docker")
    assert not failed.is_stopped


@pytest.mark.parametrize(
    "other",
    [
        {"mounts": []},  # its data ends with it
        {"labels": {"io.kubernetes.pod.name": "etcd-node1"}},  # kubelet starts it again
        {"labels": {"com.docker.swarm.service.name": "etcd"}},
        {"path": "/usr/bin/postgres", "args": []},
    ],
)
def test_an_unsupported_container_is_skipped(other: dict[str, Any], tmp_path: Path) -> None:
    assert found(tmp_path, ETCD | other) == []


def test_a_container_that_is_removed_on_stop_has_no_command(tmp_path: Path) -> None:
    (server,) = found(tmp_path, ETCD | {"is_temporary": True})

    assert (server.data_dir, server.stop, server.unit) == ("/data/etcd/here", "", "")


@pytest.mark.parametrize(
    "start",
    [
        "/usr/bin/docker run --rm --name etcd-1 etcd:v3 /usr/local/bin/etcd",
        "/usr/bin/docker run --name=%N -v /data/etcd:/etcd-data etcd:v3 /usr/local/bin/etcd",
        "/usr/bin/podman start -a etcd-1",
    ],
)
def test_a_unit_that_runs_the_container_would_start_it_again(start: str, tmp_path: Path) -> None:
    units = tmp_path / "etc" / "systemd" / "system"
    units.mkdir(parents=True)
    (units / "etcd-1.service").write_text(f"[Service]\nRestart=always\nExecStart={start}\n")
    (units / "other.service").write_text("[Service]\nExecStart=/usr/bin/docker run --name etcd-11 e /bin/etcd\n")

    (container,) = [server for server in found(tmp_path, ETCD) if server.container]

    assert (container.unit, container.stop, container.data_dir) == ("etcd-1.service", "", "/data/etcd/here")
    (noted,) = found(tmp_path / "none", ETCD | {"labels": {"PODMAN_SYSTEMD_UNIT": "quadlet.service"}})
    assert (noted.unit, noted.stop) == ("quadlet.service", "")


def test_the_unit_label_of_podman_compose_is_not_taken_for_a_unit(tmp_path: Path) -> None:
    (server,) = found(tmp_path, ETCD | {"labels": {"PODMAN_SYSTEMD_UNIT": "podman-compose@etcd.service"}})

    assert (server.unit, server.stop) == ("", "podman stop etcd-1")
