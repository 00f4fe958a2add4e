"""systemd hosts whose power can be cut. Only inside `tests.kit.processes.sandbox`.

Each host has three ext4 disks on loop devices, so that a sync of one hides no missing sync of another:

    disk     what the host changes in its root file system
    data     /data and /var/lib/etcd
    state    /var/lib/balsad and /srv

A cut kills all processes, and shuts the file systems down without flushing them. What was not synced is lost: new
files come back empty or not at all, and renames are undone. A host then boots with a new boot ID, and starts its
enabled units. The hosts reach each other as root over OpenSSH.
"""

from __future__ import annotations

import fcntl
import functools
import os
import shutil
import signal
import struct
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from tests.kit.hosts.network import command
from tests.kit.hosts.systemd_hosts import SystemdHost
from tests.kit.waiting import wait_until

_DISKS = ("disk", "data", "state")
_EXT4_IOC_SHUTDOWN = 0x8004587D
_WITHOUT_FLUSH = struct.pack("I", 2)
_MKFS = ("mkfs.ext4", "-q", "-N", "20000", "-J", "size=16", "-E", "lazy_itable_init=1,lazy_journal_init=1")
# ext4 neither commits its journal by itself, nor guesses from a rename that a file should be written.
_BOOT = """set -e
hostname $(basename {directory})
cd {directory}
for disk in disk state; do
    mkdir -p $disk
    mount -o loop,commit=600,noauto_da_alloc,noinit_itable images/$disk $disk
done
mkdir -p data
mount -o loop,commit=600,noauto_da_alloc,noinit_itable images/data data
mkdir -p root disk/changed disk/work data/data data/etcd state/balsad state/srv images/journal
mount -t overlay overlay -o lowerdir=/,upperdir={directory}/disk/changed,workdir={directory}/disk/work root
cd root
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount --rbind /dev dev
for place in run tmp sys/fs/cgroup; do mount -t tmpfs tmpfs $place; done
mkdir sys/fs/cgroup/systemd run/sshd
mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
cat /proc/sys/kernel/random/uuid > run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
if [ ! -e etc/systemd/system/test.target ]; then
    rm -rf etc/systemd/system/* lib/systemd/system/*.wants lib/systemd/system-generators lib/systemd/system/etcd.service
    rm -rf etc/default/etcd etc/init.d/etcd etc/etcd etc/balsad etc/ssh/*_config.d root/.ssh root/.config/balsad
    for name in sysinit basic multi-user timers network-online; do echo '[Unit]' > etc/systemd/system/$name.target; done
    printf '[Unit]\\nWants=systemd-journald.service multi-user.target timers.target\\n' > etc/systemd/system/test.target
    tr -d - < run/boot_id > etc/machine-id
    mkdir -p data srv var/lib/etcd var/lib/balsad var/log/journal
fi
mount --bind ../data/data data
mount --bind ../data/etcd var/lib/etcd
mount --bind ../state/balsad var/lib/balsad
mount --bind ../state/srv srv
mount --bind ../images/journal var/log/journal
{mounts}
exec env -i container=other PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . \\
    /lib/systemd/systemd --system --unit=test.target --log-target=console --show-status=0
"""
_SSHD = "HostKey /root/.ssh/id_ed25519\nKexAlgorithms curve25519-sha256\nUsePAM no\nStrictModes no\nPidFile none\n"
_LISTED = "/etc /opt /data /var/lib/etcd /var/lib/balsad /usr/lib/systemd/system/etcd.service*"


@functools.cache
def why_not() -> str:
    """Why no power can be cut here; empty if it can."""
    programs = ("mkfs.ext4", "losetup", "sshd", "ssh-keygen")
    if missing := [program for program in programs if shutil.which(program) is None]:
        return f"power cuts need {', '.join(missing)}"
    with tempfile.TemporaryDirectory() as directory:
        _make_disk(Path(directory, "image"))
        mount = ["unshare", "--mount", "mount", "-o", "loop", f"{directory}/image", directory]
        done = subprocess.run(mount, capture_output=True, text=True)
    return f"power cuts need loop devices: {done.stderr.strip()}" if done.returncode else ""


def _make_disk(image: Path, mkfs: Sequence[str] = _MKFS) -> None:
    with image.open("wb") as file:
        file.truncate(4 << 30)
    command(*mkfs, str(image))


class PowerHost(SystemdHost):
    BOOT = _BOOT
    DATA_MKFS: tuple[str, ...] = _MKFS

    def __init__(self, directory: Path, name: str, address: str, mounts: Sequence[str]) -> None:
        self._images = directory / name / "images"
        self._images.mkdir(parents=True)
        command("mount", "-t", "tmpfs", "tmpfs", str(self._images))  # a sync then waits for no real disk
        for disk in _DISKS:
            _make_disk(self._images / disk, self.DATA_MKFS if disk == "data" else _MKFS)
        if not (key := directory / "key").exists():
            command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
        self._has_sshd = False
        super().__init__(directory, name, address, mounts)
        public = key.with_suffix(".pub").read_text()
        files = {"id_ed25519": key.read_text(), "authorized_keys": public, "known_hosts": f"10.0.0.* {public}"}
        for file, text in files.items():
            self.write(f"/root/.ssh/{file}", text)
        self.write("/etc/ssh/sshd_config", _SSHD)
        # Unlike bash, sh reads none of this machine's start files.
        self.run("chmod 600 /root/.ssh/*; usermod -p '*' -s /bin/sh root; /usr/sbin/sshd")
        self._has_sshd = True
        self.flush()

    def boot(self) -> None:
        super().boot()
        if self._has_sshd:
            self.run("/usr/sbin/sshd")

    def flush(self) -> None:
        """Sync the host's own disks, as after a setup that is long ago."""
        self.run_outside(f"cd {self._directory} && sync -f {' '.join(_DISKS)}")

    def listing(self) -> dict[str, str]:
        """By path: the type, mode, owner, size and link target of each file, without a server's database and log."""
        own = r"\( -path '*/member*/snap' -o -path '*/member*/wal*' \) -prune"
        rows = r"-type d -printf '%p\t%M %U:%G\n' -o -printf '%p\t%M %U:%G %s %l\n'"
        listed = self.run(f"find {_LISTED} -ignore_readdir_race {own} -o {rows} 2> /dev/null", check=False)
        return dict(line.split("\t") for line in listed.splitlines())

    def _hold_disks(self, held: ExitStack) -> list[int]:
        """Keep the mounts beyond the host's last process, because unmounting would flush them."""
        process = f"/proc/{self._process.pid}"
        paths = (f"{process}/ns/mnt", *(f"{process}/root{self._directory}/{disk}" for disk in _DISKS))
        descriptors = [os.open(path, os.O_RDONLY) for path in paths]
        for descriptor in descriptors:
            held.callback(os.close, descriptor)
        return descriptors[1:]

    def _has_released_disks(self) -> bool:
        attached = subprocess.run(["losetup", "-O", "BACK-FILE"], capture_output=True, text=True, check=True).stdout
        return str(self._images) not in attached


class XfsPowerHost(PowerHost):
    """Its data disk has XFS, which ext4's ioctl shuts down too. XFS writes its log every 30 seconds by itself."""

    BOOT = _BOOT.replace("loop,commit=600,noauto_da_alloc,noinit_itable images/data", "loop images/data")
    DATA_MKFS = ("mkfs.xfs", "-q")


def cut_power(hosts: Sequence[PowerHost]) -> None:
    """The hosts stay off until their `boot`."""
    with ExitStack() as held:
        disks = [disk for host in hosts for disk in host._hold_disks(held)]
        for host in hosts:
            os.kill(int(host._first), signal.SIGKILL)
        for host in hosts:
            host._process.wait()
        for disk in disks:
            fcntl.ioctl(disk, _EXT4_IOC_SHUTDOWN, _WITHOUT_FLUSH)
    for host in hosts:
        host.power_off()
        wait_until(host._has_released_disks, f"the disks of {host.name} are detached")
