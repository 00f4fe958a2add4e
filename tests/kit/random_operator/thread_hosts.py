"""Hosts whose members are threads of this process. Only inside the sandbox.

A host is a mount namespace with its own /srv, /opt and units on a tmpfs, so balsadm's shell commands really run.
"""

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from balsad.server.config.versions import LEVEL_3_5, LEVEL_3_6, LEVEL_3_7
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from tests.kit.certs.pki import Pki, key_pem
from tests.kit.hosts.network import command
from tests.kit.installations.services import environment_file
from tests.kit.random_operator import clock, shortcuts
from tests.kit.random_operator.command import Workstation
from tests.kit.random_operator.operator import Site
from tests.kit.random_operator.platform import FSTAB, OWN_DIRECTORIES, SERVICE, UNITS
from tests.kit.random_operator.tasks import QUOTA_BYTES
from tests.kit.random_operator.thread_service import ThreadService, report_thread_start_times
from tests.kit.waiting import wait_until

_RELEASES = {"3.5": LEVEL_3_5.release, "3.6": LEVEL_3_6.release, "3.7": LEVEL_3_7.release}
_NEXT_SERIES = {"3.5": "3.6", "3.6": "3.7", "3.7": ""}
_PROGRAM = "/opt/bin/etcd"
_DATA_DISK = "/srv/volume"
_TUNING = {
    "heartbeat-interval": 400,
    "election-timeout": 2000,
    "backend-batch-interval": "400ms",
    "backend-batch-limit": 12,  # or a database would overshoot its quota by megabytes
    "bcrypt-cost": 4,
    "strict-reconfig-check": "false",  # so that only balsadm protects the quorum
    "unsafe-no-fsync": "true",
}
_TIMING = "observe_s=0,poll_s=1,settle_s=8,wait_s=25"


def _write_program(path, series):
    """The rehearsal of an upgrade runs this file. `ThreadService.start` only reads the series from it."""
    path.parent.mkdir(parents=True, exist_ok=True)
    version = f'[ "$1" != --version ] || exec echo "etcd Version: {_RELEASES[series]}"'
    path.write_text(f'#!/bin/sh\n{version}\nexec {sys.executable} -m balsad --etcd-level={series} "$@"\n')
    path.chmod(0o755)


def _hold_namespace(disk):
    """A process in a mount namespace where the host's directories are those below `disk`."""
    binds = "".join(f"mount --no-mtab --bind {disk}{path} {path} && " for path in (*OWN_DIRECTORIES, FSTAB))
    holder = ["unshare", "-m", "sh", "-c", f"{binds}echo && read line"]
    process = subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout.readline()
    return process


class ThreadHost:
    settings_path, data_dir = "/srv/etcd.env", "/srv/data"

    def __init__(self, directory, number, series, pki):
        self.name = self.ssh = f"m{number}"
        self.address, self.other_address = f"10.0.0.3{number}", f"10.0.0.4{number}"
        self.series, self.pki = series, pki
        self.client_url = f"{'https' if pki else 'http'}://{self.address}:2379"
        self.peer_url = f"http://{self.address}:2380"
        self.root = directory / self.name
        self.disk = self.root / "disk"
        self.disk.mkdir(parents=True)
        command("mount", "-t", "tmpfs", "-o", "size=4g", "tmpfs", str(self.disk))
        for path in OWN_DIRECTORIES:
            self.path(path).mkdir(parents=True)
        self.write(FSTAB, "")
        self._namespaces = [_hold_namespace(self.disk)]
        self._run_commands_in(self._namespaces[0])
        self.member = ThreadService(self, SERVICE)
        self.services = {SERVICE: self.member}
        self.process, self.start, self.stop = self.member.process, self.member.start, self.member.stop
        self.kill = self.member.kill
        self._ignores_changes = self._is_peer_port_closed = False
        _write_program(self.path(_PROGRAM), series)

    def _run_commands_in(self, namespace):
        (self.root / "pid.new").write_text(str(namespace.pid))
        (self.root / "pid.new").rename(self.root / "pid")

    def path(self, path):
        return Path(f"{self.disk}{path}")

    def read(self, path):
        return self.path(path).read_text()

    def write(self, path, text):
        self.path(path).write_text(text)

    def files(self):
        for directory, subdirectories, names in os.walk(self.disk):
            if directory.endswith("/member"):
                subdirectories.clear()
            with suppress(FileNotFoundError):  # another thread of balsadm is moving it
                yield directory, os.stat(directory).st_ino
                yield from ((directory, name, os.lstat(f"{directory}/{name}").st_mtime_ns) for name in names)

    def dependents(self):
        return []

    def run_advice(self, text):
        """Run a command that balsadm has printed for this host."""
        if re.search(r"systemctl (stop|restart)", text):
            self.stop()
        if re.search(rf"\bmount (-a|{self.data_dir})|systemctl start srv-data.mount", text) and self.lacks_data_disk():
            assert not self.process() or "restart" in text, f"the disk is mounted while {self.name} runs below it"
            self.stop()
            self._mount_data_disk("mount", "--no-mtab", "--bind", _DATA_DISK, self.data_dir)
        if re.search(r"systemctl enable", text):
            (self.root / "disabled").unlink(missing_ok=True)
        if re.search(r"systemctl disable", text):
            self.disable()
        if re.search(r"systemctl disable --now", text):
            self.stop()
        if re.search(r"systemctl ((re)?start|enable --now)( --no-block)? etcd", text):
            self.start()

    def control(self, action, unit):
        """Start or stop a unit for balsadm."""
        if not self._ignores_changes:
            getattr(self.services[unit if unit.endswith(".service") else f"{unit}.service"], action)()

    @contextmanager
    def ignoring_changes(self):
        """Commands succeed, but on a copy of the disk that is then discarded. No unit starts or stops."""
        copy = self.root / "copy"
        subprocess.run(["cp", "-a", self.disk, copy], capture_output=True)  # a member's temporary file may vanish
        self._namespaces.append(_hold_namespace(copy))
        self._run_commands_in(self._namespaces[-1])
        self._ignores_changes = True
        try:
            yield
        finally:
            self._ignores_changes = False
            self._run_commands_in(self._namespaces[0])

    def install(self, settings):
        """Install and start a member without data, as an installer would. `settings` name its cluster."""
        self.kill()
        shutil.rmtree(self.path("/srv/data"), ignore_errors=True)
        _write_program(self.path(_PROGRAM), self.series)
        settings = {"data-dir": "/srv/data", "quota-backend-bytes": QUOTA_BYTES, **settings}
        if self.pki:
            self.write("/srv/ca-key.pem", key_pem(self.pki.key))
            self.write("/srv/ca.pem", (self.root.parent / "ca.pem").read_text())
            self.issue_certificate(days=100)
            files = {"trusted-ca-file": "ca", "cert-file": "server", "key-file": "server-key"}
            settings |= {name: f"/srv/{file}.pem" for name, file in files.items()}
        self._add_unit(SERVICE, self.settings_path, self.client_url, self.peer_url, settings)

    def issue_certificate(self, days):
        key = self.pki.new_key()
        self.write("/srv/server-key.pem", key_pem(key))
        addresses = [process.address if (process := self.process()) else self.address]
        self.write("/srv/server.pem", self.pki.leaf(self.name, key, addresses, days=days))

    def install_neighbour(self, client_url, peer_url, settings):
        """A member of another cluster, with the same name and program. Returns its service."""
        settings = {"data-dir": "/srv/events", **settings}
        return self._add_unit("etcd-events.service", "/srv/events.env", client_url, peer_url, settings)

    def _add_unit(self, unit, settings_path, client_url, peer_url, settings):
        urls = dict.fromkeys(("listen-client-urls", "advertise-client-urls"), client_url)
        urls |= dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peer_url)
        self.write(settings_path, environment_file({"name": self.name, **urls, **_TUNING, **settings}))
        self.write(f"{UNITS}/{unit}", f"[Service]\nEnvironmentFile={settings_path}\nExecStart={_PROGRAM}\n")
        service = self.services.setdefault(unit, ThreadService(self, unit))
        service.start()
        return service

    def replace_program(self):
        """Put the next release in the place of the installed one. Returns the function that puts that back."""
        _write_program(self.path(_PROGRAM), _NEXT_SERIES[self.series])
        return lambda: _write_program(self.path(_PROGRAM), self.series)

    def restore_snapshot(self, snapshot, data_dir, **flags):
        snapshot_restore(RestoreOptions(snapshot_path=snapshot, data_dir=data_dir, **flags))

    def has_data(self):
        return self.path("/srv/data/member").is_dir()

    def exists(self, path):
        return self.path(path).exists()

    def erase_data(self):
        self.kill()
        shutil.rmtree(self.path("/srv/data/member"))

    def expire_lock(self):
        """A lock expires by the wall clock, which does not skip."""
        for data_dir in ("/srv/data", "/var/lib/etcd/data"):
            with suppress(FileNotFoundError):
                os.utime(self.path(f"{data_dir}/repair.lock"), (0, 0), follow_symlinks=False)

    def disable(self):
        (self.root / "disabled").touch()

    def power_off(self):
        (self.root / "lost").touch()
        self.kill()
        self._set_unreachable("-A")

    def _set_unreachable(self, action):
        rule = f"-d {self.address},{self.other_address} -p tcp --syn --dport 2379:2380 -j REJECT"
        command("iptables", "-w", action, "INPUT", *rule.split(), "--reject-with", "icmp-host-unreachable")

    def make_blank(self):
        """The program stays, as on a spare host: it is a script, which balsadm would not copy."""
        self.kill()
        if self.read(FSTAB):
            self._mount_data_disk("umount", "--no-mtab", self.data_dir)
            self.write(FSTAB, "")
        for path in set(OWN_DIRECTORIES) - {"/opt"}:
            subprocess.run(["find", self.path(path), "-mindepth", "1", "-delete"], capture_output=True)
        assert not self.has_data() and not self.member.files()

    def boot_with_other_address(self):
        """Its member cannot listen, and so does not run."""
        self.kill()
        (self.root / "moved").touch()
        command("ip", "address", "delete", f"{self.address}/32", "dev", "lan")

    def boot_without_data_disk(self):
        self.kill()
        if self.read(FSTAB):
            self._mount_data_disk("umount", "--no-mtab", self.data_dir)
        else:
            self.path(self.data_dir).rename(self.path(_DATA_DISK))
            self.path(self.data_dir).mkdir(0o700)
            self.write(FSTAB, f"{_DATA_DISK} {self.data_dir} none bind,nofail 0 0\n")

    def _mount_data_disk(self, *words):
        """For the host's commands, and for its member."""
        command("nsenter", "-m", "-t", str(self._namespaces[0].pid), *words)
        command(*(str(self.path(word)) if word.startswith("/") else word for word in words))

    def lacks_data_disk(self):
        return bool(self.read(FSTAB)) and not self.path(self.data_dir).samefile(self.path(_DATA_DISK))

    def power_on(self):
        (self.root / "lost").unlink()
        self._set_unreachable("-D")
        self.start_if_enabled()

    def start_if_enabled(self):
        if not (self.root / "disabled").exists():
            self.start()

    def add_other_address(self):
        """It is assigned already."""

    def set_disk_full(self, is_full):
        def resize():
            size = max(4096, shutil.disk_usage(self.disk).used) if is_full else "4g"
            command("mount", "-o", f"remount,size={size}", str(self.disk))
            return True

        # It fails if more was written meanwhile.
        wait_until(resize, "the disk is resized", ignoring=(RuntimeError,))

    def set_peer_port_closed(self, is_closed):
        rule = f"-d {self.address},{self.other_address} -p tcp --syn --dport 2380 -j REJECT --reject-with tcp-reset"
        command("iptables", "-w", "-A" if is_closed else "-D", "INPUT", *rule.split())
        self._is_peer_port_closed = is_closed

    def close(self):
        if self._is_peer_port_closed:
            self.set_peer_port_closed(False)
        if (self.root / "lost").exists():
            self._set_unreachable("-D")
        if (self.root / "moved").exists():
            command("ip", "address", "add", f"{self.address}/32", "dev", "lan")
        for service in self.services.values():
            service.kill()
        for namespace in self._namespaces:
            namespace.communicate()
        command("umount", "--lazy", str(self.disk))


def prepare_sandbox(directory):
    """Once, before the first site."""
    for path in (directory, "/run"):
        command("mount", "-t", "tmpfs", "tmpfs", str(path))
    # `cluster create` adds a user, and /etc/etcd must exist as a mount point.
    for path in ("/run/etc/changed", "/run/etc/work"):
        os.makedirs(path)
    command(
        "mount", "-t", "overlay", "-o", "lowerdir=/etc,upperdir=/run/etc/changed,workdir=/run/etc/work", "etc", "/etc"
    )
    for path in OWN_DIRECTORIES:
        os.makedirs(path, exist_ok=True)
    Path(FSTAB).touch()
    shortcuts.use_small_wal_segments()
    shortcuts.reduce_idle_work()
    report_thread_start_times()
    clock.start()
    clock.follow()
    command("ip", "link", "set", "lo", "up")
    command("ip", "link", "add", "lan", "up", "type", "bridge")
    for number in (*range(31, 37), *range(41, 47)):
        command("ip", "address", "add", f"10.0.0.{number}/32", "dev", "lan")


def _write_client_files(directory, pki):
    """Returns the lines for the cluster file, and the oracle's TLS context."""
    key = pki.new_key()
    files = {"cacert": directory / "ca.pem", "cert": directory / "client.pem", "key": directory / "client-key.pem"}
    for path, text in zip(files.values(), (pki.ca(), pki.leaf("operator", key), key_pem(key)), strict=True):
        path.write_text(text)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(files["cacert"])
    context.load_cert_chain(files["cert"], files["key"])
    return "".join(f'{name} = "{path}"\n' for name, path in files.items()), context


def _reap_orphans():
    """This is PID 1. Each zombie would slow the clock's search for runnable threads."""
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


@contextmanager
def thread_site(directory, random, size=None, series="", has_tls=None, settings=()):
    """The seed chooses what is not given. At least one host is spare."""
    size = random.choices([1, 3, 5], [2, 9, 1])[0] if size is None else size
    series = series or random.choice(list(_NEXT_SERIES))
    has_tls = random.random() < 0.15 if has_tls is None else has_tls
    pki = Pki() if has_tls else None
    print(f"{size} members at {series}, {'with' if pki else 'without'} TLS")
    tls_lines, tls = _write_client_files(directory, pki) if pki else ("", None)
    with ExitStack() as stack:
        stack.callback(_reap_orphans)
        hosts = [ThreadHost(directory, number, series, pki) for number in range(1, max(3, size + 1) + 1)]
        for host in hosts:
            stack.callback(host.close)
        peers = ",".join(f"{host.name}={host.peer_url}" for host in hosts[:size])
        for host in hosts[:size]:
            host.install({"initial-cluster": peers, **dict(settings)})
        endpoints = json.dumps([host.client_url for host in hosts[:size]])
        tables = "".join(f'[clusters.prod.hosts.{host.name}]\nssh = "{host.name}"\n' for host in hosts)
        if size:
            (directory / "clusters.toml").write_text(f"[clusters.prod]\nendpoints = {endpoints}\n{tls_lines}{tables}")
        if next_series := _NEXT_SERIES[series]:
            _write_program(directory / "release" / "etcd", next_series)
            shutil.make_archive(str(directory / "release"), "gztar", directory, "release")
        workstation = Workstation("ops1", str(directory), has_thread_hosts=True, timing=_TIMING)
        release = f"{directory}/release.tar.gz"
        yield Site({host.name: host for host in hosts}, workstation, tls, next_series, release, "20s", series)
