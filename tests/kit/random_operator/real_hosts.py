"""Installations on real systemd with real etcd, behind the same methods as thread_hosts.py."""

import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.kit.installations.cluster import WATCHED, client_url, installed_cluster, peer_url
from tests.kit.judges import judge
from tests.kit.random_operator.command import Workstation
from tests.kit.random_operator.operator import Site
from tests.kit.random_operator.oracle import Process
from tests.kit.random_operator.tasks import QUOTA_BYTES

SETTINGS_PATHS = {
    "debian": "/etc/default/etcd",
    "kubespray": "/etc/etcd.env",
    "pigsty": "/etc/etcd/etcd.conf",
    "autobase": "/etc/etcd/etcd.conf",
}


class RealHost:
    def __init__(self, machine, cluster, settings_path):
        self.machine, self.cluster, self.settings_path = machine, cluster, settings_path
        self.installation = cluster.installation
        self.data_dir = self.installation.data_dir
        self.client_url, self.peer_url = client_url(machine), peer_url(machine)
        self.name, self.write = machine.name, machine.write
        self.address = self.ssh = machine.address
        self.other_address = f"10.0.0.4{machine.name[1:]}"

    def path(self, path):
        return Path(f"/proc/{self.machine._first}/root{path}")

    def read(self, path):
        return self.machine.run(f"cat {path}")

    def files(self):
        return self.machine.checksums(*WATCHED)

    def process(self):
        text = self.machine.run(f"ss -ltnp; stat -c %i {self.installation.data_dir}/member/snap/db", check=False)
        match = re.search(r"(10\.[\d.]+):2380 .*pid=(\d+)", text)
        return match and Process(match[2], match[1], text.split()[-1])

    def dependents(self):
        return self.installation.running_dependents(self.machine)

    def run_advice(self, text):
        self.machine.run(f"timeout 20 sh -c {text!r}", check=False)

    def install(self, settings):
        self.kill()
        self.machine.run(f"rm -rf {self.installation.data_dir}/member /etc/systemd/system/etcd.service.d")
        self.cluster.install_member(self.machine, settings)

    def replace_program(self):
        """Like a package manager, it gives the path to another file."""
        path = self.machine.run("command -v etcd", check=False).strip()
        if not path:
            return lambda: None
        self.machine.run(f"mv {path} /var/etcd.old")
        self.machine.copy(os.path.join(self.installation.next_release(), "etcd"), path)
        return lambda: self.machine.run(f"mv /var/etcd.old {path}")

    def exists(self, path):
        return bool(self.machine.run(f"test ! -e {path} || echo present"))

    def restore_snapshot(self, snapshot, data_dir, **flags):
        etcdutl = judge(max(self.installation.series, "3.5"), "etcdutl")
        options = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]
        command = [etcdutl, "snapshot", "restore", snapshot, f"--data-dir={data_dir}", *options]
        subprocess.run(command, check=True, capture_output=True)

    def has_data(self):
        return self.exists(f"{self.installation.data_dir}/member/wal")

    def kill(self):
        self.installation.stop(self.machine)

    def stop(self):
        self.machine.run("systemctl stop etcd")

    def start(self):
        self.installation.start(self.machine)

    def disable(self):
        self.machine.run("systemctl disable etcd")

    def erase_data(self):
        self.installation.stop(self.machine)
        self.machine.run(f"rm -r {self.installation.data_dir}/member")

    def power_off(self):
        self.machine.disconnect()
        self.installation.stop(self.machine)

    def make_blank(self):
        self.kill()
        self.machine.run(f"[ ! -d /volume ] || umount {self.data_dir}; rm -rf /volume; : > /etc/fstab")
        installation = self.installation
        units = "/etc/systemd/system/etcd.service* /lib/systemd/system/etcd.service /etc/init.d/etcd"
        files = f"{self.settings_path} {self.data_dir} {installation.program} {os.path.dirname(installation.ca)}"
        self.machine.run(f"systemctl disable etcd; rm -rf {units} {files} /usr/bin/etcd; systemctl daemon-reload")

    def boot_with_other_address(self):
        self.kill()
        self.add_other_address()
        self.machine.drop_address(self.address)
        self.start_if_enabled()

    def boot_without_data_disk(self):
        self.kill()
        path = self.data_dir
        create = f"mv {path} /volume && mkdir -m 700 {path} && chown --reference=/volume {path}"
        self.machine.run(f"if [ -d /volume ]; then umount {path}; else {create}; fi")
        self.write("/etc/fstab", f"/volume {path} none bind,nofail 0 0\n")

    def lacks_data_disk(self):
        return bool(self.machine.run(f"[ ! -d /volume ] || [ /volume -ef {self.data_dir} ] || echo lacks"))

    def power_on(self):
        self.machine.reconnect()
        self.start_if_enabled()

    def start_if_enabled(self):
        start = "systemctl daemon-reload; systemctl reset-failed; systemctl start --no-block etcd"
        self.machine.run(f"if systemctl is-enabled etcd; then {start}; fi")

    def add_other_address(self):
        self.machine.add_address(self.other_address)

    def set_disk_full(self, is_full):
        fill = "fallocate -l $(df -B1 --output=avail / | tail -n 1) /filler; cat /dev/zero >> /filler; true"
        self.machine.run(fill if is_full else "rm /filler")

    def set_peer_port_closed(self, is_closed):
        rule = "INPUT ! -i lo -p tcp --syn --dport 2380 -j REJECT --reject-with tcp-reset"
        self.machine.run(f"iptables -w {'-A' if is_closed else '-D'} {rule}")


@contextmanager
def real_site(directory, random, name="", settings=()):
    name = name or random.choice(sorted(SETTINGS_PATHS))
    print(f"installation: {name}")
    with installed_cluster(name, directory, {"quota-backend-bytes": QUOTA_BYTES, **dict(settings)}) as cluster:
        installation = cluster.installation
        hosts = {machine.name: RealHost(machine, cluster, SETTINGS_PATHS[name]) for machine in cluster.hosts}
        workstation = Workstation("ops1", str(directory), has_thread_hosts=False, timing="observe_s=1,wait_s=45")
        release = installation.next_release()
        # These hosts have no sshd, so balsadm cannot run on one of them. It gets what etcdctl would need.
        variables = {f"ETCDCTL_{name.upper()}": str(path) for name, path in cluster.files.items()}
        tls, series = cluster.tls_context(), installation.series
        yield Site(hosts, workstation, tls, installation.next_series, release, "45s", series, variables)
