"""Hosts in namespaces, each with systemd as PID 1, an overlay file system, an address and an `ssh`.

10.0.0.31 m1 --+                    each host    etcd.service, dcs.service, ... as the test writes them
10.0.0.32 m2 --+-- 10.0.0.254                    kubelet.service runs /etc/kubernetes/manifests/etcd.yaml
10.0.0.33 m3 --+

Only inside `tests.kit.processes.sandbox`. What a host changes lies in a directory of its own, which `changes` lists.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
import sys
import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.kit import judges
from tests.kit.hosts.network import Network
from tests.kit.processes.failures import describe
from tests.kit.processes.sandbox import ROOT
from tests.kit.processes.servers import START_S
from tests.kit.waiting import wait_until

_PODMAN_STATE = ("./var/lib/containers/", "./etc/cni/net.d/")
"""podman writes there even when it only lists its containers."""
# Each host has control groups of its own, or systemd would take the processes of one for those of another.
_GROUPS = """set -e
for tree in systemd unified; do
    mkdir -p /sys/fs/cgroup/$tree/{group}
    echo $$ > /sys/fs/cgroup/$tree/{group}/cgroup.procs
done
exec ip netns exec {name} unshare --pid --fork --kill-child --mount --uts --ipc --cgroup sh -c {boot}
"""
_BOOT = """set -e
mkdir -p {directory}/root {directory}/disk
mount -t tmpfs tmpfs {directory}/disk
mkdir {directory}/disk/changed {directory}/disk/work
mount -t overlay overlay -o lowerdir=/,upperdir={directory}/disk/changed,workdir={directory}/disk/work {directory}/root
cd {directory}/root
mount -t proc proc proc
mount -t sysfs sysfs sys
mount --rbind /dev dev
for place in run tmp sys/fs/cgroup; do mount -t tmpfs tmpfs $place; done
mkdir sys/fs/cgroup/systemd
mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
{mounts}
rm -rf etc/systemd/system/*.wants var/lib/etcd etc/default/etcd
for unit in systemd-udevd.service systemd-udevd-control.socket systemd-udevd-kernel.socket; do
    ln -sf /dev/null etc/systemd/system/$unit
done
printf '[Unit]\\nAllowIsolate=yes\\n' > etc/systemd/system/test.target
exec env -i container=other PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . \\
    /lib/systemd/systemd --system --unit=test.target --log-target=console --show-status=0
"""
# As much of kubelet as etcd's static pod needs: it runs while its manifest is there, and is killed if it has
# not exited after the default terminationGracePeriodSeconds. It polls the unit's file, as systemctl is expensive.
KUBELET_STAND_IN = """[Service]
ExecStart=/bin/sh -c 'while sleep 0.2; do \\
    if [ -e /etc/kubernetes/manifests/etcd.yaml ]; then \\
        [ -e /run/systemd/transient/pod.scope ] || { \\
            sed -n "s/^    - //p" /etc/kubernetes/manifests/etcd.yaml > /run/pod; \\
            systemd-run -q --scope --collect --unit=pod --slice=kubepods.slice -p TimeoutStopSec=30 \\
                xargs -a /run/pod env >> /var/log/pod 2>&1 & }; \\
    elif [ -e /run/systemd/transient/pod.scope ]; then systemctl stop pod.scope 2> /dev/null; fi; done'
"""
_SSH = """#!/bin/sh
[ "$1" != -G ] || exit 0
while [ "$1" != -- ]; do shift; done
host=${{2#*@}}
[ -e {directory}/$host.pid ] || {{ echo "ssh: connect to host $host: No route to host" >&2; exit 255; }}
exec nsenter -t "$(cat {directory}/$host.pid)" -a -r -w env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -c "$3"
"""


class SystemdHost:
    """One machine."""

    GROUPS, BOOT, SSH = _GROUPS, _BOOT, _SSH

    def __init__(self, directory: Path, name: str, address: str, mounts: Sequence[str]) -> None:
        self.name, self.address, self._directory = name, address, directory / name
        mounts = sorted({*mounts, *_hidden_programs()})
        binds = "\n".join(f"mkdir -p .{path} && mount --bind {path} .{path}" for path in mounts)
        script = self.BOOT.format(directory=self._directory, mounts=binds)
        # Control groups outlive a killed sandbox, and the PID is 1 in every sandbox.
        self._group = f"balsad-{uuid.uuid4().hex}-{name}"
        self._start = self.GROUPS.format(name=name, group=self._group, boot=shlex.quote(script))
        self.boot()
        self.write("/etc/systemd/system/kubelet.service", KUBELET_STAND_IN)

    def boot(self) -> None:
        with self._directory.with_suffix(".log").open("ab") as log:
            self._process = subprocess.Popen(["sh", "-c", self._start], stdout=log, stderr=log)
        first = self._first = self._first_process()
        (self._directory.parent / f"{self.address}.pid").write_text(first)
        self._into = ("nsenter", "-t", first, "-a", "-r", "-w", "env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin")
        self.wait("systemctl show-environment")

    def _first_process(self) -> str:
        """The process that `unshare` has started."""
        process = Path(f"/proc/{self._process.pid}")
        children = process / "task" / str(self._process.pid) / "children"
        pids = wait_until(
            lambda: (process / "comm").read_text() == "unshare\n" and children.read_text().split(),
            f"{self.name} starts",
            timeout_s=START_S,
        )
        return pids[0]

    def command(self, *words: str) -> list[str]:
        """What runs a program on the host."""
        return [*self._into, *words]

    def finish(self, command: str, timeout_s: float = START_S) -> subprocess.CompletedProcess[str]:
        """Run a shell command as root."""
        done = subprocess.run([*self._into, "sh", "-c", command], capture_output=True, text=True, timeout=timeout_s)
        done.args = f"{command}  # on {self.name}"
        return done

    def run(self, command: str, *, check: bool = True, timeout_s: float = START_S) -> str:
        """The output of a shell command. With `check`, it must succeed."""
        done = self.finish(command, timeout_s)
        assert not check or done.returncode == 0, describe(done)
        return done.stdout

    def save_logs(self) -> None:
        """Copy the logs of the host's services and containers to NAME.services.log."""
        script = "journalctl; tail -n +1 /var/log/pod /var/log/pods/*/*/*.log /var/lib/docker/containers/*/*.log"
        with self._directory.with_suffix(".services.log").open("wb") as log:
            subprocess.run([*self._into, "sh", "-c", script], stdout=log, stderr=subprocess.DEVNULL)

    def wait(self, command: str) -> None:
        """Return once the command succeeds."""
        wait_until(
            lambda: not subprocess.run([*self._into, "sh", "-c", command], capture_output=True).returncode,
            lambda: f"{self.name}: {command}: never",
            timeout_s=START_S,
            interval_s=0.2,
        )

    def write(self, path: str, text: str) -> None:
        command = f"mkdir -p {shlex.quote(os.path.dirname(path))} && cat > {shlex.quote(path)}"
        subprocess.run([*self._into, "sh", "-c", command], input=text, text=True, check=True)

    def add_address(self, address: str) -> None:
        """Assign a second address. `address` names it from now on."""
        self.run("echo 1 > /proc/sys/net/ipv4/conf/all/promote_secondaries")
        self.run(f"ip address add {address}/24 dev near-{self.name}")
        (self._directory.parent / f"{address}.pid").write_text(self._first)
        self.address = address

    def drop_address(self, address: str) -> None:
        self.run(f"ip address del {address}/24 dev near-{self.name}")
        (self._directory.parent / f"{address}.pid").unlink()

    def processes(self) -> set[tuple[str, str]]:
        """PID and command line of each long-running process."""
        lines = self.run("ps -eo pid=,args=").splitlines()
        rows = [line.split(maxsplit=1) for line in lines if "<defunct>" not in line]
        return {(pid, args) for pid, args in rows if not args.startswith(("ps ", "sh -c ps ", "sleep ", "systemctl "))}

    def changes(self) -> dict[str, tuple[int, int]]:
        """Size and modification time of every file that differs from this machine's."""
        root = "/disk/changed"
        find = "find . -ignore_readdir_race"  # a running member renames and removes temporary files
        listed = self.run_outside(f"cd {self._directory}{root} && {find} -type f -printf '%p\\t%s\\t%T@\\n'")
        rows = (line.split("\t") for line in listed.splitlines() if not line.startswith(_PODMAN_STATE))
        return {path[1:]: (int(size), int(float(at) * 1000)) for path, size, at in rows}

    def run_outside(self, command: str) -> str:
        """Run a command in the host's mount namespace, outside its root directory."""
        into = ("nsenter", "-t", self._into[2], "-m")
        return subprocess.run([*into, "sh", "-c", command], capture_output=True, text=True, check=True).stdout

    def control_groups(self) -> list[Path]:
        return list(Path("/sys/fs/cgroup").glob(f"*/{self._group}"))

    def power_off(self) -> None:
        self._process.kill()
        self._process.wait()
        (self._directory.parent / f"{self.address}.pid").unlink(missing_ok=True)
        for group in self.control_groups():
            # A cgroup can be removed only after its last process has exited.
            remove = ["find", group, "-depth", "-type", "d", "-exec", "rmdir", "{}", "+"]
            wait_until(
                lambda: subprocess.run(remove, capture_output=True) and not group.exists(), f"{group} is removed"
            )


def _hidden_programs() -> set[str]:
    """The tested programs that a host would lack: it sees only the root file system, without /tmp."""
    paths = (Path(path).resolve() for path in (ROOT, sys.prefix, sys.base_prefix, judges.cache()))
    root_device = os.stat("/").st_dev
    return {
        str(path)
        for path in paths
        if path.exists() and (path.is_relative_to("/tmp") or path.stat().st_dev != root_device)
    }


@contextlib.contextmanager
def systemd_hosts(
    directory: Path,
    mounts: Sequence[str] = (),
    count: int = 3,
    kind: type[SystemdHost] = SystemdHost,
    rtt_s: float = 0.0,
) -> Iterator[list[SystemdHost]]:
    """Start hosts, and put an `ssh` that reaches them first on the PATH. They share the `mounts`.

    A failure in the block saves their logs in `directory`. `rtt_s` is the round-trip time between two hosts.
    """
    names = [f"m{number}" for number in range(1, count + 1)]
    link_s = rtt_s / 4 if rtt_s else None  # a round trip passes the links of both hosts twice
    network = Network(names, slow_s=link_s, subnet="10.0.0", first=31, is_long_distance=bool(rtt_s))
    (directory / "bin").mkdir()
    (directory / "bin" / "ssh").write_text(kind.SSH.format(directory=directory))
    (directory / "bin" / "ssh").chmod(0o755)
    os.environ["PATH"] = f"{directory}/bin:{os.environ['PATH']}"
    hosts: list[SystemdHost] = []
    try:
        for name, address in network.addresses.items():
            hosts.append(kind(directory, name, address, mounts))
        yield hosts
    except BaseException:
        for host in hosts:
            host.save_logs()
        raise
    finally:
        for host in hosts:
            host.power_off()
