"""Members in containers: the host path of their data, and their stop and start commands."""

from __future__ import annotations

import json
from typing import Any

import pytest

from balsad.balsadm.hosts.installed_program import require_program
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.supervisors.container import containers_in, describe_container
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.probe import Probe

ID = "6f7aaad9a1c1" + "0" * 52
FLAGS = ["--name=m1", "--data-dir=/etcd-data/here", "--initial-advertise-peer-urls=http://10.0.0.31:2380"]
ETCD: dict[str, Any] = {  # as `podman inspect` has it
    "id": ID,
    "name": "etcd-1",
    "path": "/usr/local/bin/etcd",
    "args": FLAGS,
    "mounts": [{"Type": "bind", "Source": "/data/etcd", "Destination": "/etcd-data"}],
    "directory": "/",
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


def found(container: dict[str, Any], *units: EtcdServer, runtime: str = "podman") -> list[EtcdServer]:
    listed = containers_in(f"{runtime}\n{json.dumps(container)}\n")
    return [server for item in listed if (server := describe_container(Probe(Machine("", "-")), item, units))]


def unit(name: str, command: str) -> EtcdServer:
    return describe_server(MemberSettings(arguments=tuple(command.split())), unit=name)


def test_a_container_is_stopped_by_its_runtime_and_its_data_dir_is_a_host_path() -> None:
    (server,) = found(ETCD)

    assert (server.data_dir, server.stop, server.start) == (
        "/data/etcd/here",
        "podman stop etcd-1",
        "podman start etcd-1",
    )


@pytest.mark.parametrize("exists_on_host", [True, False])
def test_the_program_of_a_container_without_an_image_is_not_sought_on_the_host(exists_on_host, tmp_path) -> None:
    program = tmp_path / "etcd"
    if exists_on_host:
        program.write_text("#!/bin/sh\nbalsad_script=\necho etcd Version: 3.4.23\n")
        program.chmod(0o755)
    (server,) = found(ETCD | {"path": str(program)})
    host = MemberHost(name="m1", peer_urls=server.peer_urls, ssh="", stop=server.stop, start=server.start)

    assert require_program(Installation(host=host, next_start=server)) is None


def test_a_container_started_by_a_script_is_identified_by_its_environment() -> None:
    ended = BITNAMI | {"status": "exited"}
    (server,) = found(ended, runtime="docker")

    assert (server.name, server.data_dir) == ("m1", "/var/lib/docker/volumes/v/_data/data")
    assert (server.stop, server.user, server.is_stopped) == ("docker stop etcd", "1001:0", True)
    (failed,) = found(ended | {"code": 137}, runtime="docker")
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
def test_an_unsupported_container_is_skipped(other: dict[str, Any]) -> None:
    assert found(ETCD | other) == []


def test_a_container_that_is_removed_on_stop_has_no_command() -> None:
    (server,) = found(ETCD | {"is_temporary": True})

    assert (server.data_dir, server.stop, server.unit) == ("/data/etcd/here", "", "")


@pytest.mark.parametrize(
    "start",
    [
        "/usr/bin/docker run --rm --name etcd-1 etcd:v3 /usr/local/bin/etcd",
        "/usr/bin/docker run --name=etcd-1 -v /data/etcd:/etcd-data etcd:v3 /usr/local/bin/etcd",
        "/usr/bin/podman start -a etcd-1",
    ],
)
def test_a_unit_that_runs_the_container_would_start_it_again(start: str) -> None:
    other = unit("other.service", "/usr/bin/docker run --name etcd-11 e /bin/etcd")

    (container,) = found(ETCD, other, unit("etcd-1.service", start))

    assert (container.unit, container.stop, container.data_dir) == ("etcd-1.service", "", "/data/etcd/here")
    (noted,) = found(ETCD | {"labels": {"PODMAN_SYSTEMD_UNIT": "quadlet.service"}})
    assert (noted.unit, noted.stop) == ("quadlet.service", "")


def test_the_unit_label_of_podman_compose_is_not_taken_for_a_unit() -> None:
    (server,) = found(ETCD | {"labels": {"PODMAN_SYSTEMD_UNIT": "podman-compose@etcd.service"}})

    assert (server.unit, server.stop) == ("", "podman stop etcd-1")
