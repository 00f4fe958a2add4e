"""Nothing is written, and no member is started, where a disk is missing."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import create_directories
from balsad.balsadm.hosts.host_script import script
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.mounts import MountCheck, check_mounts
from tests.e2e.operator.on_host.this_host import ETCD, FLAGS, UNIT, inspect, install, service, sh

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
MOUNT_UNIT = "/etc/systemd/system/srv-disk.mount"
DISK = "tmpfs /srv/disk tmpfs defaults"
BIND = f"{DISK}\n/srv/disk /srv/etcd none bind"
LAYOUTS = {
    # fstab, commands that prepare the host, data dir, WAL dir, missing mount points
    "the data dir": (DISK, "", "/srv/disk", "", ["/srv/disk"]),
    "a parent": ("tmpfs /srv/disk/ tmpfs nofail 0 0\n", "mkdir /srv/disk/etcd", "/srv/disk/etcd", "", ["/srv/disk"]),
    "noauto": ("tmpfs /srv/disk tmpfs noauto", "", "/srv/disk/etcd", "", ["/srv/disk"]),
    "the WAL": (DISK, "", "/srv/etcd", "/srv/disk/wal", ["/srv/disk"]),
    "a link": (DISK, "ln -s disk/etcd /srv/link", "/srv/link", "", ["/srv/disk"]),
    "a linked parent": (DISK, "ln -s disk /srv/link", "/srv/link/etcd", "", ["/srv/disk"]),
    "a linked WAL": (
        DISK,
        "mkdir /srv/etcd/member; ln -s /srv/disk/wal /srv/etcd/member",
        "/srv/etcd",
        "",
        ["/srv/disk"],
    ),
    "a linked mount point": ("tmpfs /srv/link tmpfs rw", "ln -s disk /srv/link", "/srv/disk/etcd", "", ["/srv/link"]),
    "a space": (r"tmpfs /srv/a\0401 tmpfs rw", "mkdir '/srv/a 1'", "/srv/a 1/etcd", "", ["/srv/a 1"]),
    "a bind mount": (BIND, "", "/srv/etcd", "", ["/srv/disk", "/srv/etcd"]),
    "the source of a bind mount": (BIND, "mount /srv/etcd", "/srv/etcd", "", ["/srv/disk", "/srv/etcd"]),
    "a bind mount made too early": (BIND, "mount /srv/etcd; mount /srv/disk", "/srv/etcd", "", ["/srv/etcd"]),
    "a stale parent": (DISK, "mkdir /srv/disk/etcd; mount -t tmpfs tmpfs /srv/disk/etcd", "/srv/disk/etcd", "", []),
    "another disk": (DISK, "", "/srv/disk2/etcd", "", []),
    "a comment": (f"#{DISK}\n# {DISK}", "", "/srv/disk", "", []),
}


@pytest.fixture(autouse=True)
def mount_points(empty_host: None) -> Iterator[None]:
    sh("mkdir /srv/disk /srv/etcd")
    yield
    sh(f"""for _ in 1 2; do for point in /srv/disk/etcd /srv/*; do umount -l "$point"; done; done
        : > /etc/fstab; rm -f {MOUNT_UNIT}; systemctl daemon-reload""")


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_missing_disk_is_named_with_the_command_that_mounts_it(layout: str) -> None:
    fstab, preparation, data_dir, wal_dir, points = LAYOUTS[layout]
    Path("/etc/fstab").write_text(fstab)
    sh(preparation)
    host = MemberHost(name="m1", data_dir=data_dir, wal_dir=wal_dir)

    check = check_mounts(host)
    sh(check.command)

    assert [mount.point for mount in check.missing] == points
    assert check_mounts(host) == MountCheck()


def test_a_mount_unit_counts_unless_it_is_masked() -> None:
    install({MOUNT_UNIT: "[Mount]\nWhat=tmpfs\nWhere = /srv/disk\nType=tmpfs"})
    host = MemberHost(name="m1", data_dir="/srv/disk/etcd")

    assert check_mounts(host).command == "systemctl start srv-disk.mount"
    sh(f"ln -sf /dev/null {MOUNT_UNIT}")
    assert check_mounts(host) == MountCheck()


def test_a_host_without_a_known_data_dir_is_not_reported_as_checked() -> None:
    assert check_mounts(MemberHost(name="m1")).unchecked


def test_nothing_writes_below_the_mount_point() -> None:
    install({UNIT: service(f"ExecStart={ETCD} {FLAGS} --data-dir=/srv/disk/etcd"), "/srv/archive": ""})
    Path("/etc/fstab").write_text(DISK)
    host = inspect().host
    Path("/srv/m1.sh").write_text(script(host, "1"))

    for start in (supervisor_of(host).start, supervisor_of(host).restart):
        with pytest.raises(Problem, match=r"disk-not-mounted.*command=mount /srv/disk") as refusal:
            start()
        assert refusal.value.code == REFUSED
    for write in (
        lambda: placement.place(host, "/srv/archive", "1"),
        lambda: placement.retire(host, "1"),
        lambda: create_directories(host),
    ):
        with pytest.raises(Problem, match="run: mount '/srv/disk'"):
            write()
    for subcommand in ("stop", "start", "retire"):
        done = subprocess.run(["sh", "/srv/m1.sh", subcommand], capture_output=True, text=True)
        assert (done.returncode, "run: mount '/srv/disk'" in done.stderr) == (1, True)
    assert sh("ls -A /srv/disk") == ""
