"""A systemd host with its own root mount, devices and control groups, so that it can also run containers."""

import shlex
import subprocess
from pathlib import Path

from tests.kit.hosts.network import command
from tests.kit.hosts.systemd_hosts import SystemdHost

# The host's control groups are below those of the test, whose limits therefore still apply.
_GROUPS = """set -e
enter() {{
    mkdir -p $group
    case $tree in
        cpuset) for file in cpuset.cpus cpuset.mems; do cat $group/../$file > $group/$file; done ;;
    esac
    echo $$ > $group/cgroup.procs
}}
for line in $(cat /proc/self/cgroup); do
    tree=$(echo $line | cut -d: -f2 | sed 's/^name=//')
    group=/sys/fs/cgroup/${{tree:-unified}}${{line##*:}}/{group}
    # The systemd of a plain SystemdHost sees the controllers' roots, and removes any group there while it is empty.
    enter || enter || enter
done
exec ip netns exec {name} unshare --pid --fork --kill-child --mount --uts --ipc --cgroup sh -c {boot}
"""
_BOOT = """set -e
hostname $(basename {directory})
mkdir -p {directory}/root {directory}/disk {directory}/kubelet {directory}/containerd {directory}/docker
mount -t tmpfs -o size=4g tmpfs {directory}/disk
mkdir {directory}/disk/changed {directory}/disk/work
mount -t overlay overlay -o lowerdir=/,upperdir={directory}/disk/changed,workdir={directory}/disk/work {directory}/root
cd {directory}/root
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
for place in dev run sys/fs/cgroup; do mount -t tmpfs -o mode=755 tmpfs $place; done
mount -t tmpfs tmpfs tmp
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fd /dev/std* dev
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
for tree in $(cut -d: -f2 /proc/self/cgroup); do
    mkdir sys/fs/cgroup/${{tree#name=}}
    mount -t cgroup -o $(echo $tree | sed 's/^name=/none,&/') cgroup sys/fs/cgroup/${{tree#name=}}
done
mkdir sys/fs/cgroup/unified
mount -t cgroup2 cgroup2 sys/fs/cgroup/unified
for name in kubelet containerd docker; do mkdir -p var/lib/$name; mount --bind ../$name var/lib/$name; done

# Only the sysctls of the host's own network are writable. The kubelet gets copies of those that it insists on.
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \\
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    copy=$(mktemp -p run)
    echo ${{setting#*=}} > $copy
    mount --bind $copy proc/sys/${{setting%=*}}
done
{mounts}
rm -rf etc/systemd/system/* lib/systemd/system/*.wants lib/systemd/system-generators var/lib/etcd/* var/log/journal
rm -f etc/hosts etc/resolv.conf usr/sbin/policy-rc.d var/lib/man-db/auto-update
echo "127.0.0.1 localhost $(hostname)" > etc/hosts
hostname > etc/hostname
touch etc/resolv.conf
echo 022 > etc/umask
printf '[Unit]\\nWants=systemd-journald.service dbus.socket\\n' > etc/systemd/system/test.target
for name in sysinit basic; do echo '[Unit]' > etc/systemd/system/$name.target; done
pivot_root . mnt
umount -l /mnt
mount --make-rshared /
exec env -i container=other PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=test.target --show-status=0
"""
_SSH = """#!/bin/sh
[ "$1" != -G ] || exit 0
case " $* " in *" -- "*) until [ "$1" = -- ]; do shift; done; shift ;; esac
host=${{1#*@}} user=root
[ "$host" = "$1" ] || user=${{1%@*}}
shift
[ -e {directory}/$host.pid ] || {{ echo "ssh: connect to host $host: No route to host" >&2; exit 255; }}
init=$(cat {directory}/$host.pid)
if [ $user = root ] && [ -e /proc/$init/root/etc/no-root-login ]; then
    echo "root@$host: Permission denied (publickey)." >&2; exit 255
fi
read mask < /proc/$init/root/etc/umask
umask $mask
exec nsenter -t $init -a -r -w setpriv --reuid $user --regid $user --init-groups \\
    env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "$*"
"""


class Machine(SystemdHost):
    GROUPS, BOOT, SSH = _GROUPS, _BOOT, _SSH

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.run("rm /etc/systemd/system/kubelet.service")  # the stand-in of SystemdHost

    def control_groups(self):
        rows = (line.split(":") for line in Path("/proc/self/cgroup").read_text().split())
        parents = (f"/sys/fs/cgroup/{tree.removeprefix('name=') or 'unified'}{path}" for _, tree, path in rows)
        return [Path(parent, self._group) for parent in parents]

    def run_outside(self, command):
        raise NotImplementedError("the old root is unmounted: use `checksums`")

    def copy(self, source, path, mode="755"):
        """Copy a file of this machine to the host."""
        with open(source, "rb") as file:
            script = f"install -D -m {mode} /proc/self/fd/0 {shlex.quote(path)}"
            subprocess.run([*self._into, "sh", "-c", script], stdin=file, check=True)

    def checksums(self, *directories):
        """The files and directories below `directories`, apart from the contents of a member's live data."""
        find = f"find {' '.join(directories)} -name member -prune -printf '%i %p\\n' -o -type d -print"
        return set(self.run(f"{find} -o -printf '%s %T@ %m %u %p\\n' 2> /dev/null", check=False).splitlines())

    def member_pid(self):
        """The process that listens on the peer port, or an empty string."""
        return self.run("ss -ltnp | sed -n 's/.*:2380 .*pid=\\([0-9]*\\).*/\\1/p' | head -n 1").strip()

    def disconnect(self):
        """The host stops responding on every port and over ssh."""
        (self._directory.parent / f"{self.address}.pid").unlink()
        command("ip", "link", "set", f"far-{self.name}", "down")

    def reconnect(self):
        command("ip", "link", "set", f"far-{self.name}", "up")
        (self._directory.parent / f"{self.address}.pid").write_text(self._first)
