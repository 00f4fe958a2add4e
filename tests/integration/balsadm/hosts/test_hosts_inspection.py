"""Detecting a member's setup on hosts that run several etcd instances."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import configured_host, supervisor_of
from balsad.balsadm.hosts.inspection import find_any_data, find_host, start_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.base.ports import HeldPort
from tests.kit.hosts.described import described_hosts
from tests.kit.programs.fake_etcd import running
from tests.unit.balsadm.hosts.test_hosts_containers import ETCD, ID

COMMANDS = {"stop": "true", "start": "true"}


def fake_ssh(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An `ssh` whose every host is this machine, with BusyBox alone, and OpenRC's services in `init.d`."""
    busybox = shutil.which("busybox")
    if busybox is None:
        pytest.skip("busybox is not installed (package busybox-static)")
    tools, bin = directory / "tools", directory / "bin"
    tools.mkdir()
    bin.mkdir()
    subprocess.run([busybox, "--install", "-s", tools], check=True)
    # The request is the first line of the input.
    request = f"{tools}/head -n 1 | {tools}/sed 's,/etc/init.d,{directory}/init.d,g; s,/run/systemd,/nonexistent,g'"
    script = f'#!/bin/sh\n[ "$1" != -G ] || exit 0\n{request} | PATH={tools} {tools}/sh\n'
    (bin / "ssh").write_text(script)
    (bin / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{bin}:/usr/bin:/bin")


@pytest.mark.skipif(os.geteuid() != 0, reason="makes a network of its own, which only root can")
def test_only_own_addresses_count_as_local_even_if_any_can_be_bound() -> None:
    """As on hosts with keepalived: else each member's host would be taken for this one."""
    look = "from balsad.balsadm.hosts.transport.ssh import ssh_to; print([ssh_to(f'192.0.2.{n}') for n in (1, 2, 3)])"
    network = "ip link set lo up && ip addr add 192.0.2.1/32 dev lo && ip addr add 192.0.2.2/32 dev lo"
    any_address = "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind"
    script = f'{network} && {any_address} || exit 9; exec {sys.executable} -c "{look}"'
    done = subprocess.run(["unshare", "-n", "sh", "-c", script], capture_output=True)
    if done.returncode in (1, 9, 126, 127):
        pytest.skip(f"no network of its own: {done.stderr.decode()}")

    assert done.stdout.decode() == "['', '', '192.0.2.3']\n", done.stderr


@pytest.mark.long
@pytest.mark.parametrize("ssh", ["", "alpine"])
def test_two_members_on_one_host_are_told_apart(ssh: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if ssh:
        fake_ssh(tmp_path, monkeypatch)
    ports = HeldPort(), HeldPort()
    urls = [f"http://127.0.0.1:{port.number}" for port in ports]
    with running(tmp_path, "one", urls[0]) as first_dir, running(tmp_path, "two", urls[1]) as second_dir:
        settings = {"ssh": ssh, **COMMANDS}

        assert find_host("one", [urls[0]], settings).data_dir == str(first_dir)
        assert find_host("two", [urls[1]], settings).data_dir == str(second_dir)
        with pytest.raises(Problem) as caught:
            find_host("one", [urls[0]], {"ssh": ssh})  # nobody knows what started it

    assert (caught.value.id, caught.value.code) == ("no-service", 3)
    for port in ports:
        port.release()


def test_a_separate_wal_dir_is_found_if_the_cluster_file_names_only_the_data_dir(tmp_path: Path) -> None:
    """Else a repair would put new data beside the old log, and read no log at all."""
    url = "http://127.0.0.1:1"
    with running(tmp_path, "m1", url, None, "--wal-dir=/w/1"):
        settings = {"data-dir": str(tmp_path / "m1"), "ssh": "", **COMMANDS}

        assert find_host("m1", [url], settings).wal_dir == "/w/1"
        assert [host.wal_dir for host in find_any_data("m1", [url], settings)] == ["/w/1"]
        assert find_host("m1", [url], {**settings, "wal-dir": "/own"}).wal_dir == "/own"


def test_an_address_is_never_parsed_as_an_ssh_option(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may come from a backup."""
    (tmp_path / "ssh").write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/said\nexec sh\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")

    machine_of(configured_host("m1", ["https://-oproxycommand=x:2380"], {})).run("true")

    assert all("-- -oproxycommand=x" in line for line in (tmp_path / "said").read_text().splitlines())


# ---- the command that starts a stopped member

ELSEWHERE = ["https://203.0.113.9:2380"]


@pytest.mark.parametrize(
    ("settings", "command"),
    [
        ({"ssh": "m1", "service": "dcs.service"}, "ssh m1 systemctl start dcs"),
        ({"ssh": "root@m1", "start": "docker start etcd"}, "ssh root@m1 'docker start etcd'"),
        ({"ssh": "root@m1"}, ""),  # nothing shows that there is a unit
    ],
)
def test_the_start_command_comes_from_the_recorded_settings(settings: dict[str, str], command: str) -> None:
    assert start_of(Installation(host=configured_host("m1", ELSEWHERE, settings)), settings) == command


def test_a_host_with_openrc_gets_openrc_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    openrc_host(tmp_path, monkeypatch, "stopped")

    host = find_host("m1", ELSEWHERE, {"ssh": "alpine", "data-dir": f"{tmp_path}/data"})

    assert supervisor_of(host).start_command() == "ssh alpine 'rc-service etcd start'"
    assert supervisor_of(host).restart_command() == "ssh alpine 'rc-service etcd stop && rc-service etcd start'"


def test_the_start_command_comes_from_the_host_inspection() -> None:
    pod = MemberHost(name="m1", ssh="m1", manifest="/etc/kubernetes/manifests/etcd.yaml", is_certain=True)
    unit = MemberHost(name="m1", ssh="m1", service="etcd@a.service", is_certain=True)

    assert (supervisor_of(pod).start_command(), supervisor_of(pod).restart_command()) == (
        "ssh m1 systemctl start kubelet",
        "",
    )
    assert supervisor_of(unit).start_command() == "ssh m1 systemctl start etcd@a"
    assert start_of(Installation(host=unit), {}, runs=True) == "ssh m1 systemctl restart etcd@a"


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["docker", "podman"])
def test_a_stopped_container_is_started_by_its_runtime(
    runtime: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On this machine, which is asked at once, and on another one, once a repair has asked it."""
    (tmp_path / "here").mkdir()
    # No other test's member on this machine has this name or address.
    name, address = "in-a-container", ["http://203.0.113.31:2380"]
    changed = {
        "args": [f"--name={name}", "--data-dir=/etcd-data/here", f"--initial-advertise-peer-urls={address[0]}"],
        "mounts": [{"Source": str(tmp_path), "Destination": "/etcd-data"}],
        "status": "exited",
    }
    (tmp_path / "described").write_text(json.dumps(ETCD | changed) + "\n")
    programs = {
        runtime: f'case "$1" in ps) echo {ID} ;; inspect) cat {tmp_path}/described ;; esac',
        "ssh": '[ "$1" != -G ] || exit 0\nfor last; do :; done\nexec sh -c "$last"',
    }
    for program, text in programs.items():
        (tmp_path / program).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")

    assert start_of(Installation(host=find_host(name, address, {"ssh": ""})), {}) == f"{runtime} start etcd-1"
    assert (
        supervisor_of(find_host(name, address, {"ssh": "far"})).start_command() == f"ssh far '{runtime} start etcd-1'"
    )


def openrc_host(directory: Path, monkeypatch: pytest.MonkeyPatch, status: str) -> None:
    """A host whose `rc-service` says this of etcd."""
    fake_ssh(directory, monkeypatch)
    (directory / "init.d").mkdir()
    (directory / "init.d" / "etcd").touch()
    (directory / "tools" / "rc-service").write_text(f"#!/bin/sh\necho ' * status: {status}'\n")
    (directory / "tools" / "rc-service").chmod(0o755)


@pytest.mark.long
@pytest.mark.parametrize("status", ["stopped", "crashed"])
def test_openrc_distinguishes_a_stopped_member_from_a_failed_one(
    status: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A guard replaces only the second."""
    openrc_host(tmp_path, monkeypatch, status)

    host = find_host("m1", ELSEWHERE, {"ssh": "alpine", "data-dir": f"{tmp_path}/data"})

    assert host.is_stopped == (status == "stopped")


def test_the_kubelet_of_a_host_with_openrc_is_started_by_it() -> None:
    pod = EtcdServer(name="m1", endpoints=(), data_dir="/data", manifest="/etcd.yaml")
    with described_hosts(pod, has_openrc=True):
        host = find_host("m1", ELSEWHERE, {"ssh": "alpine", "data-dir": "/data"})

    assert supervisor_of(host).start_command() == "ssh alpine rc-service kubelet start"


def test_a_host_in_a_journal_keeps_its_dependents_sudo_and_program_directory() -> None:
    sample = (
        '{"name": "m1", "ssh": "a@m1", "dependents": ["patroni.service"], "uses_sudo": true, "program_dir": "/srv"}'
    )

    host = of_plain(MemberHost, json.loads(sample))

    assert (host.dependents, host.uses_sudo, host.program_dir) == (("patroni.service",), True, "/srv")


def test_the_search_for_data_ignores_the_servers_of_other_clusters() -> None:
    own = EtcdServer(name="a", endpoints=("http://db1:2379",), data_dir="/own")
    other = EtcdServer(name="b", endpoints=("http://db1:2479",), data_dir="/other")
    with described_hosts(own, other):
        assert [host.data_dir for host in find_any_data("", ["http://alias:2379"], {"ssh": ""})] == ["/own"]
