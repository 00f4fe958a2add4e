"""A change of one member leaves the other services of its host as they are."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.placement import require_placeable
from balsad.balsadm.hosts.supervisors.systemd.readers import other_readers
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.membership.create import check_files
from tests.e2e.operator.on_host.this_host import CONFIG, ETCD, FLAGS, UNIT, VARIABLES, inspect, install, service, sh
from tests.kit.waiting import wait_until

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
TEMPLATE = "/etc/systemd/system/etcd@.service"
OTHER = "/etc/systemd/system/app.service"
OWN_VARIABLES = f"{VARIABLES}ETCD_DATA_DIR=/srv/etcd\nETCD_MAX_WALS=3\nETCD_MAX_SNAPSHOTS=3\n"
PLAIN = service("EnvironmentFile=/srv/own.env", f"ExecStart={ETCD}")
LAYOUTS = {
    "template": {
        TEMPLATE: service("EnvironmentFile=/srv/%i.env", f"ExecStart={ETCD}"),
        "/srv/main.env": OWN_VARIABLES,
    },
    "drop-in of a template": {
        TEMPLATE: service(),
        f"{TEMPLATE}.d/all.conf": service(
            "Environment=ETCD_MAX_WALS=3 ETCD_MAX_SNAPSHOTS=3", f"ExecStart={ETCD} {FLAGS} --data-dir=/srv/%i"
        ),
    },
    "environment file": {
        UNIT: PLAIN,
        OTHER: service("EnvironmentFile=/srv/own.env", "ExecStart=/bin/true"),
        "/srv/own.env": OWN_VARIABLES,
    },
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_shared_file_is_overridden_for_one_member(layout: str) -> None:
    files, name = LAYOUTS[layout], "etcd@main" if "template" in layout else "etcd"
    install(files)
    sh(f"ln -s {ETCD} /srv/etcd-3 && systemctl start {name}")
    member = inspect()
    changes = member.stored.edit({"max-wals": "9", "max-snapshots": None}, program="/srv/etcd-3")

    supervisor_of(member.host).reconfigure(changes, "1")

    wait_until(lambda: sh(f"systemctl is-active {name}", check=False) == "active", "the member has started")
    running = inspect().running
    assert (running.program, running.flags["max-wals"], running.flags.get("max-snapshots")) == (
        "/srv/etcd-3",
        "9",
        None,
    )
    assert {path for path, text in files.items() if Path(path).read_text() != text} <= {UNIT, "/srv/main.env"}

    supervisor_of(member.host).reconfigure(changes, "1", undo=True)

    assert inspect().stored.files == member.stored.files


def test_a_config_file_that_another_service_reads_through_a_link_is_not_edited() -> None:
    units = {UNIT: service(f"ExecStart={ETCD} --config-file=/srv/conf"), "/srv/conf": f"{CONFIG}data-dir: /srv/etcd\n"}
    install(units | {OTHER: service("ExecStart=/bin/cat /srv/etcd.link")})
    assert inspect().stored.edit({"max-wals": "9"})
    sh("ln -s conf /srv/etcd.link")

    with pytest.raises(Problem, match=r"settings-shared.*app.service"):
        inspect().stored.edit({"max-wals": "9"})


@pytest.mark.parametrize("named", ["/srv/link", "-/srv/my*", "/srv/%p.env", "/srv/my settings"])
def test_a_service_is_found_however_it_names_its_environment_file(named: str) -> None:
    files = {"/srv/my settings": "A=b\n", "/srv/other": "A=b\n"}
    install(files | {OTHER: f"[Service]\nEnvironmentFile={named}\nExecStart=/bin/true\n"})
    sh("ln -s 'my settings' /srv/link && ln '/srv/my settings' /srv/app.env")
    machine = machine_of(MemberHost(name="m1"))

    assert [other_readers(machine, "etcd.service", path) for path in files] == [["app.service"], []]


def test_a_new_member_does_not_replace_a_file_of_another_service() -> None:
    install({OTHER: service("EnvironmentFile=/etc/default/etcd", "ExecStart=/bin/true"), "/etc/default/etcd": "A=b\n"})

    with pytest.raises(Problem, match=r"file-shared.*app.service"):
        check_files(MemberHost(name="m1"))


def test_a_read_only_disk_takes_no_new_data() -> None:
    host = MemberHost(name="m1", data_dir="/srv/disk/etcd")
    install({"/etc/fstab": "tmpfs /srv/disk tmpfs defaults\n"})
    try:
        sh("mkdir /srv/disk && mount -o ro /srv/disk")
        with pytest.raises(Problem, match="directory-unwritable"):
            require_placeable(host)
        sh("mount -o remount,rw /srv/disk")
        require_placeable(host)
    finally:
        sh("umount /srv/disk; : > /etc/fstab")


@pytest.mark.parametrize("setting", ["data-dir", "wal-dir"])
def test_a_server_that_the_sandbox_of_its_unit_stops_names_the_directive(setting: str) -> None:
    command = f"{sys.executable} -m balsad {FLAGS} --data-dir=/srv/etcd/data --{setting}=/srv/other/new"
    lines = ("ReadOnlyPaths=/srv/other", "StandardError=append:/srv/log", f"ExecStart={command}")
    install({UNIT: service(*lines), "/srv/other/file": ""})

    sh("! systemctl start etcd")

    assert "ReadWritePaths" in json.loads(Path("/srv/log").read_text().splitlines()[-1])["error"]
